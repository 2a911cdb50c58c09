//! The handlers for machines in the field: importing a release from a file, and putting switches off while they are busy.

use axum::Json;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use groundswell_protocol::facts::{Fact, SignedFact, Statement};
use groundswell_protocol::wire::codec;
use groundswell_release::export::HEAD_BYTES_MAX;

use super::body::{read_body, read_json};
use super::{ApiError, RouterState};

pub(super) async fn import(
    State(shared): State<RouterState>,
    request: Request,
) -> Result<StatusCode, ApiError> {
    let what = "the release was not imported";
    let body = read_body(request, HEAD_BYTES_MAX, "import").await?;
    let (facts, rollouts) = codec::decode(&body)
        .map_err(|error| ApiError::bad_request(what, error, "use `swell release import`"))?;
    // This gives its memory back to other requests while the import runs.
    drop(body);

    if let Err(why) = shared.backend.import_releases(facts, rollouts).await {
        let todo = "export the fleet's newest release again";
        return Err(ApiError::new(StatusCode::CONFLICT, what, why, todo));
    }
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn busy(State(shared): State<RouterState>, request: Request) -> Result<Json<()>, ApiError> {
    let request = read_json(request, r#"{"seconds": 600, "reason": "a sale"}"#).await?;
    shared.backend.set_busy(request).await;
    Ok(Json(()))
}

fn is_fleet_document(fact: &SignedFact) -> bool {
    let Ok((_, statement)) = Fact::read_body(&fact.body, None) else { return false };
    matches!(statement, Statement::Policy(_) | Statement::Census(_) | Statement::Inventory(_))
}

/// Lets a device take only the fleet's documents. Any other fact would stay on it, and seem to have been sent.
pub(super) fn check_submission(shared: &RouterState, fact: &SignedFact) -> Result<(), ApiError> {
    if !shared.backend.is_device() || is_fleet_document(fact) {
        return Ok(());
    }
    let why = "this is a device, which passes nothing on to the fleet";
    let todo = "name an always-on member with --agent";
    Err(ApiError::new(StatusCode::CONFLICT, "the agent does not take it", why, todo))
}
