//! The control API client. It uses one connection per request, with size limits and timeouts.
//!
//! This file sends requests, and has those about the agent and its rollouts. `socket` connects, `lines` reads streamed
//! answers, and `error` says what went wrong. Each other module adds the requests of one topic to [`Client`].

mod access;
mod blobs;
mod calls;
mod components;
mod devices;
mod error;
mod history;
mod jury;
mod lines;
mod maintenance;
mod socket;
mod stored;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use groundswell_http::client::{self, Answer};
use groundswell_http::{Body, Stream};
use groundswell_protocol::facts::{RolloutId, SignedFact};
use groundswell_protocol::wire::codec;
use groundswell_release::bundle::{BUNDLE_MAX, decode_facts};
use hyper::body::Bytes;
use hyper::header::{ACCEPT, CONTENT_TYPE, HOST, HeaderValue};
use hyper::{Method, Request, StatusCode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::DuplexStream;
use tokio::net::UnixStream;
use tokio::sync::mpsc;
use tokio::time::timeout;

use self::error::error_from_response;
use self::lines::Lines;
use crate::jury::JurorViews;
use crate::messages::{
    ANSWER_MAX, AgentStatus, ERROR_MAX, RELEASE_MAX, ReloadOutcome, Submission, SubmitOutcome,
};
use crate::rollouts::{RolloutRecord, RolloutsAnswer};

pub use components::LogReader;
pub use error::{ClientError, ClientErrorKind};
pub use lines::EventReader;
pub use socket::switch_mark;

/// How long the headers of a response may take.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the body of a response may take.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long one blob may take in all: sending, verifying and flushing it.
const IMPORT_TIMEOUT: Duration = Duration::from_secs(1_800);
/// Bytes of a blob that are read at once.
const UPLOAD_CHUNK: usize = 256 * 1024;
/// The most bytes that a connection buffers.
const BUFFER_MAX: usize = 400 << 10;

/// A client of the agent behind one socket.
#[derive(Clone, Debug)]
pub struct Client {
    endpoint: Endpoint,
    juror_views: Arc<JurorViews>,
}

#[derive(Clone, Debug)]
enum Endpoint {
    Socket(PathBuf),
    /// Carries each stream that it is given to an agent elsewhere.
    Tunnel(mpsc::Sender<DuplexStream>),
}

impl Client {
    /// Makes a client of the agent that listens on `socket`. Nothing is connected yet.
    pub fn new(socket: impl Into<PathBuf>) -> Self {
        Self { endpoint: Endpoint::Socket(socket.into()), juror_views: Arc::default() }
    }

    /// Makes a client that hands the far end of each connection to `tunnel`.
    pub fn through(tunnel: mpsc::Sender<DuplexStream>) -> Self {
        Self { endpoint: Endpoint::Tunnel(tunnel), juror_views: Arc::default() }
    }

    pub async fn status(&self) -> Result<AgentStatus, ClientError> {
        self.status_at("/v1/status").await
    }

    /// Returns the status with what the other members report.
    pub async fn fleet_status(&self) -> Result<AgentStatus, ClientError> {
        self.status_at("/v1/status?fleet").await
    }

    async fn status_at(&self, path: &str) -> Result<AgentStatus, ClientError> {
        let json = self.bytes(request(Method::GET, path, Body::empty()), ANSWER_MAX).await?;
        AgentStatus::from_json(&json).map_err(|error| invalid_json(&error))
    }

    /// Returns the history of rollouts, newest first.
    pub async fn rollouts(&self) -> Result<Vec<RolloutRecord>, ClientError> {
        let answer: RolloutsAnswer = self.get("/v1/rollouts").await?;
        Ok(answer.rollouts)
    }

    /// Streams buffered events numbered above `after` (0 for all), then live ones until the agent stops.
    pub async fn events(&self, after: u64) -> Result<EventReader, ClientError> {
        let path = format!("/v1/events?after={after}");
        self.lines(&path).await.map(EventReader)
    }

    /// Submits a signed fact. Fails with `Refused` and the violated rule if the node rejects it.
    pub async fn submit(&self, fact: &SignedFact) -> Result<SubmitOutcome, ClientError> {
        let body = Body::from(codec::encode(fact));
        let answer: Submission = self.json(request(Method::POST, "/v1/facts", body)).await?;
        Ok(answer.verdict)
    }

    /// Returns the policy chain and the newest census as the agent knows them. They are not verified.
    pub async fn trust(&self) -> Result<Vec<SignedFact>, ClientError> {
        let bytes =
            self.bytes(request(Method::GET, "/v1/trust?inventory", Body::empty()), BUNDLE_MAX).await?;
        decode_facts(&bytes).map_err(|why| ClientError::invalid_response(format!("the fleet bundle: {why}")))
    }

    /// Returns a rollout's signed manifest and pinned census. They are not verified.
    ///
    /// # Errors
    /// `NotFound` if the agent does not keep the rollout; see [`ClientErrorKind`].
    pub async fn release(&self, rollout: RolloutId) -> Result<Vec<SignedFact>, ClientError> {
        let asked = request(Method::GET, &format!("/v1/rollouts/{rollout}"), Body::empty());
        let bytes = self.bytes(asked, RELEASE_MAX).await?;
        codec::decode(&bytes)
            .map_err(|why| ClientError::invalid_response(format!("the signed release: {why}")))
    }

    /// Makes the agent reload its configuration. If that is invalid, fails with `BadInput` and changes nothing.
    pub async fn reload(&self) -> Result<ReloadOutcome, ClientError> {
        self.json(request(Method::POST, "/v1/reload", Body::empty())).await
    }

    /// Returns the agent's metrics as OpenMetrics text.
    pub async fn metrics(&self) -> Result<String, ClientError> {
        let mut request = request(Method::GET, "/metrics", Body::empty());
        request.headers_mut().insert(ACCEPT, HeaderValue::from_static("application/openmetrics-text"));
        let bytes = self.bytes(request, ANSWER_MAX).await?;
        String::from_utf8(bytes.into()).map_err(|error| ClientError::invalid_response(error.to_string()))
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        self.json(request(Method::GET, path, Body::empty())).await
    }

    async fn json<T: DeserializeOwned>(&self, request: Request<Body>) -> Result<T, ClientError> {
        decode(&self.bytes(request, ANSWER_MAX).await?)
    }

    async fn bytes(&self, request: Request<Body>, max: usize) -> Result<Bytes, ClientError> {
        read_body(self.send(request, ANSWER_TIMEOUT).await?, max).await
    }

    async fn lines(&self, path: &str) -> Result<Lines, ClientError> {
        let answer = self.send(request(Method::GET, path, Body::empty()), ANSWER_TIMEOUT).await?;
        Ok(Lines::new(answer))
    }

    /// Sends a request and turns a non-success status into an error. Boxed, so that no caller compiles it again.
    fn send(
        &self,
        request: Request<Body>,
        time_limit: Duration,
    ) -> BoxFuture<'_, Result<Answer, ClientError>> {
        Box::pin(async move {
            let connection = self.connect().await?;
            let answer = timeout(time_limit, client::send(connection, request, BUFFER_MAX))
                .await
                .map_err(|_| ClientError::timed_out(time_limit))?
                .map_err(|error| ClientError::interrupted(&error))?;

            let status = answer.status();
            if status.is_success() || status == StatusCode::SWITCHING_PROTOCOLS {
                return Ok(answer);
            }
            let body = read_body(answer, ERROR_MAX).await?;
            Err(error_from_response(status, &body))
        })
    }

    /// Opens a connection for one request.
    pub async fn connect(&self) -> Result<Box<dyn Stream>, ClientError> {
        match &self.endpoint {
            Endpoint::Socket(socket) => Ok(Box::new(Self::open(socket).await?)),
            Endpoint::Tunnel(tunnel) => {
                let (near, far) = tokio::io::duplex(UPLOAD_CHUNK);
                tunnel.send(far).await.map_err(|_| {
                    ClientError::new(
                        ClientErrorKind::AgentFailure,
                        "the agent cannot be reached",
                        "the connection to its machine was closed",
                        "check that ssh to it works, and try again",
                    )
                })?;
                Ok(Box::new(near))
            }
        }
    }

    /// Connects to a socket. While the agent is being updated, it waits for the next one.
    pub async fn open(socket: &Path) -> Result<UnixStream, ClientError> {
        socket::connect(socket).await
    }
}

fn json_request(method: Method, path: &str, question: &impl Serialize) -> Result<Request<Body>, ClientError> {
    let body =
        serde_json::to_vec(question).map_err(|error| ClientError::invalid_response(error.to_string()))?;
    let mut request = request(method, path, Body::from(body));
    let json = HeaderValue::from_static("application/json");
    request.headers_mut().insert(CONTENT_TYPE, json);
    Ok(request)
}

fn request(method: Method, path: &str, body: Body) -> Request<Body> {
    Request::builder()
        .method(method)
        .uri(path)
        .header(HOST, "agent")
        .body(body)
        .expect("BUG: paths are made here of plain characters")
}

async fn read_body(mut answer: Answer, max: usize) -> Result<Bytes, ClientError> {
    match timeout(BODY_TIMEOUT, answer.read(max)).await.map_err(|_| ClientError::timed_out(BODY_TIMEOUT))? {
        Ok(body) if body.len() <= max => Ok(body.into()),
        Ok(_) => Err(ClientError::invalid_response(format!("it is longer than {max} bytes"))),
        Err(error) => Err(ClientError::interrupted(&error)),
    }
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, ClientError> {
    serde_json::from_slice(bytes).map_err(|error| invalid_json(&error))
}

fn invalid_json(error: &serde_json::Error) -> ClientError {
    ClientError::invalid_response(error.to_string())
}
