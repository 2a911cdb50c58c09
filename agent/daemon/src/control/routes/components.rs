//! The routes for steering components.

use std::fmt::Display;
use std::io;

use axum::body::Body;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query, Request, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use futures::StreamExt;
use groundswell_api::components::{Action, ActionError, ActionOutcome};
use groundswell_api::diff::{Diff, DiffRequest, VersionDiff};
use groundswell_api::logs::{LogItem, LogLine, LogRequest};
use groundswell_api::messages::ComponentList;
use groundswell_api::versions::{CleanReport, CleanRequest, History};
use groundswell_components::diff::compare;
use groundswell_components::record::ComponentRecord;
use groundswell_components::{logs, versions};
use groundswell_protocol::node::status::ComponentStatus;
use groundswell_release::nearest::nearest;
use groundswell_storage::slots::Component;
use serde::de::DeserializeOwned;
use tokio::sync::Semaphore;

use super::{ApiError, RouterState, read_body};
use crate::control::Backend;
use crate::control::server::CONNECTIONS_MAX;

const BODY_MAX: usize = 4 * 1024;
/// Readers of output may stay for days, and must leave connections for other requests.
const READERS_MAX: usize = CONNECTIONS_MAX / 2;
static READERS: Semaphore = Semaphore::const_new(READERS_MAX);

pub(super) fn routes() -> Router<RouterState> {
    Router::new()
        .route("/v1/components", get(list))
        .route("/v1/components/{component}/actions", post(act))
        .route("/v1/components/{component}/history", get(history))
        .route("/v1/components/{component}/diff", get(diff))
        .route("/v1/components/{component}/logs", get(output))
        .route("/v1/clean", post(clean))
}

async fn list(State(shared): State<RouterState>) -> Json<ComponentList> {
    Json(ComponentList { components: shared.backend.status().await.components })
}

async fn act(
    State(shared): State<RouterState>,
    Path(name): Path<String>,
    request: Request,
) -> Result<Json<ActionOutcome>, ApiError> {
    let action = read_json(request, r#"{"action": "scale", "instances": 2}"#).await?;
    let component = find(&*shared.backend, &name).await?.component;
    let verb = match action {
        Action::Start => "start",
        Action::Stop => "stop",
        Action::Restart => "restart",
        Action::Scale { .. } | Action::ScaleAuto => "scale",
        Action::Snapshot => "snapshot",
        Action::Restore { .. } => "restore",
    };
    shared.backend.act(component, action).await.ok_or_else(shutting_down)?.map(Json).map_err(|error| {
        let (status, todo) = match error {
            ActionError::NotFound(_) => {
                (StatusCode::NOT_FOUND, format!("see `swell component history {name}`"))
            }
            ActionError::Refused(_) => (
                StatusCode::CONFLICT,
                "nothing has changed; `swell component list` shows its state".to_owned(),
            ),
            ActionError::Failed(_) => {
                (StatusCode::BAD_GATEWAY, format!("see `swell component list` and `swell logs {name}`"))
            }
        };
        ApiError::new(status, &format!("cannot {verb} {name}"), error.to_string(), &todo)
    })
}

async fn history(
    State(shared): State<RouterState>,
    Path(name): Path<String>,
) -> Result<Json<History>, ApiError> {
    with_history(&*shared.backend, &name, |_, history| Ok(history)).await
}

async fn diff(
    State(shared): State<RouterState>,
    Path(name): Path<String>,
    query: Result<Query<DiffRequest>, QueryRejection>,
) -> Result<Json<VersionDiff>, ApiError> {
    let Query(which) = query.map_err(|error| unreadable(error.body_text(), "?from=1.0&to=1.1"))?;
    let todo = format!("`swell component history {name}` lists the versions");
    with_history(&*shared.backend, &name, move |slots, history| {
        let missing =
            |why, todo: &str| ApiError::new(StatusCode::NOT_FOUND, "cannot compare the versions", why, todo);
        let open = |wanted| {
            let version = versions::find(&history.versions, wanted).map_err(|why| missing(why, &todo))?;
            slots.tree(&version.tree).map(|tree| (version.clone(), tree)).map_err(disk_error)
        };
        let (from, old) = open(&which.from)?;
        let (to, new) = open(&which.to)?;
        let read = |chunk: &_| slots.read_chunk(chunk);
        let diff = compare(&old, &new, &which.path, if which.stat { None } else { Some(&read) });
        if diff == Diff::default() && !which.path.is_empty() {
            return Err(missing(
                format!("neither has {}", which.path),
                "give a path from the top of the tree",
            ));
        }
        Ok(VersionDiff { from, to, diff })
    })
    .await
}

async fn clean(State(shared): State<RouterState>, request: Request) -> Result<Json<CleanReport>, ApiError> {
    let what: CleanRequest = read_json(request, r#"{"component": "web", "dry_run": true}"#).await?;
    if let Some(name) = &what.component {
        find(&*shared.backend, name.as_str()).await?;
    }
    shared.backend.clean(what).await.map(Json).ok_or_else(shutting_down)
}

async fn output(
    State(shared): State<RouterState>,
    Path(name): Path<String>,
    query: Result<Query<LogRequest>, QueryRejection>,
) -> Result<Response, ApiError> {
    let Query(which) = query.map_err(|error| unreadable(error.body_text(), "?lines=100&follow=true"))?;
    let component = find(&*shared.backend, &name).await?.component;
    let permit = READERS.try_acquire().map_err(|_| {
        let why = format!("{READERS_MAX} others are reading output");
        ApiError::new(StatusCode::CONFLICT, "cannot read the output", why, "end a `swell logs -f`")
    })?;
    let sources = shared.backend.log_sources(component).await.ok_or_else(shutting_down)?;
    let batches = logs::read(sources, &which).map(move |batch| {
        let _held = &permit;
        encode(batch)
    });
    let body = Body::from_stream(batches.take_until(shared.stop.cancelled_owned()));
    Ok(([(CONTENT_TYPE, "application/x-ndjson")], body).into_response())
}

fn encode(batch: io::Result<Vec<LogLine>>) -> serde_json::Result<String> {
    let line = |item| serde_json::to_string(&item).map(|text| text + "\n");
    match batch {
        Ok(lines) => lines.into_iter().map(LogItem::Line).map(line).collect(),
        Err(error) => line(LogItem::Error { error: error.to_string() }),
    }
}

/// The configured component of this name.
async fn find(backend: &dyn Backend, name: &str) -> Result<ComponentStatus, ApiError> {
    let all = backend.status().await.node.components;
    all.iter().find(|one| one.component.as_str() == name).cloned().ok_or_else(|| {
        let names: Vec<&str> = all.iter().map(|one| one.component.as_str()).collect();
        let todo = match nearest(name, &names) {
            Some(near) => format!("did you mean {near}?"),
            None => "`swell component list` shows those that are".to_owned(),
        };
        let why = format!("{name} is not configured on this machine");
        ApiError::new(StatusCode::NOT_FOUND, "no such component", why, &todo)
    })
}

/// Reads the history and runs `work`, on a thread that may block.
async fn with_history<T: Send + 'static>(
    backend: &dyn Backend,
    name: &str,
    work: impl FnOnce(&Component, History) -> Result<T, ApiError> + Send + 'static,
) -> Result<Json<T>, ApiError> {
    let ComponentStatus { component, installed, .. } = find(backend, name).await?;
    let storage = backend.storage().ok_or_else(|| disk_error("there is no data directory"))?;
    let done = tokio::task::spawn_blocking(move || {
        let slots = storage.slots.component(component.as_str()).map_err(disk_error)?;
        let record = ComponentRecord::read(&storage.data, component.as_str())
            .map_err(|error| disk_error(format!("services/{component}/component.json: {error}")))?;
        let versions = versions::list(&storage.data, &slots, &record, &installed);
        work(&slots, History { versions, entries: record.history })
    });
    done.await.map_err(disk_error)?.map(Json)
}

pub(super) async fn read_json<T: DeserializeOwned>(request: Request, example: &str) -> Result<T, ApiError> {
    let body = read_body(request, BODY_MAX, "request").await?;
    serde_json::from_slice(&body).map_err(|error| unreadable(error.to_string(), example))
}

fn unreadable(why: String, example: &str) -> ApiError {
    ApiError::bad_request("the request cannot be read", why, &format!("write it like {example}"))
}

fn disk_error(why: impl Display) -> ApiError {
    let what = "cannot read the component's versions";
    let todo = "look at the agent's log and its disk";
    ApiError::new(StatusCode::INSUFFICIENT_STORAGE, what, why.to_string(), todo)
}

fn shutting_down() -> ApiError {
    let why = "the agent is shutting down";
    let todo = "start it, and see `swell component list`";
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "the request may not have been completed", why, todo)
}
