//! A request to a configured URL, usually a POST. Errors name the host alone, since a URL's path may be the secret.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use hyper::header::{
    AUTHORIZATION, CONTENT_TYPE, HOST, HeaderName, HeaderValue, PROXY_AUTHORIZATION, RETRY_AFTER, USER_AGENT,
};
use hyper::http::request::Builder;
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use percent_encoding::percent_decode_str;
use rustls::pki_types::ServerName;
use tokio_util::compat::{FuturesAsyncReadCompatExt, TokioAsyncReadCompatExt};
use url::Position;
pub use url::Url;

use crate::client::{self, Answer};
use crate::secret::Secret;
use crate::{Body, Stream, tcp, tls};

/// How long a whole request may take, and likewise a mail or a command.
pub const TIMEOUT: Duration = Duration::from_secs(15);
/// How many characters of an answer are quoted in an error.
const QUOTED_MAX: usize = 160;
/// A path or a header's word that is shorter than this is not treated as a secret.
const SECRET_BYTES_MIN: usize = 9;
const BUFFER_MAX: usize = 64 << 10;

/// Why a message was not delivered.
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

/// Parses a URL that has a host and one of `schemes`. The error does not repeat the text.
pub fn parse_url(text: &str, schemes: &[&str]) -> Result<Url, String> {
    let scheme = text.split_once("://").map(|(scheme, _)| scheme.to_ascii_lowercase());
    if !scheme.is_some_and(|scheme| schemes.contains(&scheme.as_str())) {
        let prefixes: Vec<String> = schemes.iter().map(|scheme| format!("{scheme}://")).collect();
        return Err(format!("the URL must begin with {}", prefixes.join(" or ")));
    }
    let url = Url::parse(text).map_err(|error| {
        format!("the URL cannot be read: {error}; in a password, `/`, `?` and `#` must be written %2F, %3F and %23")
    })?;
    if url.has_host() { Ok(url) } else { Err("the URL has no host".to_owned()) }
}

/// Returns the host, without the brackets of an IPv6 address.
pub fn host_of(url: &Url) -> &str {
    url.host_str().unwrap_or_default().trim_matches(['[', ']'])
}

/// Adds the URL's user and password, if it has any, as basic authentication in `header`.
fn with_login(request: Builder, header: HeaderName, url: &Url) -> Builder {
    let pair = format!("{}:{}", url.username(), url.password().unwrap_or_default());
    if pair == ":" {
        return request;
    }
    let bytes: Vec<u8> = percent_decode_str(&pair).collect();
    request.header(header, format!("Basic {}", data_encoding::BASE64.encode(&bytes)))
}

/// An endpoint with its secrets read.
pub struct Target {
    pub url: Url,
    headers: Vec<(HeaderName, HeaderValue)>,
    proxy: Option<Url>,
    /// A file of the certificate authorities to trust, in place of the system's.
    pub authorities: Option<PathBuf>,
}

impl Endpoint {
    /// Reads the secrets, and checks the URLs and headers in them.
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
    /// Posts `body`. Succeeds on any status 2xx. A redirect is not followed, since it would take the secrets
    /// elsewhere.
    pub async fn post(&self, content_type: &'static str, body: Vec<u8>) -> Result<(), SendError> {
        let sent = tokio::time::timeout(TIMEOUT, self.send(content_type, body)).await;
        let sent = sent.unwrap_or_else(|_| Err(format!("no answer within {} s", TIMEOUT.as_secs()).into()));
        let host = &self.url[Position::BeforeHost..Position::AfterPort];
        sent.map_err(|error| SendError { why: format!("{host}: {}", error.why), ..error })
    }

    /// Sends a request with the configured headers, and `default_header` unless they replace it.
    pub async fn ask(
        &self,
        method: Method,
        default_header: (HeaderName, &'static str),
        body: Vec<u8>,
    ) -> Result<Answer, String> {
        let url = &self.url;
        let host = &url[Position::BeforeHost..Position::AfterPort];
        let path = &url[Position::BeforePath..Position::AfterQuery];
        let mut request = match &self.proxy {
            // Plain HTTP is handed to the proxy itself. HTTPS goes through a tunnel, which `connect` opens.
            Some(proxy) if url.scheme() == "http" => {
                let request = Request::builder().uri(format!("http://{host}{path}"));
                with_login(request, PROXY_AUTHORIZATION, proxy)
            }
            _ => Request::builder().uri(path),
        };

        let (name, value) = default_header;
        request = request.method(method).header(HOST, host).header(name, value);
        request = request.header(USER_AGENT, concat!("groundswell/", env!("CARGO_PKG_VERSION")));
        request = with_login(request, AUTHORIZATION, url);
        let mut request = request.body(body.into()).map_err(|error| error.to_string())?;
        for (name, value) in &self.headers {
            request.headers_mut().insert(name, value.clone());
        }
        exchange(self.connect().await?, request).await
    }

    /// Masks this target's path and header values in what a server said. Some servers repeat the request in their
    /// error.
    pub fn without_secrets(&self, said: &str) -> String {
        let values = self.headers.iter().filter_map(|(_, value)| value.to_str().ok());
        let paths = [&self.url[Position::BeforePath..Position::AfterQuery], self.url.path()];
        let secrets = values
            .flat_map(str::split_whitespace)
            .chain(paths)
            .filter(|secret| secret.len() >= SECRET_BYTES_MIN);
        secrets.fold(said.to_owned(), |said, secret| said.replace(secret, "***"))
    }

    async fn send(&self, content_type: &'static str, body: Vec<u8>) -> Result<(), SendError> {
        let mut answer = self.ask(Method::POST, (CONTENT_TYPE, content_type), body).await?;
        let status = answer.status();
        if status.is_success() {
            return Ok(());
        }

        let retry_after = answer.header(&RETRY_AFTER).and_then(|value| retry_after(&value));
        let body_start = answer.next().await.ok().flatten().unwrap_or_default();
        let detail = if status.is_redirection() {
            "; redirects are not followed, so give the final URL".to_owned()
        } else {
            self.quote(&body_start)
        };
        Err(SendError {
            why: format!("it answered {status}{detail}"),
            is_rejection: matches!(
                status,
                StatusCode::BAD_REQUEST | StatusCode::PAYLOAD_TOO_LARGE | StatusCode::UNPROCESSABLE_ENTITY
            ),
            retry_after,
        })
    }

    /// Returns a colon and the start of `body` on one line, or nothing if the body is empty or markup.
    fn quote(&self, body: &[u8]) -> String {
        let masked = self.without_secrets(&String::from_utf8_lossy(body));
        let letters = masked.split_whitespace().flat_map(|word| word.chars().chain([' ']));
        let line: String = letters.take(QUOTED_MAX).collect();
        let line = line.trim();
        if line.is_empty() || line.starts_with('<') {
            return String::new();
        }
        format!(": {}", line.replace(char::is_control, "?"))
    }

    /// Connects to the server or the proxy. For HTTPS, it then tunnels through the proxy and starts TLS.
    async fn connect(&self) -> Result<Box<dyn Stream>, String> {
        let first_hop = self.proxy.as_ref().unwrap_or(&self.url);
        let to = if self.proxy.is_some() { " to the proxy" } else { "" };
        let connected =
            tcp::connect(host_of(first_hop), first_hop.port_or_known_default().unwrap_or_default()).await;
        let mut stream: Box<dyn Stream> =
            Box::new(connected.map_err(|error| format!("no connection{to}: {error}"))?);
        if self.url.scheme() == "http" {
            return Ok(stream);
        }

        if let Some(proxy) = &self.proxy {
            let port = self.url.port_or_known_default().unwrap_or_default();
            let destination = format!("{}:{port}", self.url.host_str().unwrap_or_default());
            stream = tunnel(stream, proxy, &destination).await.map_err(|error| error.why)?;
        }

        let name = ServerName::try_from(host_of(&self.url).to_owned()).map_err(|error| error.to_string())?;
        let authorities = self.authorities.clone();
        let connector = tokio::task::spawn_blocking(|| tls::connector(authorities)).await;
        let connector = connector.map_err(|error| error.to_string())??;
        let secured = connector.connect(name, stream.compat()).await;
        let secured = secured.map_err(|error| tls::describe_failure(&error.to_string()))?;
        Ok(Box::new(secured.compat()))
    }
}

/// Parses a `Retry-After` header, which holds seconds or a date.
fn retry_after(text: &str) -> Option<Duration> {
    if let Ok(seconds) = text.trim().parse() {
        return Some(Duration::from_secs(seconds));
    }
    let date = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(text).ok()?;
    date.duration_since(jiff::Timestamp::now()).try_into().ok()
}

/// Why a proxy opened no tunnel.
pub(crate) struct TunnelError {
    /// The proxy's status, if it gave one.
    pub status: Option<StatusCode>,
    pub why: String,
}

impl From<String> for TunnelError {
    fn from(why: String) -> Self {
        Self { status: None, why }
    }
}

/// Asks the proxy at the other end of `stream` for a tunnel to `destination`, which is `HOST:PORT`.
pub(crate) async fn tunnel(
    stream: Box<dyn Stream>,
    proxy: &Url,
    destination: &str,
) -> Result<Box<dyn Stream>, TunnelError> {
    let request = Request::connect(destination).header(HOST, destination);
    let request = with_login(request, PROXY_AUTHORIZATION, proxy);
    let request = request.body(Body::empty()).map_err(|error| error.to_string())?;

    let answer = exchange(stream, request).await?;
    let status = answer.status();
    if !status.is_success() {
        return Err(TunnelError { status: Some(status), why: format!("the proxy answered {status}") });
    }
    let tunnel = hyper::upgrade::on(answer.into_response()).await.map_err(|error| error.to_string())?;
    Ok(Box::new(TokioIo::new(tunnel)))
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
