//! The HTTP and TCP probes. They connect only to this machine and bound what they read.

use super::endpoint::{ProbeEndpoint, Unreachable};
use super::note::{non_blank_lines, shorten};
use groundswell_api::output::WithOutput;
use groundswell_http::Body;
use groundswell_http::client::{self, Answer};
use groundswell_secrets::redact::is_secret_name;
use hyper::Request;
use hyper::header::{CONNECTION, HOST, HeaderName, HeaderValue, LOCATION, USER_AGENT};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpStream;
use url::{Position, Url};

/// Longest response head in bytes; hyper rejects a longer one.
const HEAD_MAX: usize = 16 * 1024;
/// Size and time limits for reading the first line of a failed response's body.
const BODY_MAX: usize = 1_024;
const BODY_TIME: Duration = Duration::from_millis(100);
/// The same for the body of a success, which is thrown away.
const DRAIN_MAX: usize = 64 * 1024;
const DRAIN_TIME: Duration = Duration::from_secs(1);
/// Redirects followed per attempt.
const REDIRECTS_MAX: usize = 10;
/// Bytes of a body line or URL shown in messages.
const LINE_MAX: usize = 120;

/// Connects to the first candidate address that accepts.
pub(super) async fn connect(endpoint: ProbeEndpoint) -> Result<TcpStream, Unreachable> {
    let mut refused = None;
    for address in endpoint.candidates() {
        match TcpStream::connect(address).await {
            Ok(stream) => return Ok(stream),
            Err(error) => refused = refused.or(Some(error)),
        }
    }
    let source = refused.unwrap_or_else(|| io::ErrorKind::AddrNotAvailable.into());
    Err(Unreachable::Refused { endpoint, source })
}

/// A response that does not fail the probe.
enum HttpOutcome {
    /// With a remark unless it is a plain success.
    Passes(Option<String>),
    /// The value of the `Location` header.
    Redirects(String),
}

/// Passes if `GET path` ends in a status from 200 to 399, as in Kubernetes. Same-host redirects are followed; a
/// redirect to another host passes without being followed. A pass may return a remark.
pub(super) async fn get(
    endpoint: ProbeEndpoint,
    path: &str,
    headers: &[(String, String)],
) -> Result<Option<String>, WithOutput> {
    let mut stream = connect(endpoint).await?;
    let mut peer = stream.peer_addr().map_err(|source| Unreachable::Refused { endpoint, source })?;
    // Drop the IPv6 scope, which a URL cannot hold.
    let address = SocketAddr::new(peer.ip(), peer.port()).to_string();
    let host = headers.iter().find(|(name, _)| name.eq_ignore_ascii_case("host")).map(|(_, host)| host);
    let start = format!("http://{}{path}", host.unwrap_or(&address));
    let mut url = Url::parse(&start).map_err(|error| format!("GET {path} cannot be asked: {error}"))?;

    let first_port = peer.port();
    let mut headers = headers.to_vec();
    let mut target = path.to_owned();
    let mut redirects = 0;
    loop {
        let current = if redirects == 0 { endpoint } else { ProbeEndpoint::Address(peer) };
        let answer = send_request(stream, current, &url, &target, &headers).await;
        let redirected = |failure: WithOutput| match redirects {
            0 => failure,
            _ => WithOutput { why: format!("GET {path} was redirected: {}", failure.why), ..failure },
        };
        let location = match answer.map_err(redirected)? {
            HttpOutcome::Passes(remark) => return Ok(remark),
            HttpOutcome::Redirects(location) => location,
        };

        let shown = shorten(&location, LINE_MAX);
        let next = url.join(&location);
        let next = next.map_err(|error| format!("GET {path} was redirected to \"{shown}\": {error}"))?;
        if next.host() != url.host() {
            return Ok(Some(format!("GET {path} redirects to another host, not followed: {shown}")));
        }
        let port = match next.port_or_known_default() {
            Some(port) if next.scheme() == "http" => port,
            _ => {
                let remark = format!("GET {path} redirects to what is not plain HTTP, not followed: {shown}");
                return Ok(Some(remark));
            }
        };
        if redirects == REDIRECTS_MAX {
            return Err(format!("GET {path} was redirected more than {REDIRECTS_MAX} times").into());
        }

        redirects += 1;
        next[Position::BeforePath..Position::AfterQuery].clone_into(&mut target);
        // The port of a name in `Host` is a public one.
        if next.port_or_known_default() != url.port_or_known_default() {
            peer.set_port(port);
        }
        // Another program may listen there.
        if peer.port() != first_port {
            headers.retain(|(name, _)| !is_secret_name(name));
        }
        url = next;
        stream = connect(ProbeEndpoint::Address(peer))
            .await
            .map_err(|why| format!("GET {path} was redirected: {why}"))?;
    }
}

/// Sends one `GET target`, and judges the response. `url` gives the `Host`, and `endpoint` is for messages.
async fn send_request(
    stream: TcpStream,
    endpoint: ProbeEndpoint,
    url: &Url,
    target: &str,
    headers: &[(String, String)],
) -> Result<HttpOutcome, WithOutput> {
    let title = shorten(target, LINE_MAX);
    let mut request = Request::get(target)
        .header(HOST, &url[Position::BeforeHost..Position::AfterPort])
        .header(USER_AGENT, "groundswell-probe")
        .header(CONNECTION, "close")
        .body(Body::empty())
        .map_err(|error| format!("GET {title} cannot be asked: {error}"))?;
    for (name, value) in headers {
        let header = HeaderName::try_from(name).ok().zip(HeaderValue::try_from(value).ok());
        let (name, value) =
            header.ok_or_else(|| format!("GET {title} cannot be asked with the header {name}"))?;
        request.headers_mut().insert(name, value);
    }

    let answer = client::send(Box::new(stream), request, HEAD_MAX).await;
    let mut answer = answer.map_err(|error| format!("GET {title} on {endpoint} broke off: {error}"))?;
    let status = answer.status().as_u16();
    match (status, answer.header(&LOCATION)) {
        (200..300, _) => {
            // The status has decided. Reading on spares the server a broken pipe.
            tokio::spawn(tokio::time::timeout(DRAIN_TIME, async move { answer.read(DRAIN_MAX).await }));
            return Ok(HttpOutcome::Passes(None));
        }
        (301 | 302 | 303 | 307 | 308, Some(location)) => return Ok(HttpOutcome::Redirects(location)),
        (300..400, _) => return Ok(HttpOutcome::Passes(Some(format!("GET {title} answered {status}")))),
        _ => {}
    }

    let line = tokio::time::timeout(BODY_TIME, first_line(answer)).await.ok().flatten();
    let last_line = line.map(|line| shorten(&line, LINE_MAX));
    Err(WithOutput { why: format!("GET {title} answered {status}"), output: last_line })
}

async fn first_line(mut answer: Answer) -> Option<String> {
    let mut start = Vec::new();
    while start.len() < BODY_MAX
        && let Ok(Some(data)) = answer.next().await
    {
        start.extend_from_slice(&data[..data.len().min(BODY_MAX - start.len())]);
    }
    non_blank_lines(&start, start.len() == BODY_MAX).into_iter().next()
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    /// Answers one request, and returns it.
    async fn answer_with(listener: &TcpListener, status: &str) -> String {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut request = String::new();
        while !request.ends_with("\r\n\r\n") {
            request.push(char::from(stream.read_u8().await.unwrap()));
        }
        let answer = format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\n\r\n");
        stream.write_all(answer.as_bytes()).await.unwrap();
        request
    }

    #[tokio::test]
    async fn credentials_follow_a_redirect_only_on_their_own_port() {
        let own = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let other = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let headers = [("Authorization", "sesame"), ("X-Api-Key", "sesame"), ("Accept", "text/plain")];
        let headers = headers.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let serving = async {
            answer_with(&own, "302 Found\r\nLocation: /next").await;
            let away = format!("302 Found\r\nLocation: http://{}/", other.local_addr().unwrap());
            assert!(answer_with(&own, &away).await.contains("sesame"));
            let request = answer_with(&other, "200 OK").await;
            assert!(request.contains("text/plain") && !request.contains("sesame"), "{request}");
        };
        let endpoint = ProbeEndpoint::Address(own.local_addr().unwrap());
        assert_eq!(tokio::join!(get(endpoint, "/", &headers), serving).0, Ok(None));
    }
}
