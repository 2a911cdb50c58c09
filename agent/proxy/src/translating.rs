//! Lets a client of HTTP/2 reach a program that speaks only HTTP/1.

use std::io;
use std::time::Duration;

use groundswell_http::Body;
use hyper::body::Body as _;
use hyper::header::{CONTENT_LENGTH, COOKIE, HOST, HeaderValue, TE, TRANSFER_ENCODING};
use hyper::{Request, Uri, Version};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The preface, and an empty SETTINGS frame.
const GREETING: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
const SETTINGS_FRAME_TYPE: u8 = 4;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Greets a server in HTTP/2, and returns whether it answers in kind. A server of HTTP/2 begins with SETTINGS. Any
/// other answers with an error, or hangs up.
pub(crate) async fn speaks_http2(mut stream: TcpStream) -> io::Result<bool> {
    stream.write_all(GREETING).await?;
    let mut head = [0; 4];
    let read = tokio::time::timeout(ANSWER_TIMEOUT, stream.read_exact(&mut head)).await?;
    Ok(read.is_ok() && head[0] == 0 && head[3] == SETTINGS_FRAME_TYPE)
}

/// Rewrites an HTTP/2 request as HTTP/1.1.
pub(crate) fn to_http1(request: &mut Request<Body>) {
    *request.version_mut() = Version::HTTP_11;
    let whole = std::mem::take(request.uri_mut());
    *request.uri_mut() = whole.path_and_query().cloned().map(Uri::from).unwrap_or_default();
    let has_known_length = request.body().size_hint().exact().is_some();
    let headers = request.headers_mut();
    if let Some(host) = whole.authority().and_then(|host| HeaderValue::from_str(host.as_str()).ok()) {
        headers.insert(HOST, host);
    }
    headers.remove(TE);
    // Without either header, hyper would drop the body of a GET.
    if !has_known_length && !headers.contains_key(CONTENT_LENGTH) {
        headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
    }
    // HTTP/2 may split the one header that HTTP/1 allows.
    let cookies: Vec<_> = headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
    if cookies.len() > 1
        && let Ok(joined) = HeaderValue::from_bytes(&cookies.join(&b"; "[..]))
    {
        headers.insert(COOKIE, joined);
    }
}
