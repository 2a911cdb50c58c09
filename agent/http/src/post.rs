//! A request to a configured URL, usually a POST. Errors name the host alone, since a URL's path may be the secret.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use hyper::header::{
    AUTHORIZATION, CONTENT_TYPE, HOST, HeaderName, HeaderValue, PROXY_AUTHORIZATION, RETRY_AFTER, USER_AGENT,
};
use hyper::http::request::Builder;
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use percent_encoding::percent_decode_str;
use url::Position;
pub use url::Url;

use crate::client::{self, Answer};
use crate::secret::{Secret, SecretError};
use crate::{Body, Stream, tcp, tls};

/// How long a whole request may take, and likewise a mail or a command.
pub const TIMEOUT: Duration = Duration::from_secs(15);
/// How many characters of an answer are quoted in an error.
const QUOTED_MAX: usize = 160;
/// A path or a header's word that is shorter than this is not treated as a secret.
const SECRET_BYTES_MIN: usize = 9;
const BUFFER_MAX: usize = 64 << 10;

/// Why a text is no usable URL. It does not repeat the text, which may hold a password.
#[derive(Debug, thiserror::Error)]
pub enum UrlError {
    #[error("the URL must begin with {}", prefixes.join(" or "))]
    Scheme { prefixes: Vec<String> },
    #[error("the URL cannot be read: {0}; in a password, `/`, `?` and `#` must be written %2F, %3F and %23")]
    Unreadable(#[from] url::ParseError),
    #[error("the URL has no host")]
    NoHost,
}

/// Why an [`Endpoint`] cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum EndpointError {
    #[error(transparent)]
    Secret(#[from] SecretError),
    #[error(transparent)]
    Url(#[from] UrlError),
    #[error("the header {name:?} has a letter that HTTP does not allow")]
    Header { name: String },
    #[error("proxy: {0}")]
    Proxy(Box<EndpointError>),
}

/// Why a request got no answer, or a proxy opened no tunnel.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    #[error(transparent)]
    Malformed(#[from] hyper::http::Error),
    #[error("no connection: {0}")]
    NoConnection(#[source] io::Error),
    #[error("no connection to the proxy: {0}")]
    NoProxy(#[source] io::Error),
    #[error("the proxy answered {status}{advice}")]
    TunnelRefused { status: StatusCode, advice: &'static str },
    #[error(transparent)]
    TunnelBroken(hyper::Error),
    #[error(transparent)]
    Tls(#[from] tls::TlsError),
    #[error("no HTTP answer: {0}")]
    NoAnswer(#[source] io::Error),
}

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

/// Parses a URL that has a host and one of `schemes`.
pub fn parse_url(text: &str, schemes: &[&str]) -> Result<Url, UrlError> {
    let scheme = text.split_once("://").map(|(scheme, _)| scheme.to_ascii_lowercase());
    if !scheme.is_some_and(|scheme| schemes.contains(&scheme.as_str())) {
        let prefixes = schemes.iter().map(|scheme| format!("{scheme}://")).collect();
        return Err(UrlError::Scheme { prefixes });
    }
    let url = Url::parse(text)?;
    if url.has_host() { Ok(url) } else { Err(UrlError::NoHost) }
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
    pub fn read(&self) -> Result<Target, EndpointError> {
        let header = |(name, value): (&String, &Secret)| {
            let header = HeaderName::try_from(name).ok().zip(HeaderValue::try_from(value.read()?).ok());
            header.ok_or_else(|| EndpointError::Header { name: name.clone() })
        };
        let proxy = self.proxy.as_ref().map(|proxy| read_url(proxy, &["http"])).transpose();
        Ok(Target {
            url: read_url(&self.url, &["https", "http"])?,
            headers: self.headers.iter().map(header).collect::<Result<_, EndpointError>>()?,
            proxy: proxy.map_err(|error| EndpointError::Proxy(Box::new(error)))?,
            authorities: tls::file_of_environment(),
        })
    }
}

fn read_url(secret: &Secret, schemes: &[&str]) -> Result<Url, EndpointError> {
    Ok(parse_url(&secret.read()?, schemes)?)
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
    ) -> Result<Answer, RequestError> {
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
        let mut request = request.body(body.into())?;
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
        let answer = self.ask(Method::POST, (CONTENT_TYPE, content_type), body).await;
        let mut answer = answer.map_err(|error| error.to_string())?;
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
    async fn connect(&self) -> Result<Box<dyn Stream>, RequestError> {
        let first_hop = self.proxy.as_ref().unwrap_or(&self.url);
        let failed = if self.proxy.is_some() { RequestError::NoProxy } else { RequestError::NoConnection };
        let connected =
            tcp::connect(host_of(first_hop), first_hop.port_or_known_default().unwrap_or_default()).await;
        let mut stream: Box<dyn Stream> = Box::new(connected.map_err(failed)?);
        if self.url.scheme() == "http" {
            return Ok(stream);
        }

        if let Some(proxy) = &self.proxy {
            let port = self.url.port_or_known_default().unwrap_or_default();
            let destination = format!("{}:{port}", self.url.host_str().unwrap_or_default());
            stream = tunnel(stream, proxy, &destination).await?;
        }
        Ok(tls::wrap(stream, host_of(&self.url), self.authorities.clone()).await?)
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

/// Asks the proxy at the other end of `stream` for a tunnel to `destination`, which is `HOST:PORT`.
pub(crate) async fn tunnel(
    stream: Box<dyn Stream>,
    proxy: &Url,
    destination: &str,
) -> Result<Box<dyn Stream>, RequestError> {
    let request = Request::connect(destination).header(HOST, destination);
    let request = with_login(request, PROXY_AUTHORIZATION, proxy);
    let request = request.body(Body::empty())?;

    let answer = exchange(stream, request).await?;
    let status = answer.status();
    if !status.is_success() {
        return Err(RequestError::TunnelRefused { status, advice: "" });
    }
    let tunnel = hyper::upgrade::on(answer.into_response()).await.map_err(RequestError::TunnelBroken)?;
    Ok(Box::new(TokioIo::new(tunnel)))
}

async fn exchange(stream: Box<dyn Stream>, request: Request<Body>) -> Result<Answer, RequestError> {
    client::send(stream, request, BUFFER_MAX).await.map_err(RequestError::NoAnswer)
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
