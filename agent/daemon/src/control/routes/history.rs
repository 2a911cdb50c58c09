//! The routes for the audit log, timelines and receivers.

use std::io::{self, Seek, SeekFrom};

use axum::body::Body;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use groundswell_api::timeline::Step;
use groundswell_history::audit::{self, line};
use groundswell_protocol::facts::RolloutId;
use serde::Deserialize;
use tokio::io::AsyncReadExt;
use tokio_util::io::ReaderStream;

use super::{ApiError, RouterState};

pub(super) fn routes() -> Router<RouterState> {
    Router::new()
        .route("/v1/history", get(history))
        .route("/v1/rollouts/{rollout}/timeline", get(timeline))
        .route("/v1/receivers/{name}/test", post(test))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Part {
    last: Option<u32>,
    skip: Option<usize>,
}

fn part(query: Result<Query<Part>, QueryRejection>) -> Result<Part, ApiError> {
    let todo = "use ?last=NUMBER for the history, or ?skip=NUMBER for a timeline";
    query
        .map(|query| query.0)
        .map_err(|error| ApiError::bad_request("cannot tell what is meant", error.body_text(), todo))
}

async fn history(
    State(shared): State<RouterState>,
    query: Result<Query<Part>, QueryRejection>,
) -> Result<Response, ApiError> {
    let last = part(query)?.last;
    let storage = shared.backend.storage();
    let open = move || {
        let mut file = std::fs::File::open(storage.ok_or(io::ErrorKind::NotFound)?.data.join(audit::FILE))?;
        // A line that is being written is left out.
        let length = file.metadata()?.len();
        let end = line::start_of_last(&mut file, length, 0)?;
        let start = last.map_or(Ok(0), |last| line::start_of_last(&mut file, end, last))?;
        file.seek(SeekFrom::Start(start))?;
        Ok::<_, io::Error>((file, end - start))
    };
    let opened = tokio::task::spawn_blocking(open).await.unwrap_or_else(|panic| Err(panic.into()));
    let (body, bytes) = match opened {
        Ok((file, bytes)) => (
            Body::from_stream(ReaderStream::with_capacity(
                tokio::fs::File::from_std(file).take(bytes),
                64 << 10,
            )),
            bytes,
        ),
        Err(error) if error.kind() == io::ErrorKind::NotFound => (Body::empty(), 0),
        Err(error) => {
            let status = StatusCode::INSUFFICIENT_STORAGE;
            let todo = "look at the agent's disk, or ask another agent";
            return Err(ApiError::new(status, "the history cannot be read", error.to_string(), todo));
        }
    };
    Ok(([(CONTENT_TYPE, "application/x-ndjson".to_owned()), (CONTENT_LENGTH, bytes.to_string())], body)
        .into_response())
}

async fn timeline(
    State(shared): State<RouterState>,
    Path(rollout): Path<String>,
    query: Result<Query<Part>, QueryRejection>,
) -> Result<Json<Vec<Step>>, ApiError> {
    let rollout = rollout.parse().map(RolloutId).map_err(|error: groundswell_protocol::digest::NotHex| {
        ApiError::bad_request("the rollout id is invalid", error.to_string(), "use its full id")
    })?;
    Ok(Json(shared.backend.timeline(rollout, part(query)?.skip.unwrap_or(0))))
}

async fn test(State(shared): State<RouterState>, Path(name): Path<String>) -> Result<Json<()>, ApiError> {
    let what = format!("cannot tell the receiver {name}");
    match shared.backend.test_receiver(name).await {
        Some(sent) => sent.map(Json).map_err(|why| {
            ApiError::new(
                StatusCode::BAD_GATEWAY,
                &what,
                why,
                "correct its section in agent.toml, and run `swell reload`",
            )
        }),
        None => {
            let todo = "see `swell notifications`; after a change of agent.toml, `swell reload`";
            Err(ApiError::new(StatusCode::NOT_FOUND, &what, "this agent has none of that name", todo))
        }
    }
}
