//! A request to a configured URL, usually a POST. Errors name the host alone, since a URL's path may be the secret.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use hyper::header::{
    AUTHORIZATION, CONTENT_TYPE, HOST, HeaderName, HeaderValue, PROXY_AUTHORIZATION, RETRY_AFTER, USER_AGENT,
};
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use percent_encoding::percent_decode_str;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_util::compat::{FuturesAsyncReadCompatExt, TokioAsyncReadCompatExt};
use url::{Position, Url};

use crate::client::{self, Answer};
use crate::secret::Secret;
use crate::{Body, Stream, tls};

/// For a whole request, and likewise for a mail or a command.
pub const TIMEOUT: Duration = Duration::from_secs(15);
/// Of an answer that is quoted in an error.
const QUOTED_MAX: usize = 160;
const BUFFER_MAX: usize = 64 << 10;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SendError {
    pub why: String,
    /// The server refused this message, and may take others.
    pub is_rejection: bool,
    pub retry_after: Option<Duration>,
}

impl From<String> for SendError {
    fn from(why: String) -> Self {
        Self { why, is_rejection: false, retry_after: None }
    }
}

/// Where to post, and with which headers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    pub url: Secret,
    pub headers: BTreeMap<String, Secret>,
    pub proxy: Option<Secret>,
}

/// The error does not repeat the text.
pub fn parse_url(text: &str, schemes: &[&str]) -> Result<Url, String> {
    let scheme = text.split_once("://").map(|(scheme, _)| scheme.to_ascii_lowercase());
    if !scheme.is_some_and(|scheme| schemes.contains(&scheme.as_str())) {
        let all: Vec<String> = schemes.iter().map(|scheme| format!("{scheme}://")).collect();
        return Err(format!("the URL must begin with {}", all.join(" or ")));
    }
    let url = Url::parse(text).map_err(|error| {
        format!("the URL cannot be read: {error}; in a password, `/`, `?` and `#` must be written %2F, %3F and %23")
    })?;
    if url.has_host() { Ok(url) } else { Err("the URL has no host".to_owned()) }
}

pub fn host_of(url: &Url) -> &str {
    url.host_str().unwrap_or_default().trim_matches(['[', ']'])
}

/// The URL's user and password as a header's value.
fn basic_authorization(url: &Url) -> Option<String> {
    let pair = format!("{}:{}", url.username(), url.password().unwrap_or_default());
    let bytes: Vec<u8> = percent_decode_str(&pair).collect();
    (pair != ":").then(|| format!("Basic {}", data_encoding::BASE64.encode(&bytes)))
}

/// An endpoint with its secrets read.
pub struct Target {
    pub url: Url,
    headers: Vec<(HeaderName, HeaderValue)>,
    proxy: Option<Url>,
    /// Without this file, those of the system are trusted.
    pub authorities: Option<PathBuf>,
}

impl Endpoint {
    pub fn read(&self) -> Result<Target, String> {
        let header = |(name, value): (&String, &Secret)| {
            let header = HeaderName::try_from(name).ok().zip(HeaderValue::try_from(value.read()?).ok());
            header.ok_or_else(|| format!("the header {name:?} has a letter that HTTP does not allow"))
        };
        let proxy = self.proxy.as_ref().map(|proxy| parse_url(&proxy.read()?, &["http"])).transpose();
        Ok(Target {
            url: parse_url(&self.url.read()?, &["https", "http"])?,
            headers: self.headers.iter().map(header).collect::<Result<_, String>>()?,
            proxy: proxy.map_err(|why| format!("proxy: {why}"))?,
            authorities: tls::file_of_environment(),
        })
    }
}

impl Target {
    /// Succeeds on any status 2xx. A redirect is not followed, since it would take the secrets elsewhere.
    pub async fn post(&self, content_type: &'static str, body: Vec<u8>) -> Result<(), SendError> {
        let sent = tokio::time::timeout(TIMEOUT, self.send(content_type, body)).await;
        let sent = sent.unwrap_or_else(|_| Err(format!("no answer within {} s", TIMEOUT.as_secs()).into()));
        let host = &self.url[Position::BeforeHost..Position::AfterPort];
        sent.map_err(|error| SendError { why: format!("{host}: {}", error.why), ..error })
    }

    /// Sends a request with these headers, and `more` unless they replace it.
    pub async fn ask(
        &self,
        method: Method,
        more: (HeaderName, &'static str),
        body: Vec<u8>,
    ) -> Result<Answer, String> {
        let url = &self.url;
        let is_plain = self.url.scheme() == "http";
        let host = &url[Position::BeforeHost..Position::AfterPort];
        let path = &url[Position::BeforePath..Position::AfterQuery];
        let mut request = match self.proxy.as_ref().filter(|_| is_plain) {
            Some(proxy) => with_proxy_login(Request::builder().uri(format!("http://{host}{path}")), proxy),
            None => Request::builder().uri(path),
        };
        request = request.method(method).header(HOST, host).header(more.0, more.1);
        request = request.header(USER_AGENT, concat!("groundswell/", env!("CARGO_PKG_VERSION")));
        request = basic_authorization(url)
            .into_iter()
            .fold(request, |request, login| request.header(AUTHORIZATION, login));
        let mut request = request.body(body.into()).map_err(|error| error.to_string())?;
        for (name, value) in &self.headers {
            request.headers_mut().insert(name, value.clone());
        }
        exchange(self.connect().await?, request).await
    }

    /// Some servers repeat the request in their error.
    pub fn without_secrets(&self, said: &str) -> String {
        let values = self.headers.iter().filter_map(|(_, value)| value.to_str().ok());
        let paths = [&self.url[Position::BeforePath..Position::AfterQuery], self.url.path()];
        let secrets = values.flat_map(str::split_whitespace).chain(paths).filter(|secret| secret.len() > 8);
        secrets.fold(said.to_owned(), |said, secret| said.replace(secret, "***"))
    }

    async fn send(&self, content_type: &'static str, body: Vec<u8>) -> Result<(), SendError> {
        let mut answer = self.ask(Method::POST, (CONTENT_TYPE, content_type), body).await?;
        let status = answer.status();
        if status.is_success() {
            return Ok(());
        }
        let retry_after = answer.header(&RETRY_AFTER).and_then(|value| retry_after(&value));
        let start = answer.next().await.ok().flatten().unwrap_or_default();
        let said = self.without_secrets(&String::from_utf8_lossy(&start));
        let said: String =
            said.split_whitespace().flat_map(|word| word.chars().chain([' '])).take(QUOTED_MAX).collect();
        let said = match said.trim() {
            _ if status.is_redirection() => "; redirects are not followed, so give the final URL".to_owned(),
            said if said.is_empty() || said.starts_with('<') => String::new(),
            said => format!(": {}", said.replace(char::is_control, "?")),
        };
        Err(SendError {
            why: format!("it answered {status}{said}"),
            is_rejection: matches!(status.as_u16(), 400 | 413 | 422),
            retry_after,
        })
    }

    async fn connect(&self) -> Result<Box<dyn Stream>, String> {
        let first = self.proxy.as_ref().unwrap_or(&self.url);
        let to = if self.proxy.is_some() { " to the proxy" } else { "" };
        let connected =
            TcpStream::connect((host_of(first), first.port_or_known_default().unwrap_or_default())).await;
        let mut stream: Box<dyn Stream> =
            Box::new(connected.map_err(|error| format!("no connection{to}: {error}"))?);
        if self.url.scheme() == "http" {
            return Ok(stream);
        }
        if let Some(proxy) = &self.proxy {
            let port = self.url.port_or_known_default().unwrap_or_default();
            let far = format!("{}:{port}", self.url.host_str().unwrap_or_default());
            stream = tunnel(stream, proxy, &far).await.map_err(|(_, why)| why)?;
        }
        let name = ServerName::try_from(host_of(&self.url).to_owned()).map_err(|error| error.to_string())?;
        let authorities = self.authorities.clone();
        let connector = tokio::task::spawn_blocking(|| tls::connector(authorities)).await;
        let secured = connector.map_err(|error| error.to_string())??.connect(name, stream.compat()).await;
        let secured = secured.map_err(|error| tls::describe_failure(&error.to_string()))?;
        Ok(Box::new(secured.compat()))
    }
}

/// Seconds, or a date.
fn retry_after(text: &str) -> Option<Duration> {
    let of_date = || {
        let date = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(text).ok()?;
        date.duration_since(jiff::Timestamp::now()).try_into().ok()
    };
    text.trim().parse().ok().map(Duration::from_secs).or_else(of_date)
}

/// The error has the proxy's status, if it gave one.
pub(crate) async fn tunnel(
    stream: Box<dyn Stream>,
    proxy: &Url,
    far: &str,
) -> Result<Box<dyn Stream>, (Option<StatusCode>, String)> {
    let request = with_proxy_login(Request::connect(far).header(HOST, far), proxy).body(Body::empty());
    let answer = exchange(stream, request.map_err(|error| (None, error.to_string()))?)
        .await
        .map_err(|why| (None, why))?;
    if !answer.status().is_success() {
        return Err((Some(answer.status()), format!("the proxy answered {}", answer.status())));
    }
    let tunnel = hyper::upgrade::on(answer.into_response()).await;
    Ok(Box::new(TokioIo::new(tunnel.map_err(|error| (None, error.to_string()))?)))
}

fn with_proxy_login(request: hyper::http::request::Builder, proxy: &Url) -> hyper::http::request::Builder {
    basic_authorization(proxy)
        .into_iter()
        .fold(request, |request, login| request.header(PROXY_AUTHORIZATION, login))
}

async fn exchange(stream: Box<dyn Stream>, request: Request<Body>) -> Result<Answer, String> {
    client::send(stream, request, BUFFER_MAX).await.map_err(|error| format!("no HTTP answer: {error}"))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn a_refusal_says_when_to_come_back_and_repeats_no_secret() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = Secret::Text(format!("http://{}/hook/sesame-of-path", listener.local_addr().unwrap()));
        let headers =
            [("Authorization".to_owned(), Secret::Text("Bearer sesame-of-header".to_owned()))].into();
        let answer = "HTTP/1.1 429 Slow\r\nRetry-After: Fri, 01 Jan 2100 00:00:00 GMT\r\nContent-Length: 45\r\n\r\n\
                      bad sesame-of-header for /hook/sesame-of-path";
        let serve = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.read_u8().await.unwrap();
            stream.write_all(answer.as_bytes()).await.unwrap();
            stream
        };
        let target = Endpoint { url, headers, proxy: None }.read().unwrap();
        let error = tokio::join!(target.post("text/plain", Vec::new()), serve).0.unwrap_err();
        assert!(
            error.why.ends_with("bad *** for ***") && error.retry_after > Some(Duration::from_secs(86_400)),
            "{error:?}"
        );
    }
}
