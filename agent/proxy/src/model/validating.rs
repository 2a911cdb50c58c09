//! Scores a model's server on a validation set: a file with one request a line, and the answer that is expected.

use std::net::SocketAddr;
use std::time::Duration;

use groundswell_http::Body;
use groundswell_protocol::measure::{ONE, Value};
use groundswell_release::definition::Answers;
use groundswell_release::definition::validation::{Case, Outcome};
use hyper::Request;
use hyper::header::{CONTENT_TYPE, HOST};
use tokio::time::Instant;

use crate::upstream::Upstream;

/// Keeps a request out of what the proxy counts and routes.
pub(super) const VALIDATION_HEADER: &str = "x-swell-validation";
const ANSWER_MAX: usize = 32 << 20;

#[derive(Debug, Default)]
pub struct Score {
    /// The share of right answers in millionths, or `None` if no line expects anything.
    pub value: Option<Value>,
    /// The first thing that a working model would not have done. It has none of the model's output.
    pub fault: Option<String>,
}

/// Sends each case to the server at `to`, and scores the answers. With `rests`, it pauses for as long as each answer
/// took, which leaves clients half of the server's time.
pub async fn score(to: SocketAddr, cases: &[Case], answers: &Answers, rests: bool) -> Score {
    let mut right = 0;
    let mut absent = Vec::new();
    let mut fault = None;
    for case in cases {
        let began = Instant::now();
        match ask(to, case, answers).await {
            Ok(Some(Outcome::Right)) => right += 1,
            Ok(Some(Outcome::Absent)) => absent.push(case.line),
            Ok(Some(Outcome::NotANumber)) => {
                fault.get_or_insert(format!("it answers NaN to line {}", case.line));
            }
            Ok(Some(Outcome::Wrong) | None) => {}
            Err(why) => {
                fault.get_or_insert(format!("it gives no answer to line {}: {why}", case.line));
            }
        }
        tokio::time::sleep(if rests { began.elapsed() } else { Duration::ZERO }).await;
    }

    let expected: Value = cases.iter().map(|case| Value::from(case.expect.is_some())).sum();
    // Two versions would be equally bad at a set that does not fit their answers.
    let are_most_absent = Value::try_from(2 * absent.len()).is_ok_and(|twice| twice > expected);
    if are_most_absent && let Some(line) = absent.first() {
        fault.get_or_insert(format!(
            "most answers lack what is expected, as for line {line}: check `label`, `score` and `expect`"
        ));
    } else if expected > 0 && right == 0 {
        fault.get_or_insert_with(|| "it gets no line right".to_owned());
    }
    Score { value: (right * ONE).checked_div(expected), fault }
}

/// Sends one case, and judges the answer.
async fn ask(to: SocketAddr, case: &Case, answers: &Answers) -> Result<Option<Outcome>, String> {
    let path = case.path.as_ref().or(answers.paths.first()).map_or("/", String::as_str);
    let request = Request::post(path)
        .header(HOST, to.to_string())
        .header(CONTENT_TYPE, "application/json")
        .header(VALIDATION_HEADER, "1")
        .body(Body::from(case.request.to_string()));
    let request = request.map_err(|error| error.to_string())?;
    let (status, body) =
        Upstream::new(to, None).fetch(request, ANSWER_MAX).await.map_err(|error| error.to_string())?;
    if !status.is_success() {
        return Err(format!("POST {path} has status {status}"));
    }
    Ok(case.judge(&answers.read(&body), answers))
}
