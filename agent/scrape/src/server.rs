//! Asks a Prometheus server for one number.

use std::fmt::Display;
use std::path::PathBuf;
use std::time::Duration;

use groundswell_config::prometheus::PrometheusServer;
use groundswell_http::client::Answer;
use groundswell_http::post::{Endpoint, EndpointError, Target};
use groundswell_http::secret::Secret;
use groundswell_http::tls;
use groundswell_protocol::measure::{Missing, Value};
use hyper::header::{ACCEPT, LOCATION};
use hyper::{Method, StatusCode};
use url::Url;

use crate::{Failure, quote, to_value};

/// The most bytes of an answer. One series needs a few hundred.
const ANSWER_MAX: usize = 64 << 10;
/// Begins advice on style, which servers before `infos` existed put among their warnings.
const ADVICE: &str = "PromQL info";

/// The value of an instant query whose result is a scalar or one series.
///
/// # Errors
/// For any other result. A redirect is never followed.
pub async fn query(server: &PrometheusServer, promql: &str, timeout: Duration) -> Result<Value, Failure> {
    query_trusting(server, promql, timeout, tls::file_of_environment()).await
}

/// Works like [`query`], and trusts the certificate authorities in the file `authorities`, or else those of the system.
pub(crate) async fn query_trusting(
    server: &PrometheusServer,
    promql: &str,
    timeout: Duration,
    authorities: Option<PathBuf>,
) -> Result<Value, Failure> {
    let mut url = server.url.clone();
    url.set_path(&format!("{}/api/v1/query", server.url.path().trim_end_matches('/')));
    // With the timeout the server stops working on an answer that nobody waits for.
    let seconds = timeout.as_secs_f64().to_string();
    url.query_pairs_mut().append_pair("query", promql).append_pair("timeout", &seconds);

    let ask = async {
        let target = target(server, &url, authorities).map_err(misconfigured)?;
        let asked = target.ask(Method::GET, (ACCEPT, "application/json"), Vec::new()).await;
        read(asked.map_err(misconfigured)?, &target).await
    };
    let result = tokio::time::timeout(timeout, ask).await.unwrap_or_else(|_| {
        let why = format!("no answer within {timeout:?}; check the server, or make the query cheaper");
        Err(Failure::new(Missing::TooSlow, why))
    });
    result.map_err(|failure| {
        Failure::new(failure.missing, format!("{}: {failure}", quote(&server.to_string())))
    })
}

/// Resolves the request's headers, token and proxy. It reads their files anew, since tokens expire.
fn target(
    server: &PrometheusServer,
    url: &Url,
    authorities: Option<PathBuf>,
) -> Result<Target, EndpointError> {
    let mut headers = server.headers.clone();
    if let Some(token) = server.token.as_ref().map(Secret::read).transpose()? {
        let bare = token.split_once(' ').filter(|(word, _)| word.eq_ignore_ascii_case("bearer"));
        let value = format!("Bearer {}", bare.map_or(&*token, |(_, bare)| bare.trim()));
        headers.insert("Authorization".to_owned(), Secret::Text(value));
    }
    let mut target =
        Endpoint { url: Secret::Text(url.to_string()), headers, proxy: server.proxy.clone() }.read()?;
    target.authorities = authorities;
    Ok(target)
}

fn failed(why: &str) -> Failure {
    Failure::new(Missing::QueryFailed, why)
}

fn misconfigured(cause: impl Display) -> Failure {
    failed(&format!("{cause}; check `prometheus` in agent.toml"))
}

/// Reads the number from the server's answer, or explains why it has none.
async fn read(mut answer: Answer, target: &Target) -> Result<Value, Failure> {
    let quote_safely = |text: &str| quote(&target.without_secrets(text));
    let status = answer.status();
    if status.is_redirection() {
        let to = quote(&answer.header(&LOCATION).unwrap_or_default());
        let why = format!("it redirects to {to}, which is not followed; put the final URL in agent.toml");
        return Err(Failure::new(Missing::Redirected, why));
    }
    if matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
        return Err(failed(&format!(
            "it answered {status}; check user:password@, `token` or the tenant in `headers` of `prometheus` in agent.toml"
        )));
    }

    let body =
        answer.read(ANSWER_MAX).await.map_err(|error| failed(&format!("the answer broke off: {error}")))?;
    if body.len() > ANSWER_MAX && status.is_success() {
        let why =
            format!("the answer is larger than {} KiB; make it one number with sum()", ANSWER_MAX >> 10);
        return Err(Failure::new(Missing::TooLarge, why));
    }

    let json: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
    match json["status"].as_str() {
        Some("success") => match partial_result_warning(&json) {
            Some(warning) => Err(failed(&format!(
                "the answer may lack data, and does not count: {}",
                quote_safely(warning)
            ))),
            None => number(&json["data"]),
        },
        Some("error") if json["errorType"] == "timeout" => {
            Err(Failure::new(Missing::TooSlow, "the query timed out; make it cheaper"))
        }
        Some("error") => {
            let error = quote_safely(json["error"].as_str().unwrap_or_default());
            Err(failed(&format!("the query failed: {error}; correct it in the plan")))
        }
        _ => Err(misconfigured(format!("it answered {status}, and not as Prometheus does"))),
    }
}

/// Returns the server's warning that the result may lack data. A server that could not reach all of its stores answers
/// with the rest, and says so beside the result.
fn partial_result_warning(answer: &serde_json::Value) -> Option<&str> {
    let warnings = answer["warnings"].as_array().into_iter().flatten();
    let mut warnings = warnings.map(|warning| warning.as_str().unwrap_or("a warning"));
    let partial = (answer["isPartial"] == true).then_some("the server calls it partial");
    warnings.find(|warning| !warning.starts_with(ADVICE)).or(partial)
}

/// Extracts the one finite number from the `data` of a successful answer.
fn number(data: &serde_json::Value) -> Result<Value, Failure> {
    let result = &data["result"];
    let point = match (data["resultType"].as_str(), result.as_array().map(Vec::as_slice)) {
        (Some("scalar"), _) => result,
        (Some("vector"), Some([series])) => &series["value"],
        (Some("vector"), Some([]) | None) => {
            let why = "the query selects no series; check its labels, or append `or vector(0)`";
            return Err(Failure::new(Missing::NotExposed, why));
        }
        (Some("vector"), Some(series)) => {
            let why = format!("the query gives {} series; make them one with sum() or max()", series.len());
            return Err(Failure::new(Missing::TooManySeries, why));
        }
        _ => &serde_json::Value::Null,
    };
    let text = point[1].as_str().ok_or_else(|| {
        failed(
            "the query gives a range, text or histogram; make it a number, as with rate() or avg_over_time()",
        )
    })?;
    text.parse().ok().filter(|number: &f64| number.is_finite()).map(to_value).ok_or_else(|| {
        let why =
            format!("the query gives {}; it may divide by zero while there are no requests", quote(text));
        Failure::new(Missing::NotANumber, why)
    })
}
