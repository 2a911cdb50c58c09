//! Reads the bodies of requests within limits of size, time and memory, and writes those of streamed answers.

use std::io;
use std::sync::LazyLock;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use futures::{Stream, StreamExt, stream};
use groundswell_api::calls::message::PART_MAX;
use groundswell_http::budget::{Budget, Share};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio_util::io::StreamReader;
use tokio_util::sync::CancellationToken;

use super::ApiError;

/// How long the rest of a refused document is read and dropped.
const DOCUMENT_DRAIN: Duration = Duration::from_secs(2);

/// How long a sender may pause inside a body.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// The budget for all bodies that are in memory. Two of the largest fit.
static BODIES: LazyLock<Budget> = LazyLock::new(|| Budget::new(4 * PART_MAX, 64 << 10));

/// Reads a small request in JSON. An error shows `example`.
pub(super) async fn read_json<T: DeserializeOwned>(request: Request, example: &str) -> Result<T, ApiError> {
    const BYTES_MAX: usize = 4 * 1024;
    let body = read_body(request, BYTES_MAX, "request").await?;
    serde_json::from_slice(&body).map_err(|error| ApiError::unreadable(error, example))
}

/// Reads a body of at most `max` bytes. `name` describes it in errors.
pub(super) async fn read_body(request: Request, max: usize, name: &str) -> Result<Bytes, ApiError> {
    let (body, share) = read_into_share(request, max, name).await?;
    Ok(share.holding(body))
}

/// Reads like [`read_body`], but returns the body's share of the budget beside it. Keep that for as long as the body.
pub(super) async fn read_into_share(
    request: Request,
    max: usize,
    name: &str,
) -> Result<(Vec<u8>, Share), ApiError> {
    let declared = declared_length(request.headers());
    let mut reader = StreamReader::new(with_stall_timeout(request.into_body()));
    if declared.is_some_and(|bytes| bytes > max as u64) {
        drain(reader, DOCUMENT_DRAIN).await;
        return Err(too_large(name, max));
    }

    let expected = declared.and_then(|bytes| usize::try_from(bytes).ok()).unwrap_or(max);
    let mut share = BODIES.share();
    if !share.grow(expected, PAUSE_MAX).await {
        drain(reader, DOCUMENT_DRAIN).await;
        let what = format!("the {name} was not read");
        let why = "other requests fill the memory for them";
        return Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, &what, why, "send it again"));
    }

    // One byte beyond the limit tells a body that is too large from one that just fits.
    let mut body = Vec::with_capacity(expected + 1);
    (&mut reader).take(max as u64 + 1).read_to_end(&mut body).await.map_err(|error| {
        ApiError::bad_request(&format!("the {name} cannot be read"), error, "send it again")
    })?;
    if body.len() > max {
        drain(reader, DOCUMENT_DRAIN).await;
        return Err(too_large(name, max));
    }
    Ok((body, share))
}

fn too_large(name: &str, max: usize) -> ApiError {
    let what = format!("the {name} is too large");
    let why = format!("the limit is {max} bytes");
    ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, &what, why, "check that this is the right file")
}

pub(super) fn declared_length(headers: &HeaderMap) -> Option<u64> {
    headers.get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok())
}

/// Streams a body, failing if the sender stalls for `PAUSE_MAX`.
pub(super) fn with_stall_timeout(body: Body) -> impl Stream<Item = io::Result<Bytes>> + Send + Unpin {
    let pieces = stream::unfold(body.into_data_stream(), |mut pieces| async move {
        let piece = match tokio::time::timeout(PAUSE_MAX, pieces.next()).await {
            Ok(piece) => piece?.map_err(io::Error::other),
            Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, "the sender stalled")),
        };
        Some((piece, pieces))
    });
    Box::pin(pieces)
}

/// Discards the rest of a rejected upload. The sender writes before it reads, and would otherwise miss the error.
pub(super) async fn drain(mut rest: impl AsyncRead + Unpin, time_limit: Duration) {
    let _ = tokio::time::timeout(time_limit, tokio::io::copy(&mut rest, &mut tokio::io::sink())).await;
}

/// Encodes each item as one line of JSON.
pub(super) fn json_lines(items: impl IntoIterator<Item = impl Serialize>) -> serde_json::Result<Vec<u8>> {
    let mut text = Vec::new();
    for item in items {
        serde_json::to_writer(&mut text, &item)?;
        text.push(b'\n');
    }
    Ok(text)
}

/// Answers with a live stream of [`json_lines`], which ends at `stop`.
pub(super) fn json_lines_response(
    lines: impl Stream<Item = serde_json::Result<Vec<u8>>> + Send + 'static,
    stop: CancellationToken,
) -> Response {
    let body = Body::from_stream(lines.take_until(stop.cancelled_owned()));
    ([(CONTENT_TYPE, "application/x-ndjson")], body).into_response()
}
