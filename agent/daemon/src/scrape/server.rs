//! Asks a Prometheus server for one number.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use groundswell_protocol::measure::{Missing, Value};
use hyper::StatusCode;
use hyper::header::{ACCEPT, AUTHORIZATION, LOCATION};
use rustls::pki_types::ServerName;
use serde::{Deserialize, Deserializer};
use tokio::net::TcpStream;
use tokio_util::compat::{FuturesAsyncReadCompatExt, TokioAsyncReadCompatExt};
use url::{Position, Url};

use super::http::{self, Answer};
use super::{Failure, off_runtime, quote, to_value};
use crate::outbound::post::basic_authorization;
use crate::outbound::tls;

/// Bytes of an answer. One series needs a few hundred.
const ANSWER_MAX: usize = 64 << 10;

/// `http[s]://[user:password@]host[:port][/prefix]`. Neither `Display` nor `Debug` shows the password.
#[derive(Clone, PartialEq, Eq)]
pub struct PrometheusServer {
    url: Url,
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
        Ok(Self { url })
    }
}

impl<'de> Deserialize<'de> for PrometheusServer {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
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
        let ask = async { read(self.send(&url, authorities).await?).await };
        let result = tokio::time::timeout(timeout, ask).await.unwrap_or_else(|_| {
            let why = format!("no answer within {timeout:?}; check the server, or make the query cheaper");
            Err(Failure::new(Missing::TooSlow, why))
        });
        result.map_err(|failure| {
            Failure::new(failure.missing, format!("{}: {failure}", quote(&self.to_string())))
        })
    }

    async fn send(&self, url: &Url, authorities: Option<PathBuf>) -> Result<Answer, Failure> {
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        let port = url.port_or_known_default().unwrap_or_default();
        let stream = TcpStream::connect((host, port)).await;
        let stream = stream.map_err(|error| misconfigured(&format!("no connection: {error}")))?;
        let authorization = basic_authorization(&self.url);
        let mut headers = vec![(ACCEPT, "application/json")];
        headers.extend(authorization.as_deref().map(|value| (AUTHORIZATION, value)));
        let answer = if url.scheme() == "https" {
            let name =
                ServerName::try_from(host.to_owned()).map_err(|error| misconfigured(&error.to_string()))?;
            let connector =
                off_runtime(move || tls::connector(authorities)).await?.map_err(|why| failed(&why))?;
            let stream = connector.connect(name, stream.compat()).await.map_err(|error| {
                failed(&format!(
                    "TLS failed: {error}; the server needs a certificate for this name from an \
                     authority of the system or in SSL_CERT_FILE"
                ))
            })?;
            http::get(stream.compat(), url, &headers).await
        } else {
            http::get(stream, url, &headers).await
        };
        answer.map_err(|error| misconfigured(&format!("no HTTP answer: {error}")))
    }
}

fn failed(why: &str) -> Failure {
    Failure::new(Missing::QueryFailed, why)
}

fn misconfigured(cause: &str) -> Failure {
    failed(&format!("{cause}; check `prometheus` in agent.toml"))
}

async fn read(mut answer: Answer) -> Result<Value, Failure> {
    let status = answer.status;
    if status.is_redirection() {
        let to = quote(&answer.header(&LOCATION));
        let why = format!("it redirects to {to}, which is not followed; put the final URL in agent.toml");
        return Err(Failure::new(Missing::Redirected, why));
    }
    if matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
        return Err(failed(&format!(
            "it answered {status}; check user:password@ of `prometheus` in agent.toml"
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
        Some("success") => number(&json["data"]),
        Some("error") if json["errorType"] == "timeout" => {
            Err(Failure::new(Missing::TooSlow, "the query timed out; make it cheaper"))
        }
        Some("error") => {
            let error = quote(json["error"].as_str().unwrap_or_default());
            Err(failed(&format!("the query failed: {error}; correct it in the plan")))
        }
        _ => Err(misconfigured(&format!("it answered {status}, and not as Prometheus does"))),
    }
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
