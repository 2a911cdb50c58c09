//! The table of the control API's routes. The handlers are in the modules below, by subject; `body` and `error` have
//! what they share.

mod agent;
mod blobs;
mod body;
mod components;
mod devices;
mod error;
mod facts;
mod history;
mod instances;
mod maintenance;
mod settings;
mod stored;
mod wires;

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::routing::{delete, get, post, put};
use tokio_util::sync::CancellationToken;

use self::error::ApiError;
use super::backend::Backend;

#[derive(Clone)]
struct RouterState {
    backend: Arc<dyn Backend>,
    stop: CancellationToken,
}

/// Returns the whole API, for the Unix socket. Live streams end at `stop`.
pub(super) fn control(backend: Arc<dyn Backend>, stop: CancellationToken) -> Router {
    Router::new()
        // The agent as a whole.
        .route("/v1/status", get(agent::status))
        .route("/v1/events", get(agent::events))
        .route("/v1/reload", post(agent::reload))
        .route("/v1/calls/{node}", post(agent::call))
        .route("/v1/wires/{node}", get(wires::open))
        .route("/v1/maintenance/{job}/run", post(maintenance::run))
        .route("/metrics", get(agent::metrics_text))
        // Publishing.
        .route("/v1/facts", post(facts::submit))
        .route("/v1/trust", get(facts::trust))
        .route("/v1/blobs", post(blobs::import_many))
        .route("/v1/blobs/missing", post(blobs::missing))
        .route("/v1/blobs/{digest}", put(blobs::import))
        .route("/v1/compressed-blobs", post(blobs::import_compressed))
        .route("/v1/egress", put(blobs::egress))
        // Rollouts, and what has become of them.
        .route("/v1/rollouts", get(facts::rollouts))
        .route("/v1/rollouts/{rollout}", get(facts::release))
        .route("/v1/rollouts/{rollout}/timeline", get(history::timeline))
        .route("/v1/history", get(history::audit_log))
        .route("/v1/receivers/{name}/test", post(history::test_receiver))
        // This machine's components.
        .route("/v1/components", get(components::list))
        .route("/v1/components/{component}/actions", post(components::act))
        .route("/v1/components/{component}/history", get(components::history))
        .route("/v1/components/{component}/diff", get(components::diff))
        .route("/v1/components/{component}/logs", get(components::output))
        .route("/v1/clean", post(components::clean))
        .route("/v1/flags", get(settings::flags))
        .route("/v1/settings/{component}", get(settings::settings))
        .route("/v1/releases/{component}", get(stored::releases))
        .route("/v1/snapshots/{component}", get(stored::list_snapshots))
        .route("/v1/snapshots/{component}/{id}", delete(stored::remove_snapshot))
        .route("/v1/snapshots/{component}/{id}/verify", post(stored::verify_snapshot))
        // Service discovery.
        .route("/v1/instances/{component}", get(instances::instances))
        .route("/v1/targets/{component}", get(instances::targets))
        // Machines in the field.
        .route("/v1/imports", post(devices::import))
        .route("/v1/busy", post(devices::busy))
        .fallback(unknown_path)
        .method_not_allowed_fallback(wrong_method)
        .with_state(RouterState { backend, stop })
}

/// Returns only what Prometheus needs, for a TCP address.
pub(super) fn metrics(backend: Arc<dyn Backend>) -> Router {
    Router::new()
        .route("/v1/targets/{component}", get(instances::targets))
        .route("/metrics", get(agent::metrics_text))
        .fallback(unknown_path)
        .method_not_allowed_fallback(wrong_method)
        .with_state(RouterState { backend, stop: CancellationToken::new() })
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
