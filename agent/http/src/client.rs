//! One request over a connection of its own. None is used again, since a server may close an idle one just then.
//!
//! Dropping a request or its answer closes the connection. So a `timeout` is the limit on time, and callers put one
//! around all that belongs together: connecting, redirects and reading.

use std::error::Error;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use http_body_util::BodyExt;
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1;
use hyper::header::HeaderName;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::JoinHandle;
use tokio_util::task::AbortOnDropHandle;

use crate::{Body, Stream};

/// How many headers an answer may have. hyper takes only 100 by itself.
const HEADERS_MAX: usize = 512;

/// Sends a request over `stream`. Returns when the answer's head is there. `buffer_max` bounds that head, and what is
/// read or written at once.
pub fn send(
    stream: Box<dyn Stream>,
    request: Request<Body>,
    buffer_max: usize,
) -> BoxFuture<'static, io::Result<Answer>> {
    Box::pin(async move {
        let (mut sender, connection) = open_http1(stream, buffer_max).await?;
        let connection = AbortOnDropHandle::new(connection);
        Ok(Answer { response: sender.send_request(request).await.map_err(with_cause)?, connection })
    })
}

/// Starts HTTP/1 on `stream`. Returns the sender of requests, and the task that drives the connection.
pub(crate) async fn open_http1(
    stream: Box<dyn Stream>,
    buffer_max: usize,
) -> io::Result<(http1::SendRequest<Body>, JoinHandle<hyper::Result<()>>)> {
    let mut builder = http1::Builder::new();
    // Some small servers know a header only in its usual spelling.
    builder.title_case_headers(true).max_buf_size(buffer_max).max_headers(HEADERS_MAX);
    let stream = RequestFirst { stream, has_written: false };
    let (sender, connection) = builder.handshake(TokioIo::new(stream)).await.map_err(with_cause)?;
    Ok((sender, tokio::spawn(connection.with_upgrades())))
}

/// Reads nothing before the request has begun. hyper refuses an answer that is there first, as that of `nc` may be.
struct RequestFirst {
    stream: Box<dyn Stream>,
    has_written: bool,
}

impl AsyncRead for RequestFirst {
    fn poll_read(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.has_written { Pin::new(&mut self.stream).poll_read(task, into) } else { Poll::Pending }
    }
}

impl AsyncWrite for RequestFirst {
    fn poll_write(mut self: Pin<&mut Self>, task: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if !self.has_written {
            self.has_written = true;
            // One task reads and writes, so this resumes the read that was held back.
            task.waker().wake_by_ref();
        }
        Pin::new(&mut self.stream).poll_write(task, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(task)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(task)
    }
}

/// A response whose body is yet to be read.
pub struct Answer {
    response: Response<Incoming>,
    connection: AbortOnDropHandle<hyper::Result<()>>,
}

impl Answer {
    pub fn status(&self) -> StatusCode {
        self.response.status()
    }

    pub fn header(&self, name: &HeaderName) -> Option<String> {
        let value = self.response.headers().get(name)?;
        Some(String::from_utf8_lossy(value.as_bytes()).into_owned())
    }

    /// The next bytes of the body, or `None` at its end. Cancel-safe.
    pub async fn next(&mut self) -> io::Result<Option<Bytes>> {
        let frame = self.response.body_mut().frame().await.transpose().map_err(with_cause)?;
        // Only trailers are no data, and they come last.
        Ok(frame.and_then(|frame| frame.into_data().ok()))
    }

    /// Reads until it has more than `bytes`, by at most one buffer, or the body ends.
    pub async fn read(&mut self, bytes: usize) -> io::Result<Vec<u8>> {
        let mut read = Vec::new();
        while read.len() <= bytes
            && let Some(data) = self.next().await?
        {
            read.extend_from_slice(&data);
        }
        Ok(read)
    }

    /// Returns hyper's response. The connection may then outlast it, for an upgrade or the rest of the request.
    pub fn into_response(self) -> Response<Incoming> {
        self.connection.detach();
        self.response
    }
}

/// Converts an error and adds its cause, since hyper's own words name only the step that failed.
#[expect(clippy::needless_pass_by_value, reason = "it is passed to `map_err`")]
pub(crate) fn with_cause(error: hyper::Error) -> io::Error {
    io::Error::other(error.source().map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}")))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
    use tokio::time::timeout;

    use super::*;

    const BUFFER_MAX: usize = 8 << 10;
    const PATIENCE: Duration = Duration::from_secs(60);
    /// More than the pipe and hyper's buffer take.
    const UPLOAD: usize = 1 << 20;

    /// Uploads to a server that says `said` after the first byte. Also returns the server's end.
    async fn ask(said: &str) -> (io::Result<Answer>, DuplexStream) {
        let (near, mut far) = tokio::io::duplex(8 * BUFFER_MAX);
        let request = Request::post("/").body(vec![b'x'; UPLOAD].into()).unwrap();
        let say = async {
            far.read_u8().await.unwrap();
            far.write_all(said.as_bytes()).await.unwrap();
        };
        let (answer, ()) = tokio::join!(timeout(PATIENCE, send(Box::new(near), request, BUFFER_MAX)), say);
        (answer.unwrap_or_else(|late| Err(late.into())), far)
    }

    async fn bytes_until_closed(mut far: DuplexStream) -> usize {
        timeout(PATIENCE, far.read_to_end(&mut Vec::new())).await.expect("it is closed").unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn heads_and_bodies_are_bounded() {
        let filler = "x".repeat(4 * BUFFER_MAX);
        let (answer, _far) = ask(&format!("HTTP/1.1 200 OK\r\nFiller: {filler}")).await;
        assert!(answer.is_err_and(|error| error.to_string().contains("too large")));
        let (answer, _far) = ask(&format!("HTTP/1.0 200 OK\n\n{filler}")).await;
        assert!((11..=10 + 2 * BUFFER_MAX).contains(&answer.unwrap().read(10).await.unwrap().len()));
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_may_precede_the_request_and_have_many_headers() {
        let (near, mut far) = tokio::io::duplex(BUFFER_MAX);
        far.write_all(format!("HTTP/1.1 204 Early\r\n{}\r\n", "A: b\r\n".repeat(120)).as_bytes())
            .await
            .unwrap();
        let answer = timeout(PATIENCE, send(Box::new(near), Request::new(Body::empty()), BUFFER_MAX)).await;
        assert_eq!(answer.unwrap().unwrap().status(), 204);
    }

    #[tokio::test(start_paused = true)]
    async fn a_body_that_is_cut_off_is_an_error() {
        let (answer, mut far) = ask("HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhal").await;
        far.shutdown().await.unwrap();
        assert!(answer.unwrap().read(5).await.unwrap_err().to_string().contains("end of file"));
    }

    #[tokio::test(start_paused = true)]
    async fn dropping_a_request_or_its_answer_closes_the_connection() {
        for said in ["", "HTTP/1.1 200 OK\r\n\r\nendless", "HTTP/1.1 204 Early\r\n\r\n"] {
            let (answer, far) = ask(said).await;
            drop(answer);
            assert!(bytes_until_closed(far).await < UPLOAD, "{said}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_early_answer_that_is_passed_on_lets_the_request_finish() {
        let (answer, mut far) = ask("HTTP/1.1 204 Early\r\n\r\n").await;
        drop(answer.unwrap().into_response());
        let mut rest = vec![0; UPLOAD];
        timeout(PATIENCE, far.read_exact(&mut rest)).await.expect("it goes on").expect("all of it");
    }
}
