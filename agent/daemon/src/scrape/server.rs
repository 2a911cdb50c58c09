//! Asks a Prometheus server for one number.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use groundswell_protocol::measure::{Missing, Value};
use hyper::header::{ACCEPT, LOCATION};
use hyper::{Method, StatusCode};
use url::{Position, Url};

use super::http::Answer;
use super::{Failure, quote, to_value};
use crate::outbound::post::{Endpoint, Target};
use crate::outbound::secret::Secret;
use crate::outbound::tls;

/// Bytes of an answer. One series needs a few hundred.
const ANSWER_MAX: usize = 64 << 10;
/// Begins advice on style, which servers before `infos` existed put among their warnings.
const ADVICE: &str = "PromQL info";

/// `http[s]://[user:password@]host[:port][/prefix]`. Neither `Display` nor `Debug` shows the password.
#[derive(Clone, PartialEq, Eq)]
pub struct PrometheusServer {
    url: Url,
    pub(crate) token: Option<Secret>,
    pub(crate) headers: BTreeMap<String, Secret>,
    pub(crate) proxy: Option<Secret>,
}

impl FromStr for PrometheusServer {
    type Err = String;

    /// The error does not repeat the text, which may hold a password.
    fn from_str(text: &str) -> Result<Self, String> {
        let refuse = |why: &str| {
            format!(
                "not the URL of a Prometheus server: {why}; write it like \"http://prometheus.example:9090\""
            )
        };
        let text = text.trim();
        let scheme = text.split_once("://").map(|(scheme, _)| scheme.to_ascii_lowercase());
        if !matches!(scheme.as_deref(), Some("http" | "https")) {
            return Err(refuse("it must begin with http:// or https://"));
        }
        let mut url = Url::parse(text).map_err(|error| refuse(&error.to_string()))?;
        // Part of a password would be taken for the host, and the rest shown.
        if url[Position::BeforePath..].contains('@') {
            return Err(refuse("in a password, `/`, `?` and `#` must be written %2F, %3F and %23"));
        }
        let prefix = url.path().trim_end_matches('/');
        let prefix =
            ["/api/v1/query", "/api/v1"].iter().find_map(|api| prefix.strip_suffix(api)).unwrap_or(prefix);
        let prefix = prefix.to_owned();
        url.set_path(&prefix);
        url.set_fragment(None);
        Ok(Self { url, token: None, headers: BTreeMap::new(), proxy: None })
    }
}

impl fmt::Display for PrometheusServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://", self.url.scheme())?;
        match (self.url.username(), self.url.password()) {
            (user, Some(_)) => write!(f, "{user}:***@")?,
            ("", None) => {}
            // A name alone is a token.
            (_, None) => f.write_str("***@")?,
        }
        f.write_str(self.url[Position::BeforeHost..Position::AfterPath].trim_end_matches('/'))
    }
}

impl fmt::Debug for PrometheusServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PrometheusServer({self})")
    }
}

impl PrometheusServer {
    /// The value of an instant query whose result is a scalar or one series.
    ///
    /// # Errors
    /// For any other result. A redirect is never followed.
    pub async fn query(&self, promql: &str, timeout: Duration) -> Result<Value, Failure> {
        self.query_trusting(promql, timeout, tls::file_of_environment()).await
    }

    /// Without a file of `authorities`, those of the system are trusted.
    pub(super) async fn query_trusting(
        &self,
        promql: &str,
        timeout: Duration,
        authorities: Option<PathBuf>,
    ) -> Result<Value, Failure> {
        let mut url = self.url.clone();
        url.set_path(&format!("{}/api/v1/query", self.url.path().trim_end_matches('/')));
        // With the timeout the server stops working on an answer that nobody waits for.
        let seconds = timeout.as_secs_f64().to_string();
        url.query_pairs_mut().append_pair("query", promql).append_pair("timeout", &seconds);
        let ask = async {
            let target = self.target(&url, authorities).map_err(|why| misconfigured(&why))?;
            let asked = target.ask(Method::GET, (ACCEPT, "application/json"), Vec::new()).await;
            let (response, connection) = asked.map_err(|why| misconfigured(&why))?;
            read(Answer::new(response, connection), &target).await
        };
        let result = tokio::time::timeout(timeout, ask).await.unwrap_or_else(|_| {
            let why = format!("no answer within {timeout:?}; check the server, or make the query cheaper");
            Err(Failure::new(Missing::TooSlow, why))
        });
        result.map_err(|failure| {
            Failure::new(failure.missing, format!("{}: {failure}", quote(&self.to_string())))
        })
    }

    /// Reads the files anew, since tokens expire.
    fn target(&self, url: &Url, authorities: Option<PathBuf>) -> Result<Target, String> {
        let mut headers = self.headers.clone();
        if let Some(token) = self.token.as_ref().map(Secret::read).transpose()? {
            let bare = token.split_once(' ').filter(|(word, _)| word.eq_ignore_ascii_case("bearer"));
            let value = format!("Bearer {}", bare.map_or(&*token, |(_, bare)| bare.trim()));
            headers.insert("Authorization".to_owned(), Secret::Text(value));
        }
        let mut target =
            Endpoint { url: Secret::Text(url.to_string()), headers, proxy: self.proxy.clone() }.read()?;
        target.authorities = authorities;
        Ok(target)
    }
}

fn failed(why: &str) -> Failure {
    Failure::new(Missing::QueryFailed, why)
}

fn misconfigured(cause: &str) -> Failure {
    failed(&format!("{cause}; check `prometheus` in agent.toml"))
}

async fn read(mut answer: Answer, target: &Target) -> Result<Value, Failure> {
    let said = |text: &str| quote(&target.without_secrets(text));
    let status = answer.status;
    if status.is_redirection() {
        let to = quote(&answer.header(&LOCATION));
        let why = format!("it redirects to {to}, which is not followed; put the final URL in agent.toml");
        return Err(Failure::new(Missing::Redirected, why));
    }
    if matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
        return Err(failed(&format!(
            "it answered {status}; check user:password@, `token` or the tenant in `headers` of `prometheus` in agent.toml"
        )));
    }
    let body = answer
        .read(ANSWER_MAX + 1)
        .await
        .map_err(|error| failed(&format!("the answer broke off: {error}")))?;
    if body.len() > ANSWER_MAX && status.is_success() {
        let why =
            format!("the answer is larger than {} KiB; make it one number with sum()", ANSWER_MAX >> 10);
        return Err(Failure::new(Missing::TooLarge, why));
    }
    let json: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
    match json["status"].as_str() {
        Some("success") => match doubt(&json) {
            Some(doubt) => {
                Err(failed(&format!("the answer may lack data, and does not count: {}", said(doubt))))
            }
            None => number(&json["data"]),
        },
        Some("error") if json["errorType"] == "timeout" => {
            Err(Failure::new(Missing::TooSlow, "the query timed out; make it cheaper"))
        }
        Some("error") => {
            let error = said(json["error"].as_str().unwrap_or_default());
            Err(failed(&format!("the query failed: {error}; correct it in the plan")))
        }
        _ => Err(misconfigured(&format!("it answered {status}, and not as Prometheus does"))),
    }
}

/// A server that could not reach all of its stores answers with the rest, and says so beside the result.
fn doubt(answer: &serde_json::Value) -> Option<&str> {
    let warnings = answer["warnings"].as_array().into_iter().flatten();
    let mut warnings = warnings.map(|warning| warning.as_str().unwrap_or("a warning"));
    let partial = (answer["isPartial"] == true).then_some("the server calls it partial");
    warnings.find(|warning| !warning.starts_with(ADVICE)).or(partial)
}

fn number(data: &serde_json::Value) -> Result<Value, Failure> {
    let result = &data["result"];
    let point = match (data["resultType"].as_str(), result.as_array().map(Vec::as_slice)) {
        (Some("scalar"), _) => result,
        (Some("vector"), Some([series])) => &series["value"],
        (Some("vector"), Some([]) | None) => {
            let why = "the query selects no series; check its labels, or append `or vector(0)`";
            return Err(Failure::new(Missing::NotExposed, why));
        }
        (Some("vector"), Some(all)) => {
            let why = format!("the query gives {} series; make them one with sum() or max()", all.len());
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
