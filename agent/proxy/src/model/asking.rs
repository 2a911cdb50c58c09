//! Sends a request of our own to a model, and reads the answer with limits on time.

use std::net::SocketAddr;
use std::time::Duration;

use groundswell_http::Body;
use groundswell_release::definition::Answers;
use http_body_util::BodyExt;
use hyper::Request;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use hyper::http::request::Builder;
use tokio::time::{Instant, timeout};

use super::reading::{Flaw, Generated, Reader, Reply};
use crate::failures::has_events;
use crate::upstream::Upstream;

/// Keeps a request out of what the proxy counts and routes.
pub(super) const VALIDATION_HEADER: &str = "x-swell-validation";
const ANSWER_MAX: usize = 32 << 20;
/// A stream that has begun and then pauses for this long has stalled, however slow the model is.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// llama.cpp, vLLM and llama-cpp-python take the key that clients must send from these variables.
const KEY_VARIABLES: [&str; 3] = ["LLAMA_API_KEY", "VLLM_API_KEY", "API_KEY"];

/// A model's server on this machine, and the key that it wants.
pub struct Server {
    pub(super) address: SocketAddr,
    key: Option<String>,
}

impl Server {
    /// `variable` looks a name up in the server's environment.
    pub fn new(address: SocketAddr, variable: impl Fn(&str) -> Option<String>) -> Self {
        let keys = KEY_VARIABLES.into_iter().find_map(variable).unwrap_or_default();
        // llama.cpp accepts a list.
        let key = keys.split(',').map(str::trim).find(|key| !key.is_empty());
        Self { address, key: key.map(str::to_owned) }
    }

    pub(super) fn add_headers(&self, request: Builder) -> Builder {
        let request = request.header(HOST, self.address.to_string());
        match &self.key {
            Some(key) => request.header(AUTHORIZATION, format!("Bearer {key}")),
            None => request,
        }
    }
}

/// How long an answer is waited for.
#[derive(Clone, Copy, Debug)]
pub struct Patience {
    /// The time until its first token, or until all of an answer that is not streamed.
    pub to_begin: Duration,
    /// The time from its first token to its end.
    pub to_end: Duration,
}

impl Patience {
    pub const UNLIMITED: Self = Self { to_begin: Duration::MAX, to_end: Duration::MAX };

    /// Returns by when more must have come, counted from the request, and what it means otherwise.
    fn deadline(self, generated: Option<&Generated>) -> (Duration, Flaw) {
        let (deadline, if_late) = match generated.and_then(|generated| generated.first_token_at) {
            Some(first) => (first.saturating_add(self.to_end), Flaw::Endless(self.to_end)),
            None => (self.to_begin, Flaw::Silent(self.to_begin)),
        };
        if let Some(generated) = generated
            && generated.last_part_at + PAUSE_MAX < deadline
        {
            return (generated.last_part_at + PAUSE_MAX, Flaw::Silent(PAUSE_MAX));
        }
        (deadline, if_late)
    }
}

/// Posts JSON that no proxy counts.
pub(super) async fn post(
    to: &Server,
    path: &str,
    json: String,
    answers: &Answers,
    patience: Patience,
) -> Reply {
    let request = to
        .add_headers(Request::post(path))
        .header(CONTENT_TYPE, "application/json")
        .header(VALIDATION_HEADER, "1")
        .body(Body::from(json));
    match request {
        Ok(request) => ask(to.address, request, answers, patience).await,
        Err(error) => unanswered(Flaw::Connection(error.to_string()), answers),
    }
}

pub(super) async fn ask(
    to: SocketAddr,
    request: Request<Body>,
    answers: &Answers,
    patience: Patience,
) -> Reply {
    let began = Instant::now();
    let (head, mut body) = match timeout(patience.to_begin, Upstream::new(to, None).send_once(request)).await
    {
        Ok(Ok(response)) => response.into_parts(),
        Ok(Err(error)) => return unanswered(Flaw::Connection(error.to_string()), answers),
        Err(_) => return unanswered(Flaw::Silent(patience.to_begin), answers),
    };

    let mut reader = Reader::new(has_events(&head.headers), ANSWER_MAX);
    let interruption = loop {
        let (deadline, if_late) = patience.deadline(reader.generated());
        let Some(left) = deadline.checked_sub(began.elapsed()) else { break Some(if_late) };
        match timeout(left, body.frame()).await {
            Ok(Some(Ok(frame))) => reader.read(&frame.into_data().unwrap_or_default(), began.elapsed()),
            Ok(Some(Err(error))) => break Some(Flaw::Connection(error.to_string())),
            Ok(None) => break None,
            Err(_) => break Some(if_late),
        }
    };

    let mut reply = reader.finish(interruption.is_none(), answers, began.elapsed());
    if !head.status.is_success() {
        reply.flaw = Some(Flaw::Status(head.status));
    } else if reply.flaw.is_none() {
        reply.flaw = interruption;
    }
    reply
}

fn unanswered(flaw: Flaw, answers: &Answers) -> Reply {
    Reply { flaw: Some(flaw), ..Reader::new(false, 0).finish(false, answers, Duration::ZERO) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_that_has_begun_must_go_on_and_end() {
        let seconds = Duration::from_secs;
        let patience = Patience { to_begin: seconds(500), to_end: seconds(100) };
        assert_eq!(patience.deadline(None), (seconds(500), Flaw::Silent(seconds(500))));

        let mut reader = Reader::new(true, 100);
        for (text, at, deadline, flaw) in [
            ("", 1, 61, Flaw::Silent(PAUSE_MAX)),
            ("a", 10, 70, Flaw::Silent(PAUSE_MAX)),
            ("b", 60, 110, Flaw::Endless(seconds(100))),
        ] {
            reader.read(format!("{{\"response\":\"{text}\",\"done\":false}}\n").as_bytes(), seconds(at));
            assert_eq!(patience.deadline(reader.generated()), (seconds(deadline), flaw));
        }
    }
}
