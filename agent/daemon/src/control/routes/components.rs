//! The handlers for this machine's components: listing and steering them, their versions, and their output.

use std::fmt::Display;
use std::io;

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query, Request, State};
use axum::http::StatusCode;
use axum::response::Response;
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
use tokio::sync::Semaphore;

use super::body::{json_lines, json_lines_response, read_json};
use super::{ApiError, RouterState};
use crate::control::Backend;
use crate::control::server::CONNECTIONS_MAX;

/// Readers of output may stay for days, and must leave connections for other requests.
const READERS_MAX: usize = CONNECTIONS_MAX / 2;
static READERS: Semaphore = Semaphore::const_new(READERS_MAX);

pub(super) async fn list(State(shared): State<RouterState>) -> Json<ComponentList> {
    Json(ComponentList { components: shared.backend.status().await.components })
}

pub(super) async fn act(
    State(shared): State<RouterState>,
    Path(name): Path<String>,
    request: Request,
) -> Result<Json<ActionOutcome>, ApiError> {
    let action = read_json(request, r#"{"action": "scale", "instances": 2}"#).await?;
    let component = find(&*shared.backend, &name).await?.component;
    let verb = match action {
        Action::Start | Action::StartAsIs => "start",
        Action::Stop => "stop",
        Action::Restart => "restart",
        Action::Scale { .. } | Action::ScaleAuto => "scale",
        Action::Snapshot => "snapshot",
        Action::Restore { .. } => "restore",
    };

    let outcome = shared.backend.act(component, action).await.ok_or_else(shutting_down)?;
    outcome.map(Json).map_err(|error| action_error(verb, &name, &error))
}

fn action_error(verb: &str, name: &str, error: &ActionError) -> ApiError {
    let (status, todo) = match error {
        ActionError::NotFound(_) => (StatusCode::NOT_FOUND, format!("see `swell component history {name}`")),
        ActionError::Refused(_) => {
            (StatusCode::CONFLICT, "nothing has changed; `swell component list` shows its state".to_owned())
        }
        ActionError::Failed(_) => {
            (StatusCode::BAD_GATEWAY, format!("see `swell component list` and `swell logs {name}`"))
        }
    };
    ApiError::new(status, &format!("cannot {verb} {name}"), error, &todo)
}

pub(super) async fn history(
    State(shared): State<RouterState>,
    Path(name): Path<String>,
) -> Result<Json<History>, ApiError> {
    with_history(&*shared.backend, &name, |_, history| Ok(history)).await
}

pub(super) async fn diff(
    State(shared): State<RouterState>,
    Path(name): Path<String>,
    query: Result<Query<DiffRequest>, QueryRejection>,
) -> Result<Json<VersionDiff>, ApiError> {
    let Query(query) = query.map_err(|error| ApiError::unreadable(error.body_text(), "?from=1.0&to=1.1"))?;
    let component = name.clone();
    let work = move |slots: &Component, history| compare_versions(&component, slots, &history, &query);
    with_history(&*shared.backend, &name, work).await
}

fn compare_versions(
    name: &str,
    slots: &Component,
    history: &History,
    query: &DiffRequest,
) -> Result<VersionDiff, ApiError> {
    let todo = format!("`swell component history {name}` lists the versions");
    let from = versions::find(&history.versions, &query.from).map_err(|why| cannot_compare(why, &todo))?;
    let old = slots.tree(&from.tree).map_err(disk_error)?;
    let to = versions::find(&history.versions, &query.to).map_err(|why| cannot_compare(why, &todo))?;
    let new = slots.tree(&to.tree).map_err(disk_error)?;

    let read_chunk = |chunk: &_| slots.read_chunk(chunk);
    let diff = compare(&old, &new, &query.path, if query.stat { None } else { Some(&read_chunk) });
    if diff == Diff::default() && !query.path.is_empty() {
        let why = format!("neither has {}", query.path);
        return Err(cannot_compare(why, "give a path from the top of the tree"));
    }
    Ok(VersionDiff { from: from.clone(), to: to.clone(), diff })
}

fn cannot_compare(why: impl Display, todo: &str) -> ApiError {
    ApiError::new(StatusCode::NOT_FOUND, "cannot compare the versions", why, todo)
}

pub(super) async fn clean(
    State(shared): State<RouterState>,
    request: Request,
) -> Result<Json<CleanReport>, ApiError> {
    let request: CleanRequest = read_json(request, r#"{"component": "web", "dry_run": true}"#).await?;
    if let Some(name) = &request.component {
        find(&*shared.backend, name.as_str()).await?;
    }
    shared.backend.clean(request).await.map(Json).ok_or_else(shutting_down)
}

pub(super) async fn output(
    State(shared): State<RouterState>,
    Path(name): Path<String>,
    query: Result<Query<LogRequest>, QueryRejection>,
) -> Result<Response, ApiError> {
    let Query(query) =
        query.map_err(|error| ApiError::unreadable(error.body_text(), "?lines=100&follow=true"))?;
    let component = find(&*shared.backend, &name).await?.component;
    let permit = READERS.try_acquire().map_err(|_| {
        let why = format!("{READERS_MAX} others are reading output");
        ApiError::new(StatusCode::CONFLICT, "cannot read the output", why, "stop a `swell logs -f`")
    })?;

    let sources = shared.backend.log_sources(component).await.ok_or_else(shutting_down)?;
    let batches = logs::read(sources, &query).map(move |batch| {
        // This moves the permit into the stream, so that it lasts as long.
        let _held = &permit;
        encode(batch)
    });
    Ok(json_lines_response(batches, shared.stop))
}

fn encode(batch: io::Result<Vec<LogLine>>) -> serde_json::Result<Vec<u8>> {
    match batch {
        Ok(lines) => json_lines(lines.into_iter().map(LogItem::Line)),
        Err(error) => json_lines([LogItem::Error { error: error.to_string() }]),
    }
}

/// Returns the configured component of this name.
async fn find(backend: &dyn Backend, name: &str) -> Result<ComponentStatus, ApiError> {
    let components = backend.status().await.node.components;
    if let Some(found) = components.iter().find(|status| status.component.as_str() == name) {
        return Ok(found.clone());
    }

    let names: Vec<&str> = components.iter().map(|status| status.component.as_str()).collect();
    let todo = match nearest(name, &names) {
        Some(near) => format!("did you mean {near}?"),
        None => "`swell component list` shows those that are".to_owned(),
    };
    let why = format!("{name} is not configured on this machine");
    Err(ApiError::new(StatusCode::NOT_FOUND, "no such component", why, &todo))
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
