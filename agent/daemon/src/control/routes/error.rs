//! The answer to a request that has failed: an HTTP status, and in JSON what happened, why, and what to do.

use std::fmt::Display;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Json, Response};
use groundswell_api::messages::{ErrorAnswer, ErrorView};

/// An error response.
pub(super) struct ApiError {
    status: StatusCode,
    error: ErrorView,
}

impl ApiError {
    pub(super) fn new(status: StatusCode, what: &str, why: impl Display, todo: &str) -> Self {
        let error = ErrorView { what: what.to_owned(), why: why.to_string(), todo: todo.to_owned() };
        Self { status, error }
    }

    pub(super) fn bad_request(what: &str, why: impl Display, todo: &str) -> Self {
        Self::new(StatusCode::BAD_REQUEST, what, why, todo)
    }

    /// Refuses a body or a query that cannot be parsed, and shows one that can.
    pub(super) fn unreadable(why: impl Display, example: &str) -> Self {
        Self::bad_request("the request cannot be read", why, &format!("write it like {example}"))
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        (self.status, Json(ErrorAnswer { error: self.error })).into_response()
    }
}
