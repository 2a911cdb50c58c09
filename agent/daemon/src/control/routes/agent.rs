//! The handlers for the agent as a whole: its status, events, metrics and configuration, and calls to other nodes.

use axum::body::Body;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query, Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse, Json, Response};
use futures::{StreamExt, stream};
use groundswell_api::calls::message::PART_MAX;
use groundswell_api::messages::{EventsQuery, ReloadOutcome};
use tokio_util::io::ReaderStream;

use super::body::{json_lines, json_lines_response, read_into_share};
use super::{ApiError, RouterState};
use crate::control::exposition;

pub(super) async fn status(State(shared): State<RouterState>, uri: Uri) -> Response {
    let status =
        if uri.query() == Some("fleet") { shared.backend.fleet_status() } else { shared.backend.status() };
    Json(status.await).into_response()
}

pub(super) async fn events(
    State(shared): State<RouterState>,
    query: Result<Query<EventsQuery>, QueryRejection>,
) -> Result<Response, ApiError> {
    let Query(query) = query.map_err(|error| {
        ApiError::bad_request("cannot tell which events are meant", error.body_text(), "use ?after=NUMBER")
    })?;

    let events = shared.backend.events(query.after);
    let lines = stream::unfold(events, |mut events| async move {
        let batch = events.next().await;
        Some((json_lines(batch), events))
    });
    Ok(json_lines_response(lines, shared.stop))
}

pub(super) async fn metrics_text(State(shared): State<RouterState>, headers: HeaderMap) -> Response {
    let (kind, text) = exposition::negotiate(shared.backend.metrics(), &headers);
    ([(CONTENT_TYPE, kind)], text).into_response()
}

pub(super) async fn reload(State(shared): State<RouterState>) -> Result<Json<ReloadOutcome>, ApiError> {
    shared.backend.reload().await.map(Json).map_err(|why| {
        let todo = "correct it, and try again; the agent goes on as before";
        ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "the configuration was not applied", why, todo)
    })
}

/// Forwards a call to another node, and streams its answers back.
pub(super) async fn call(
    State(shared): State<RouterState>,
    Path(node): Path<String>,
    request: Request,
) -> Result<Body, ApiError> {
    let node = node.parse().map_err(|_| {
        ApiError::bad_request("the node id is invalid", "it is not 64 hexadecimal digits", "use its full id")
    })?;
    let (message, _share) = read_into_share(request, 2 * PART_MAX, "call").await?;

    let answers = shared.backend.forward(node, message).await.map_err(|error| {
        ApiError::new(StatusCode::BAD_GATEWAY, "the node cannot be reached", error, "see `swell status`")
    })?;
    let answers = ReaderStream::with_capacity(answers, 64 * 1024);
    Ok(Body::from_stream(answers.take_until(shared.stop.cancelled_owned())))
}
