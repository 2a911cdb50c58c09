//! Has a model answer one prompt before it gets clients. A server such as Ollama passes its probe with no weights loaded.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use groundswell_http::Body;
use groundswell_release::definition::Answers;
use groundswell_release::definition::validation::read_cases;
use hyper::{Request, StatusCode};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::asking::{Patience, Server, post};
use super::bodies::BODY_MAX;
use super::reading::Flaw;
use crate::shared::Proxy;
use crate::upstream::Upstream;

const FAILURES_MAX: u32 = 3;
const PAUSE: Duration = Duration::from_secs(1);
const LIST_TIMEOUT: Duration = Duration::from_secs(5);
/// The agent limits the time of a start, and the first token shows that the weights are loaded.
const UNTIL_FIRST_TOKEN: Patience = Patience { to_begin: Duration::MAX, to_end: Duration::ZERO };

struct Prompt {
    path: String,
    request: Value,
    /// The operator has not written it, so a sound server may refuse it.
    is_made_up: bool,
}

/// Returns once the model has answered, or at once if no prompt is known. The error holds the server's answer.
pub(crate) async fn wait_for_answer(
    proxy: &Proxy,
    server: SocketAddr,
    validation: Option<&Path>,
) -> io::Result<()> {
    let Some(answers) = &proxy.answers else { return Ok(()) };
    let server = &Server::new(server, |name| std::env::var(name).ok());
    let prompt = match validation {
        Some(file) => first_line(file, answers),
        None => make_up(server, answers).await,
    };
    let Some(Prompt { path, request, is_made_up }) = prompt else { return Ok(()) };
    proxy.state().report.waits_for = Some(format!("it has not answered a first prompt on {path}"));

    let mut failures = 0;
    loop {
        let reply = post(server, &path, request.to_string(), answers, UNTIL_FIRST_TOKEN).await;
        match reply.flaw {
            None | Some(Flaw::Endless(_)) => return Ok(()),
            Some(Flaw::Status(status)) if is_made_up && status.is_client_error() => return Ok(()),
            // It is still loading.
            Some(Flaw::Status(StatusCode::SERVICE_UNAVAILABLE)) => {}
            Some(flaw) => {
                failures += 1;
                if failures == FAILURES_MAX || matches!(flaw, Flaw::Silent(_)) {
                    let answer = reply.excerpt.trim();
                    return Err(io::Error::other(format!(
                        "the model fails its first prompt: POST {path} {flaw}: {answer}"
                    )));
                }
            }
        }
        sleep(PAUSE).await;
    }
}

/// A file that cannot be read is left for validation to report.
fn first_line(file: &Path, answers: &Answers) -> Option<Prompt> {
    let case = read_cases(file, answers).ok()?.into_iter().next()?;
    Some(Prompt { path: case.path(answers).to_owned(), request: case.request, is_made_up: false })
}

/// Makes a prompt for a server that lists exactly one model in OpenAI's way. Of several, the wrong one might be loaded.
async fn make_up(server: &Server, answers: &Answers) -> Option<Prompt> {
    const CHAT: &str = "/v1/chat/completions";
    if !answers.paths.iter().any(|path| [CHAT, "/api/chat", "/api/generate"].contains(&path.as_str())) {
        return None;
    }
    let request = server.add_headers(Request::get("/v1/models")).body(Body::empty()).ok()?;
    let (_, list) = timeout(LIST_TIMEOUT, Upstream::new(server.address, None).fetch(request, BODY_MAX))
        .await
        .ok()?
        .ok()?;
    let list: Value = serde_json::from_slice(&list).ok()?;
    let [model] = list["data"].as_array()?.as_slice() else { return None };
    let request =
        json!({ "model": model["id"], "messages": [{ "role": "user", "content": "Hi" }], "max_tokens": 1 });
    Some(Prompt { path: CHAT.to_owned(), request, is_made_up: true })
}
