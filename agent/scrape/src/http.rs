//! One GET request over a connection of its own.

use groundswell_http::post::Connection;
use http_body_util::{BodyExt, Empty};
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONNECTION, HOST, HeaderName, USER_AGENT};
use hyper::{HeaderMap, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::task::AbortOnDropHandle;
use url::{Position, Url};

/// Longest response head in bytes, and the most that is read at once.
const BUFFER_MAX: usize = 64 << 10;

/// Dropping it closes the connection. Errors are for use within a sentence.
pub(super) struct Answer {
    pub(super) status: StatusCode,
    headers: HeaderMap,
    body: Incoming,
    _connection: Connection,
}

pub(super) async fn get(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    url: &Url,
    headers: &[(HeaderName, &str)],
) -> Result<Answer, String> {
    let mut builder = hyper::client::conn::http1::Builder::new();
    let handshake = builder.max_buf_size(BUFFER_MAX).handshake(TokioIo::new(stream));
    let (mut sender, connection) = handshake.await.map_err(|error| describe(&error))?;
    let connection = AbortOnDropHandle::new(tokio::spawn(connection));
    let request = Request::get(&url[Position::BeforePath..Position::AfterQuery])
        .header(HOST, &url[Position::BeforeHost..Position::AfterPort])
        .header(USER_AGENT, "groundswell-metrics")
        .header(CONNECTION, "close");
    let request = headers.iter().fold(request, |request, (name, value)| request.header(name, *value));
    let request = request.body(Empty::<Bytes>::new()).map_err(|error| error.to_string())?;
    Ok(Answer::new(sender.send_request(request).await.map_err(|error| describe(&error))?, connection))
}

impl Answer {
    pub(super) fn new(response: Response<Incoming>, connection: Connection) -> Self {
        let (head, body) = response.into_parts();
        Self { status: head.status, headers: head.headers, body, _connection: connection }
    }

    /// Empty if there is none.
    pub(super) fn header(&self, name: &HeaderName) -> String {
        let value = self.headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()));
        value.unwrap_or_default().into_owned()
    }

    /// Reads until it has `bytes` or more. Fewer are the end of the body.
    pub(super) async fn read(&mut self, bytes: usize) -> Result<Vec<u8>, String> {
        let mut read = Vec::new();
        while read.len() < bytes {
            let Some(frame) = self.body.frame().await else { break };
            if let Some(data) = frame.map_err(|error| describe(&error))?.data_ref() {
                read.extend_from_slice(data);
            }
        }
        Ok(read)
    }
}

fn describe(error: &hyper::Error) -> String {
    std::error::Error::source(error).map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}"))
}
