//! The routes for machines in the field: imports, and putting switches off.

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::routing::post;
use axum::{Json, Router};
use groundswell_protocol::facts::{Fact, SignedFact, Statement};
use groundswell_protocol::wire::codec;
use groundswell_release::export::HEAD_BYTES_MAX;

use super::components::read_json;
use super::{ApiError, RouterState, read_body};

pub(super) fn routes() -> Router<RouterState> {
    Router::new().route("/v1/imports", post(import)).route("/v1/busy", post(busy))
}

async fn import(State(shared): State<RouterState>, request: Request) -> Result<StatusCode, ApiError> {
    let what = "the release was not imported";
    let (facts, rollouts) = codec::decode(&read_body(request, HEAD_BYTES_MAX, "import").await?)
        .map_err(|error| ApiError::bad_request(what, error.to_string(), "use `swell release import`"))?;
    let imported = shared.backend.import_releases(facts, rollouts).await;
    imported.map(|()| StatusCode::NO_CONTENT).map_err(|why| {
        ApiError::new(StatusCode::CONFLICT, what, why, "export the fleet's newest release again")
    })
}

async fn busy(State(shared): State<RouterState>, request: Request) -> Result<Json<()>, ApiError> {
    shared.backend.set_busy(read_json(request, r#"{"seconds": 600, "reason": "a sale"}"#).await?).await;
    Ok(Json(()))
}

/// What is meant for the fleet would stay on a device, and seem to have been sent.
pub(super) fn check_submission(shared: &RouterState, fact: &SignedFact) -> Result<(), ApiError> {
    let is_document = || {
        matches!(
            Fact::read_body(&fact.body, None),
            Ok((_, Statement::Policy(_) | Statement::Census(_) | Statement::Inventory(_)))
        )
    };
    if !shared.backend.is_device() || is_document() {
        return Ok(());
    }
    let why = "this is a device, which passes nothing on to the fleet";
    let todo = "name an always-on member with --agent";
    Err(ApiError::new(StatusCode::CONFLICT, "the agent does not take it", why, todo))
}
