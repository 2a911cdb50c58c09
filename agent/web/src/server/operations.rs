//! The routes for the two steps of an operation: showing what it would do, and performing it.

use std::sync::Arc;

use axum::Extension;
use axum::body::Bytes;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{Html, IntoResponse, Response};
use groundswell_explain::health::operation::{Operation, Verb};
use groundswell_protocol::trust::names::to_note;
use groundswell_release::problem::Problem;

use super::Site;
use super::entrance::{field, refusal};
use crate::access::{Role, Visitor};
use crate::operations::Operations;
use crate::page::forms;

/// Returns the words that begin a command's note. They name the visitor, since all sign with the same keys.
pub(super) fn signature(visitor: &Visitor) -> String {
    match &visitor.name[..visitor.name.floor_char_boundary(48)] {
        "" => "from the web page".to_owned(),
        name => format!("{name}, from the web page"),
    }
}

pub(super) fn note_of(visitor: &Visitor, form: &[u8]) -> String {
    match field(form, "note").unwrap_or_default().trim() {
        "" => signature(visitor),
        note => format!("{}: {note}", signature(visitor)),
    }
}

pub(super) fn permitted_operations<'a>(site: &'a Site, visitor: &Visitor) -> Result<&'a Operations, Problem> {
    let refuse = |why, todo| Problem::refused("nothing was done", why, todo);
    match &site.operations {
        None => Err(refuse("this page has no key", "run `swell web` where an operator's key is")),
        Some(_) if visitor.role < Role::Admin => Err(refuse(
            "your token does not allow this",
            "sign in with one from `--admin-token-file`, or run `swell web` yourself",
        )),
        Some(operations) => Ok(operations),
    }
}

pub(super) async fn preview(
    State(site): State<Arc<Site>>,
    Extension(visitor): Extension<Visitor>,
    wanted: Result<Query<Operation>, QueryRejection>,
) -> Response {
    let operations = match permitted_operations(&site, &visitor) {
        Ok(operations) => operations,
        Err(problem) => return refusal(StatusCode::FORBIDDEN, &problem),
    };
    let operation = match wanted {
        Ok(Query(operation)) => operation,
        Err(error) => {
            let problem = Problem::usage("no such page", error.body_text(), "begin at the overview");
            return refusal(StatusCode::BAD_REQUEST, &problem);
        }
    };

    if operation.verb == Verb::Scale && operation.value.trim().is_empty() {
        return Html(forms::number(&operation)).into_response();
    }
    match operations.runner.preview(site.feed.client(), operation.clone()).await {
        Ok(preview) => {
            let ticket = operations.issue_ticket(preview.operation.clone());
            Html(forms::preview(&operation, &preview, &ticket, &signature(&visitor))).into_response()
        }
        Err(problem) => refusal(StatusCode::CONFLICT, &problem),
    }
}

pub(super) async fn perform(
    State(site): State<Arc<Site>>,
    Extension(visitor): Extension<Visitor>,
    form: Bytes,
) -> Response {
    let operations = match permitted_operations(&site, &visitor) {
        Ok(operations) => operations,
        Err(problem) => return refusal(StatusCode::FORBIDDEN, &problem),
    };
    let Some(operation) = operations.redeem(&field(&form, "ticket").unwrap_or_default()) else {
        let why = "this form was sent already, or is older than ten minutes";
        return refusal(
            StatusCode::CONFLICT,
            &Problem::refused("nothing was done", why, "look at the fleet again"),
        );
    };
    let note = to_note(&note_of(&visitor, &form));
    tracing::info!(note, "Running `{}`.", operation.command_line());
    let outcome = operations.runner.perform(site.feed.client(), &operation, &note).await;
    site.feed.expire().await;
    let status = if outcome.has_succeeded == Some(false) { StatusCode::CONFLICT } else { StatusCode::OK };
    (status, Html(forms::outcome(&operation, &outcome))).into_response()
}
