//! The handler that runs a maintenance job.

use axum::Json;
use axum::extract::{Path, Request, State};
use axum::http::StatusCode;
use groundswell_api::components::ActionError;
use groundswell_api::maintenance::RunAnswer;

use super::body::read_json;
use super::{ApiError, RouterState};

pub(super) async fn run(
    State(shared): State<RouterState>,
    Path(job): Path<String>,
    request: Request,
) -> Result<Json<RunAnswer>, ApiError> {
    let request = read_json(request, r#"{"if_due": false}"#).await?;
    let what = format!("cannot run the maintenance job {job}");

    match shared.backend.run_job(job, request).await {
        Some(Ok(answer)) => Ok(Json(answer)),
        Some(Err(ActionError::NotFound(why))) => {
            let todo = "see `swell maintenance list`; after a change of agent.toml, `swell reload`";
            Err(ApiError::new(StatusCode::NOT_FOUND, &what, why, todo))
        }
        Some(Err(error)) => {
            let todo = "try again when that has finished";
            Err(ApiError::new(StatusCode::CONFLICT, &what, error, todo))
        }
        None => {
            let why = "the agent is shutting down, or the job was removed";
            Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, &what, why, "see `swell maintenance list`"))
        }
    }
}
