//! Turns a connection into a wire to a member, for `swell run` and `swell forward`.

use axum::extract::{Path, Request, State};
use axum::http::StatusCode;
use axum::http::header::{CONNECTION, UPGRADE};
use axum::response::{IntoResponse, Response};
use groundswell_api::access::{UPGRADE_NAME, Wire};
use groundswell_http::upgrade;

use super::{ApiError, RouterState};
use crate::peers::MESSAGE_TIMEOUT;

pub(super) async fn open(
    State(shared): State<RouterState>,
    Path(node): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let node = node.parse().map_err(|_| {
        ApiError::bad_request("the node id is invalid", "it is not 64 hexadecimal digits", "use its full id")
    })?;
    let upgraded = upgrade::of_request(request);
    let mut far = shared.backend.wire(node).await.map_err(|error| {
        ApiError::new(StatusCode::BAD_GATEWAY, "the node cannot be reached", error, "see `swell status`")
    })?;

    tokio::spawn(async move {
        let Ok(stream) = upgraded.await else { return };
        let mut near = Wire::new(stream);
        shared.stop.run_until_cancelled(near.join(&mut far, MESSAGE_TIMEOUT)).await;
    });
    Ok((StatusCode::SWITCHING_PROTOCOLS, [(CONNECTION, "upgrade"), (UPGRADE, UPGRADE_NAME)]).into_response())
}
