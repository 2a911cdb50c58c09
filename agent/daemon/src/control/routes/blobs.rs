//! The handlers by which a publisher uploads a release's content: it asks which blobs are missing, and sends those.

use std::time::Duration;

use axum::Json;
use axum::body::Bytes;
use axum::extract::{Path, Request, State};
use axum::http::{HeaderMap, StatusCode};
use groundswell_api::batch;
use groundswell_api::messages::{
    BLOB_MAX, DIGESTS_MAX, DigestList, EgressRequest, JSON_BODY_MAX, MissingAnswer,
};
use groundswell_protocol::digest::{Digest, NotHex};
use groundswell_release::compression::decompress;
use groundswell_storage::blocking;
use tokio::io::AsyncReadExt;
use tokio::sync::Semaphore;
use tokio_util::io::StreamReader;

use super::body::{declared_length, drain, read_body, with_stall_timeout};
use super::{ApiError, RouterState};
use crate::control::ImportError;

/// How long the rest of a refused blob is read and dropped.
const BLOB_DRAIN: Duration = Duration::from_secs(30);

/// Limits the memory of decompressed batches, which the budget for bodies does not see.
static DECOMPRESSED: Semaphore = Semaphore::const_new(2);

/// Answers which of the named blobs the store lacks.
pub(super) async fn missing(
    State(shared): State<RouterState>,
    request: Request,
) -> Result<Json<MissingAnswer>, ApiError> {
    let todo = "send {\"digests\": [...]} with at most 100,000 digests of 64 hexadecimal digits";
    let body = read_body(request, JSON_BODY_MAX, "list of digests").await?;
    let DigestList { digests } = serde_json::from_slice(&body)
        .map_err(|error| ApiError::bad_request("the list of digests cannot be read", error, todo))?;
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

/// Stores one blob, which is streamed rather than held in memory.
pub(super) async fn import(
    State(shared): State<RouterState>,
    Path(digest): Path<String>,
    request: Request,
) -> Result<StatusCode, ApiError> {
    let digest: Digest = digest.parse().map_err(|error: NotHex| {
        ApiError::bad_request("the blob digest is invalid", error, "name it by its BLAKE3 digest")
    })?;
    let bytes = blob_length(request.headers())?;
    let mut body = StreamReader::new(with_stall_timeout(request.into_body())).take(bytes);

    if let Err(error) = shared.backend.import(digest, bytes, &mut body).await {
        drain(body, BLOB_DRAIN).await;
        return Err(import_error(&format!("the blob {} was not stored", digest.short()), &error));
    }
    Ok(StatusCode::NO_CONTENT)
}

/// Stores a batch of small blobs.
pub(super) async fn import_many(
    State(shared): State<RouterState>,
    request: Request,
) -> Result<StatusCode, ApiError> {
    let body = read_body(request, batch::BODY_MAX, "batch of blobs").await?;
    store_batch(&shared, &body).await
}

/// Stores a compressed batch. An empty body asks whether this agent can.
pub(super) async fn import_compressed(
    State(shared): State<RouterState>,
    request: Request,
) -> Result<StatusCode, ApiError> {
    let body = read_body(request, batch::BODY_MAX, "batch of blobs").await?;
    if body.is_empty() {
        return Ok(StatusCode::NO_CONTENT);
    }
    let _turn = DECOMPRESSED.acquire().await;
    let plain = blocking(move || decompress(&body, batch::BODY_MAX)).await.map_err(|error| {
        let todo = "send it with `swell release publish`";
        ApiError::bad_request("the batch of blobs cannot be decompressed", error, todo)
    })?;
    store_batch(&shared, &Bytes::from(plain)).await
}

async fn store_batch(shared: &RouterState, body: &Bytes) -> Result<StatusCode, ApiError> {
    let blobs = batch::decode(body).ok_or_else(|| {
        let why = format!("it is cut short, or has more than {} blobs", batch::BLOBS_MAX);
        ApiError::bad_request(
            "the batch of blobs cannot be read",
            why,
            "send it with `swell release publish`",
        )
    })?;

    if let Err(error) = shared.backend.import_many(blobs).await {
        return Err(import_error("the blobs were not stored", &error));
    }
    Ok(StatusCode::NO_CONTENT)
}

/// Sets the budget of what this agent sends of a release.
pub(super) async fn egress(
    State(shared): State<RouterState>,
    request: Request,
) -> Result<StatusCode, ApiError> {
    let body = read_body(request, JSON_BODY_MAX, "budget").await?;
    let request: EgressRequest = serde_json::from_slice(&body).map_err(|error| {
        let todo = "send {\"release\": ..., \"permille\": 1050, \"digests\": [...]}";
        ApiError::bad_request("the budget cannot be read", error, todo)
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

    shared.backend.set_egress(request).await.map_err(|why| {
        let todo = "give a multiple from 1x to 1000x, or publish without --egress";
        ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "the budget was not set", why, todo)
    })?;
    Ok(StatusCode::NO_CONTENT)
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
    ApiError::new(status, what, error, todo)
}
