//! The control API's routes and request handlers.

mod components;
mod devices;
mod history;
mod instances;
mod maintenance;
mod settings;
mod stored;

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::{Path, Query, RawQuery, Request, State};
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Json, Response};
use axum::routing::{get, post, put};
use futures::{Stream, StreamExt, stream};
use groundswell_api::batch;
use groundswell_api::calls::message::PART_MAX;
use groundswell_api::messages::{
    BLOB_MAX, DIGESTS_MAX, DigestList, EgressRequest, ErrorAnswer, ErrorView, EventsQuery, FACT_BODY_MAX,
    JSON_BODY_MAX, MissingAnswer, ReloadOutcome, Submission, SubmitOutcome,
};
use groundswell_api::rollouts::RolloutsAnswer;
use groundswell_http::budget::{Budget, Share};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{Fact, RolloutId, SignedFact, Statement};
use groundswell_protocol::node::InputVerdict;
use groundswell_protocol::wire::codec;
use groundswell_release::bundle::encode_facts;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio_util::io::{ReaderStream, StreamReader};
use tokio_util::sync::CancellationToken;

use super::backend::{Backend, ImportError};
use super::exposition;

/// How long the rest of a refused document is read and dropped.
const DOCUMENT_DRAIN: Duration = Duration::from_secs(2);
/// How long the rest of a refused blob is read and dropped.
const BLOB_DRAIN: Duration = Duration::from_secs(30);
/// How long a sender may pause inside a body.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// For all bodies that are in memory. Two of the largest fit.
static BODIES: LazyLock<Budget> = LazyLock::new(|| Budget::new(4 * PART_MAX, 64 << 10));

#[derive(Clone)]
struct RouterState {
    backend: Arc<dyn Backend>,
    stop: CancellationToken,
}

/// The whole API, for the Unix socket. Live streams end at `stop`.
pub(super) fn control(backend: Arc<dyn Backend>, stop: CancellationToken) -> Router {
    Router::new()
        .merge(stored::routes())
        .route("/v1/status", get(status))
        .route("/v1/rollouts", get(rollouts))
        .route("/v1/rollouts/{rollout}", get(release))
        .route("/v1/events", get(events))
        .route("/v1/facts", post(submit))
        .route("/v1/trust", get(trust))
        .route("/v1/blobs", post(import_many))
        .route("/v1/blobs/missing", post(missing))
        .route("/v1/blobs/{digest}", put(import))
        .route("/v1/egress", put(egress))
        .route("/v1/reload", post(reload))
        .route("/v1/calls/{node}", post(call))
        .merge(components::routes())
        .merge(settings::routes())
        .merge(devices::routes())
        .merge(history::routes())
        .merge(instances::routes())
        .merge(maintenance::routes())
        .route("/metrics", get(metrics_text))
        .fallback(unknown_path)
        .method_not_allowed_fallback(wrong_method)
        .with_state(RouterState { backend, stop })
}

/// Only what Prometheus needs, for a TCP address.
pub(super) fn metrics(backend: Arc<dyn Backend>) -> Router {
    instances::for_prometheus()
        .route("/metrics", get(metrics_text))
        .fallback(unknown_path)
        .method_not_allowed_fallback(wrong_method)
        .with_state(RouterState { backend, stop: CancellationToken::new() })
}

/// An error response.
struct ApiError {
    status: StatusCode,
    error: ErrorView,
}

impl ApiError {
    fn new(status: StatusCode, what: &str, why: impl Into<String>, todo: &str) -> Self {
        let error = ErrorView { what: what.to_owned(), why: why.into(), todo: todo.to_owned() };
        Self { status, error }
    }

    fn bad_request(what: &str, why: impl Into<String>, todo: &str) -> Self {
        Self::new(StatusCode::BAD_REQUEST, what, why, todo)
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        (self.status, Json(ErrorAnswer { error: self.error })).into_response()
    }
}

async fn status(State(shared): State<RouterState>, uri: axum::http::Uri) -> Response {
    let status =
        if uri.query() == Some("fleet") { shared.backend.fleet_status() } else { shared.backend.status() };
    Json(status.await).into_response()
}

async fn events(
    State(shared): State<RouterState>,
    query: Result<Query<EventsQuery>, axum::extract::rejection::QueryRejection>,
) -> Result<Response, ApiError> {
    let Query(query) = query.map_err(|error| {
        ApiError::bad_request("cannot tell which events are meant", error.body_text(), "use ?after=NUMBER")
    })?;
    let events = shared.backend.events(query.after);
    let lines = stream::unfold(events, |mut events| async move {
        let mut text = Vec::new();
        for line in events.next().await {
            if let Err(error) = serde_json::to_writer(&mut text, &line) {
                return Some((Err(std::io::Error::other(error)), events));
            }
            text.push(b'\n');
        }
        Some((Ok(Bytes::from(text)), events))
    });
    let body = Body::from_stream(lines.take_until(shared.stop.cancelled_owned()));
    Ok(([(CONTENT_TYPE, "application/x-ndjson")], body).into_response())
}

async fn submit(State(shared): State<RouterState>, request: Request) -> Result<Json<Submission>, ApiError> {
    let body = read_body(request, FACT_BODY_MAX, "fact").await?;
    let fact: SignedFact = codec::decode(&body).map_err(|error| {
        let todo = "send the file that `swell release sign` or `swell fleet` wrote, unchanged";
        ApiError::bad_request("the body is not a signed fact", error.to_string(), todo)
    })?;
    devices::check_submission(&shared, &fact)?;
    match shared.backend.submit(fact).await {
        InputVerdict::Accepted => Ok(Json(Submission { verdict: SubmitOutcome::Accepted })),
        InputVerdict::Known => Ok(Json(Submission { verdict: SubmitOutcome::Known })),
        InputVerdict::Refused(why) => Err(ApiError::new(
            StatusCode::CONFLICT,
            "the fleet's rules refuse it",
            why.words(),
            "nothing has changed; `swell status` shows the policy and census that this node uses",
        )),
    }
}

async fn trust(State(shared): State<RouterState>, RawQuery(query): RawQuery) -> Response {
    let mut facts = shared.backend.trust().await;
    // Older tools cannot read an inventory.
    let is_inventory =
        |fact: &mut SignedFact| matches!(Fact::read_body(&fact.body, None), Ok((_, Statement::Inventory(_))));
    facts.pop_if(|last| query.as_deref() != Some("inventory") && is_inventory(last));
    let bundle = encode_facts(&facts);
    ([(CONTENT_TYPE, "application/octet-stream")], bundle).into_response()
}

async fn release(
    State(shared): State<RouterState>,
    Path(rollout): Path<String>,
) -> Result<Response, ApiError> {
    let rollout: Digest = rollout.parse().map_err(|error: groundswell_protocol::digest::NotHex| {
        ApiError::bad_request("the rollout id is invalid", error.to_string(), "use its full id")
    })?;
    let documents = shared.backend.release(RolloutId(rollout)).await;
    if documents.is_empty() {
        let why = format!("the rollout {} is not kept here", rollout.short());
        let todo = "see those that are with `swell rollout list`";
        return Err(ApiError::new(StatusCode::NOT_FOUND, "no such rollout", why, todo));
    }
    Ok(([(CONTENT_TYPE, "application/octet-stream")], codec::encode(&documents)).into_response())
}

async fn missing(
    State(shared): State<RouterState>,
    request: Request,
) -> Result<Json<MissingAnswer>, ApiError> {
    let todo = "send {\"digests\": [...]} with at most 100,000 digests of 64 hexadecimal digits";
    let body = read_body(request, JSON_BODY_MAX, "list of digests").await?;
    let DigestList { digests } = serde_json::from_slice(&body).map_err(|error| {
        ApiError::bad_request("the list of digests cannot be read", error.to_string(), todo)
    })?;
    if digests.len() > DIGESTS_MAX {
        let why = format!("it names {} digests", digests.len());
        return Err(ApiError::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            "the list of digests is too long",
            why,
            todo,
        ));
    }
    Ok(Json(MissingAnswer { missing: shared.backend.missing(digests).await }))
}

async fn egress(State(shared): State<RouterState>, request: Request) -> Result<StatusCode, ApiError> {
    let body = read_body(request, JSON_BODY_MAX, "budget").await?;
    let request: EgressRequest = serde_json::from_slice(&body).map_err(|error| {
        let todo = "send {\"release\": ..., \"permille\": 1050, \"digests\": [...]}";
        ApiError::bad_request("the budget cannot be read", error.to_string(), todo)
    })?;
    if request.digests.len() > DIGESTS_MAX {
        let why = format!("{} digests are named, more than {DIGESTS_MAX}", request.digests.len());
        let todo = "name the rest in further requests";
        return Err(ApiError::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            "the budget lists too many digests",
            why,
            todo,
        ));
    }
    let set = shared.backend.set_egress(request).await;
    set.map(|()| StatusCode::NO_CONTENT).map_err(|why| {
        let todo = "give a multiple from 1x to 1000x, or publish without --egress";
        ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "the budget was not set", why, todo)
    })
}

async fn reload(State(shared): State<RouterState>) -> Result<Json<ReloadOutcome>, ApiError> {
    shared.backend.reload().await.map(Json).map_err(|why| {
        let todo = "correct it, and try again; the agent goes on as before";
        ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "the configuration was not applied", why, todo)
    })
}

async fn call(
    State(shared): State<RouterState>,
    Path(node): Path<String>,
    request: Request,
) -> Result<Body, ApiError> {
    let node = node.parse().map_err(|_| {
        ApiError::bad_request("the node id is invalid", "it is not 64 hexadecimal digits", "use its full id")
    })?;
    let (message, _share) = read_into_share(request, 2 * PART_MAX, "call").await?;
    let answers = shared.backend.forward(node, message).await.map_err(|error| {
        // An agent that is too old for calls must not be taken for a dead one.
        let is_too_old = error.kind() == std::io::ErrorKind::Unsupported;
        ApiError::new(
            if is_too_old { StatusCode::NOT_FOUND } else { StatusCode::BAD_GATEWAY },
            "the node cannot be reached",
            error.to_string(),
            "see `swell status`",
        )
    })?;
    Ok(Body::from_stream(
        ReaderStream::with_capacity(answers, 64 * 1024).take_until(shared.stop.cancelled_owned()),
    ))
}

async fn import(
    State(shared): State<RouterState>,
    Path(digest): Path<String>,
    request: Request,
) -> Result<StatusCode, ApiError> {
    let digest: Digest = digest.parse().map_err(|error: groundswell_protocol::digest::NotHex| {
        ApiError::bad_request("the blob digest is invalid", error.to_string(), "name it by its BLAKE3 digest")
    })?;
    let bytes = blob_length(request.headers())?;
    let mut body = StreamReader::new(with_stall_timeout(request.into_body())).take(bytes);
    let outcome = shared.backend.import(digest, bytes, &mut body).await;
    let Err(error) = outcome else { return Ok(StatusCode::NO_CONTENT) };
    drain(body, BLOB_DRAIN).await;
    Err(import_error(&format!("the blob {} was not stored", digest.short()), &error))
}

async fn import_many(State(shared): State<RouterState>, request: Request) -> Result<StatusCode, ApiError> {
    let body = read_body(request, batch::BODY_MAX, "batch of blobs").await?;
    let blobs = batch::decode(&body).ok_or_else(|| {
        let why = format!("it is cut short, or has more than {} blobs", batch::BLOBS_MAX);
        ApiError::bad_request(
            "the batch of blobs cannot be read",
            why,
            "send it with `swell release publish`",
        )
    })?;
    let stored = shared.backend.import_many(blobs).await;
    stored.map(|()| StatusCode::NO_CONTENT).map_err(|error| import_error("the blobs were not stored", &error))
}

/// Streams a body, failing if the sender stalls for `PAUSE_MAX`.
fn with_stall_timeout(body: Body) -> impl Stream<Item = std::io::Result<Bytes>> + Send + Unpin {
    let pieces = stream::unfold(body.into_data_stream(), |mut pieces| async move {
        let piece = match tokio::time::timeout(PAUSE_MAX, pieces.next()).await {
            Ok(piece) => piece?.map_err(std::io::Error::other),
            Err(_) => Err(std::io::Error::new(std::io::ErrorKind::TimedOut, "the sender stalled")),
        };
        Some((piece, pieces))
    });
    Box::pin(pieces)
}

/// Discards the rest of a rejected upload. The sender writes before it reads, and would otherwise miss the error.
async fn drain(mut rest: impl AsyncRead + Unpin, time_limit: Duration) {
    let _ = tokio::time::timeout(time_limit, tokio::io::copy(&mut rest, &mut tokio::io::sink())).await;
}

/// Reads a body of at most `max` bytes. `name` describes it in errors.
async fn read_body(request: Request, max: usize, name: &str) -> Result<Bytes, ApiError> {
    read_into_share(request, max, name).await.map(|(body, share)| share.holding(body))
}

async fn read_into_share(request: Request, max: usize, name: &str) -> Result<(Vec<u8>, Share), ApiError> {
    let most = max as u64;
    let declared = declared_length(request.headers());
    let mut reader = StreamReader::new(with_stall_timeout(request.into_body()));
    let mut body = Vec::new();
    let mut share = BODIES.share();
    let mut too_large = declared.is_some_and(|bytes| bytes > most);
    if !too_large {
        let bytes = declared.and_then(|bytes| usize::try_from(bytes).ok()).unwrap_or(max);
        if !share.grow(bytes, PAUSE_MAX).await {
            drain(reader, DOCUMENT_DRAIN).await;
            let what = format!("the {name} was not read");
            let why = "other requests fill the memory for them";
            return Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, &what, why, "send it again"));
        }
        body.reserve_exact(bytes + 1);
        (&mut reader).take(most + 1).read_to_end(&mut body).await.map_err(|error| {
            ApiError::bad_request(&format!("the {name} cannot be read"), error.to_string(), "send it again")
        })?;
        too_large = body.len() > max;
    }
    if too_large {
        drain(reader, DOCUMENT_DRAIN).await;
        let status = StatusCode::PAYLOAD_TOO_LARGE;
        let what = format!("the {name} is too large");
        let why = format!("the limit is {most} bytes");
        return Err(ApiError::new(status, &what, why, "check that this is the right file"));
    }
    Ok((body, share))
}

fn declared_length(headers: &HeaderMap) -> Option<u64> {
    headers.get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok())
}

fn blob_length(headers: &HeaderMap) -> Result<u64, ApiError> {
    let Some(bytes) = declared_length(headers) else {
        let status = StatusCode::LENGTH_REQUIRED;
        let why = "there is no Content-Length";
        return Err(ApiError::new(status, "the blob's size is not known", why, "set that header"));
    };
    if bytes > BLOB_MAX {
        let why = format!("it has {bytes} bytes; the limit is {BLOB_MAX}");
        let todo = "build the release again: its blobs are never that large";
        return Err(ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "the blob is too large", why, todo));
    }
    Ok(bytes)
}

fn import_error(what: &str, error: &ImportError) -> ApiError {
    let (status, todo) = match error {
        ImportError::Mismatch => {
            (StatusCode::UNPROCESSABLE_ENTITY, "the file was changed or damaged: build the release again")
        }
        ImportError::Incomplete(_) => (StatusCode::BAD_REQUEST, "send it again"),
        ImportError::NoSpace(_) => (
            StatusCode::INSUFFICIENT_STORAGE,
            "make room on the disk of the agent's `data`, or raise its `store_bytes_max`, then try again",
        ),
        ImportError::Local(_) => {
            (StatusCode::INTERNAL_SERVER_ERROR, "look at the agent's log and its disk, then try again")
        }
    };
    ApiError::new(status, what, error.to_string(), todo)
}

async fn metrics_text(State(shared): State<RouterState>, headers: HeaderMap) -> Response {
    let (kind, text) = exposition::negotiate(shared.backend.metrics(), &headers);
    ([(CONTENT_TYPE, kind)], text).into_response()
}

async fn rollouts(State(shared): State<RouterState>) -> Response {
    Json(RolloutsAnswer { rollouts: shared.backend.rollouts().await }).into_response()
}

async fn unknown_path(request: Request) -> ApiError {
    let why = format!("there is nothing at {}", request.uri().path());
    let todo = "this agent speaks version 1 of the control API, at /v1; use the `swell` of its own version";
    ApiError::new(StatusCode::NOT_FOUND, "no such request", why, todo)
}

async fn wrong_method(request: Request) -> ApiError {
    let why = format!("{} does not support {}", request.uri().path(), request.method());
    ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "no such request", why, "see the control API's table")
}
