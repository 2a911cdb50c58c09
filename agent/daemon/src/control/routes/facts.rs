//! The handlers for signed facts: submitting one, and reading the fleet's documents and its rollouts.

use axum::extract::{Path, RawQuery, Request, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Json, Response};
use groundswell_api::messages::{FACT_BODY_MAX, Submission, SubmitOutcome};
use groundswell_api::rollouts::RolloutsAnswer;
use groundswell_protocol::digest::NotHex;
use groundswell_protocol::facts::{Fact, RolloutId, SignedFact, Statement};
use groundswell_protocol::node::InputVerdict;
use groundswell_protocol::wire::codec;
use groundswell_release::bundle::encode_facts;

use super::body::read_body;
use super::{ApiError, RouterState, devices};

pub(super) async fn submit(
    State(shared): State<RouterState>,
    request: Request,
) -> Result<Json<Submission>, ApiError> {
    let body = read_body(request, FACT_BODY_MAX, "fact").await?;
    let fact: SignedFact = codec::decode(&body).map_err(|error| {
        let todo = "send the file that `swell release sign` or `swell fleet` wrote, unchanged";
        ApiError::bad_request("the body is not a signed fact", error, todo)
    })?;
    devices::check_submission(&shared, &fact)?;

    match shared.backend.submit(fact).await {
        InputVerdict::Accepted => Ok(Json(Submission { verdict: SubmitOutcome::Accepted })),
        InputVerdict::Known => Ok(Json(Submission { verdict: SubmitOutcome::Known })),
        InputVerdict::Refused(why) => Err(ApiError::new(
            StatusCode::CONFLICT,
            "the fleet's rules refuse it",
            why.words(),
            "nothing has changed; `swell status` shows the policy and member list that this node uses",
        )),
    }
}

/// Returns the fleet's documents: its policies and its census.
pub(super) async fn trust(State(shared): State<RouterState>, RawQuery(query): RawQuery) -> Response {
    let mut facts = shared.backend.trust().await;
    // Older tools cannot read an inventory, so it is sent only on request.
    let wants_inventory = query.as_deref() == Some("inventory");
    if !wants_inventory && facts.last().is_some_and(is_inventory) {
        facts.pop();
    }
    let bundle = encode_facts(&facts);
    ([(CONTENT_TYPE, "application/octet-stream")], bundle).into_response()
}

fn is_inventory(fact: &SignedFact) -> bool {
    matches!(Fact::read_body(&fact.body, None), Ok((_, Statement::Inventory(_))))
}

pub(super) async fn rollouts(State(shared): State<RouterState>) -> Response {
    Json(RolloutsAnswer { rollouts: shared.backend.rollouts().await }).into_response()
}

/// Returns a rollout's manifest and census.
pub(super) async fn release(
    State(shared): State<RouterState>,
    Path(rollout): Path<String>,
) -> Result<Response, ApiError> {
    let rollout = parse_rollout(&rollout)?;
    let documents = shared.backend.release(rollout).await;
    if documents.is_empty() {
        let why = format!("the rollout {} is not kept here", rollout.0.short());
        let todo = "see those that are with `swell rollout list`";
        return Err(ApiError::new(StatusCode::NOT_FOUND, "no such rollout", why, todo));
    }
    Ok(([(CONTENT_TYPE, "application/octet-stream")], codec::encode(&documents)).into_response())
}

pub(super) fn parse_rollout(text: &str) -> Result<RolloutId, ApiError> {
    text.parse()
        .map(RolloutId)
        .map_err(|error: NotHex| ApiError::bad_request("the rollout id is invalid", error, "use its full id"))
}
