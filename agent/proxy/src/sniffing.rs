//! Tells a connection of HTTP from any other, by who speaks first and how.

use std::io;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::upstream::Upstream;

/// A client that is silent for longer may wait for the server's greeting, as with SMTP.
const CLIENT_FIRST_TIMEOUT: Duration = Duration::from_millis(100);
const METHODS: [&str; 10] =
    ["GET", "HEAD", "POST", "PUT", "DELETE", "PATCH", "OPTIONS", "PROPFIND", "QUERY", "PRI"];
const PEEK_BYTES: usize = 2_048;

/// Returns a connection to the program if the client's is to pass unread. No byte of either is taken.
pub(crate) async fn connect_unless_http(
    client: &TcpStream,
    upstream: &Upstream,
) -> io::Result<Option<TcpStream>> {
    let mut first = vec![0; PEEK_BYTES];
    if let Ok(count) = timeout(CLIENT_FIRST_TIMEOUT, client.peek(&mut first)).await {
        return if is_http(&first[..count?]) { Ok(None) } else { upstream.connect().await.map(Some) };
    }
    let server = upstream.connect().await?;
    let mut greeting = [0];
    let speaks_http = tokio::select! {
        count = client.peek(&mut first) => is_http(&first[..count?]),
        _ = server.peek(&mut greeting) => false,
    };
    Ok((!speaks_http).then_some(server))
}

/// Returns whether a client's first bytes begin an HTTP request. Redis has a `GET` too, and RTSP an `OPTIONS`, so a
/// whole first line must name the protocol.
fn is_http(first: &[u8]) -> bool {
    let text = String::from_utf8_lossy(first);
    let line = text.split_once('\n').map(|(line, _)| line);
    text.split_once(' ')
        .is_some_and(|(method, rest)| METHODS.contains(&method) && rest.starts_with(['/', '*']))
        && line.is_none_or(|line| line.contains(" HTTP/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_surely_http_counts() {
        for http in ["GET / HTTP/1.1\r\n", "PRI * HTTP/2.0\r\n\r\nSM", "POST /a-path-that-goes-o"] {
            assert!(is_http(http.as_bytes()), "{http}");
        }
        for other in ["", "GET key\r\n", "GET /key\r\n", "OPTIONS * RTSP/1.0\r\n", "SSH-2.0", "\x16\x03\x01"]
        {
            assert!(!is_http(other.as_bytes()), "{other}");
        }
    }
}
