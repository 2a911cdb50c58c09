//! The route that runs a maintenance job.

use axum::extract::{Path, Request, State};
use axum::http::StatusCode;
use axum::routing::post;
use axum::{Json, Router};
use groundswell_api::components::ActionError;
use groundswell_api::maintenance::RunAnswer;

use super::components::read_json;
use super::{ApiError, RouterState};

pub(super) fn routes() -> Router<RouterState> {
    Router::new().route("/v1/maintenance/{job}/run", post(run))
}

async fn run(
    State(shared): State<RouterState>,
    Path(job): Path<String>,
    request: Request,
) -> Result<Json<RunAnswer>, ApiError> {
    let request = read_json(request, r#"{"if_due": false}"#).await?;
    let what = format!("cannot run the maintenance job {job}");
    let (status, why, todo) = match shared.backend.run_job(job, request).await {
        Some(Ok(answer)) => return Ok(Json(answer)),
        Some(Err(ActionError::NotFound(why))) => (
            StatusCode::NOT_FOUND,
            why,
            "see `swell maintenance list`; after a change of agent.toml, `swell reload`",
        ),
        Some(Err(error)) => (StatusCode::CONFLICT, error.to_string(), "try again when that has ended"),
        None => (
            StatusCode::SERVICE_UNAVAILABLE,
            "the agent is shutting down, or the job was removed".to_owned(),
            "see `swell maintenance list`",
        ),
    };
    Err(ApiError::new(status, &what, why, todo))
}
