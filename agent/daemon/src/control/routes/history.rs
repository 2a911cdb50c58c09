//! The handlers for the audit log, a rollout's timeline, and test messages to the receivers of notifications.

use std::io::{self, Seek, SeekFrom};

use axum::Json;
use axum::body::Body;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use groundswell_api::timeline::Step;
use groundswell_history::audit::{self, line};
use serde::Deserialize;
use tokio::io::AsyncReadExt;
use tokio_util::io::ReaderStream;

use super::facts::parse_rollout;
use super::{ApiError, RouterState};
use crate::control::stored::Storage;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Range {
    /// How many lines to return from the end of the audit log.
    last: Option<u32>,
    /// How many steps to leave out at the start of a timeline.
    skip: Option<usize>,
}

fn parse_range(query: Result<Query<Range>, QueryRejection>) -> Result<Range, ApiError> {
    let todo = "use ?last=NUMBER for the history, or ?skip=NUMBER for a timeline";
    query
        .map(|query| query.0)
        .map_err(|error| ApiError::bad_request("cannot tell what is meant", error.body_text(), todo))
}

pub(super) async fn audit_log(
    State(shared): State<RouterState>,
    query: Result<Query<Range>, QueryRejection>,
) -> Result<Response, ApiError> {
    let last = parse_range(query)?.last;
    let storage = shared.backend.storage();
    let opening = tokio::task::spawn_blocking(move || open_audit_log(storage, last));
    let opened = opening.await.unwrap_or_else(|panic| Err(panic.into()));

    let (body, bytes) = match opened {
        Ok((file, bytes)) => {
            let lines = tokio::fs::File::from_std(file).take(bytes);
            (Body::from_stream(ReaderStream::with_capacity(lines, 64 << 10)), bytes)
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => (Body::empty(), 0),
        Err(error) => {
            let status = StatusCode::INSUFFICIENT_STORAGE;
            let todo = "look at the agent's disk, or ask another agent";
            return Err(ApiError::new(status, "the history cannot be read", error, todo));
        }
    };
    let headers = [(CONTENT_TYPE, "application/x-ndjson".to_owned()), (CONTENT_LENGTH, bytes.to_string())];
    Ok((headers, body).into_response())
}

/// Opens the audit log at its `last` lines, or at its start. Also returns how many bytes to read from there.
fn open_audit_log(storage: Option<Storage>, last: Option<u32>) -> io::Result<(std::fs::File, u64)> {
    let storage = storage.ok_or(io::ErrorKind::NotFound)?;
    let mut file = std::fs::File::open(storage.data.join(audit::FILE))?;

    // A line that is being written is left out.
    let length = file.metadata()?.len();
    let end = line::start_of_last(&mut file, length, 0)?;
    let start = match last {
        Some(lines) => line::start_of_last(&mut file, end, lines)?,
        None => 0,
    };
    file.seek(SeekFrom::Start(start))?;
    Ok((file, end - start))
}

pub(super) async fn timeline(
    State(shared): State<RouterState>,
    Path(rollout): Path<String>,
    query: Result<Query<Range>, QueryRejection>,
) -> Result<Json<Vec<Step>>, ApiError> {
    let rollout = parse_rollout(&rollout)?;
    let skip = parse_range(query)?.skip.unwrap_or(0);
    Ok(Json(shared.backend.timeline(rollout, skip)))
}

pub(super) async fn test_receiver(
    State(shared): State<RouterState>,
    Path(name): Path<String>,
) -> Result<Json<()>, ApiError> {
    let what = format!("cannot notify the receiver {name}");
    match shared.backend.test_receiver(name).await {
        Some(Ok(())) => Ok(Json(())),
        Some(Err(why)) => {
            let todo = "correct its section in agent.toml, and run `swell reload`";
            Err(ApiError::new(StatusCode::BAD_GATEWAY, &what, why, todo))
        }
        None => {
            let todo = "see `swell notifications`; after a change of agent.toml, `swell reload`";
            Err(ApiError::new(StatusCode::NOT_FOUND, &what, "this agent has none of that name", todo))
        }
    }
}
