//! The routes for the three steps of an operation: showing its plan, confirming it, and following it to its end.

use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::Bytes;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, RawQuery, State};
use axum::http::StatusCode;
use axum::http::header::REFRESH;
use axum::response::{Html, IntoResponse, Redirect, Response};
use groundswell_explain::health::operation::{Operation, Verb};
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::trust::names::to_note;
use groundswell_release::problem::Problem;
use serde::Deserialize;

use super::Site;
use super::entrance::{field, refusal};
use crate::access::{Role, Visitor};
use crate::operations::{End, Operations, Preview};
use crate::page::forms::{self, Confirmation};

/// How long the answer to a form waits for the end, before it shows the progress instead.
const END_WITHIN: Duration = Duration::from_secs(5);
const REFRESH_EVERY_S: &str = "2";

/// Returns the words that begin a command's note. They name the visitor, since all sign with the same keys.
fn signature(visitor: &Visitor) -> String {
    match &visitor.name[..visitor.name.floor_char_boundary(48)] {
        "" => "from the web page".to_owned(),
        name => format!("{name}, from the web page"),
    }
}

fn reason(visitor: &Visitor, note: &str) -> String {
    match note.trim() {
        "" => signature(visitor),
        note => to_note(&format!("{}: {note}", signature(visitor))),
    }
}

/// Returns the operations, if the visitor may use this verb.
pub(super) fn permitted<'a>(
    site: &'a Site,
    visitor: &Visitor,
    verb: Verb,
) -> Result<&'a Operations, Problem> {
    let operations = of_operator(site, visitor)?;
    if verb.order().is_none() && visitor.role < Role::Admin {
        let todo = "sign in with one from `--admin-token-file`, or run `swell web` yourself";
        return Err(Problem::refused("nothing was done", "your token does not allow this", todo));
    }
    Ok(operations)
}

fn of_operator<'a>(site: &'a Site, visitor: &Visitor) -> Result<&'a Operations, Problem> {
    let refuse = |why, todo| Err(Problem::refused("nothing was done", why, todo));
    match &site.operations {
        None => refuse("this page has no key", "run `swell web` where an operator's key is"),
        Some(_) if visitor.role < Role::Operator => {
            refuse("you may only read", "sign in with an operator's token")
        }
        Some(operations) => Ok(operations),
    }
}

/// Returns the operations, if the visitor may do what the ticket is for.
fn permitted_by_ticket<'a>(
    site: &'a Site,
    visitor: &Visitor,
    ticket: &str,
) -> Result<&'a Operations, Problem> {
    let operations = of_operator(site, visitor)?;
    let verb = operations.tickets().preview(ticket).map(|preview| preview.operation.verb);
    verb.map_or(Ok(operations), |verb| permitted(site, visitor, verb))
}

/// A ticket that is not known may have been used before `swell web` started, so this does not deny that.
fn unknown_ticket() -> Response {
    let why = "it is older than ten minutes, or `swell web` was restarted";
    let todo = "if you have sent it before, the history shows what came of it; else begin again";
    refusal(StatusCode::CONFLICT, &Problem::refused("this form is no longer valid", why, todo))
}

fn bad_address(error: &QueryRejection) -> Response {
    refusal(
        StatusCode::BAD_REQUEST,
        &Problem::usage("no such page", error.body_text(), "begin at the overview"),
    )
}

#[derive(Deserialize)]
pub(super) struct OrderQuery {
    order: Verb,
    id: RolloutId,
}

pub(super) async fn preview_order(
    State(site): State<Arc<Site>>,
    Extension(visitor): Extension<Visitor>,
    wanted: Result<Query<OrderQuery>, QueryRejection>,
) -> Response {
    match wanted {
        Ok(Query(wanted)) => {
            show_plan(&site, &visitor, Operation::new(wanted.order).with(&wanted.id.to_string())).await
        }
        Err(error) => bad_address(&error),
    }
}

pub(super) async fn preview(
    State(site): State<Arc<Site>>,
    Extension(visitor): Extension<Visitor>,
    wanted: Result<Query<Operation>, QueryRejection>,
) -> Response {
    match wanted {
        Ok(Query(operation)) => show_plan(&site, &visitor, operation).await,
        Err(error) => bad_address(&error),
    }
}

async fn show_plan(site: &Site, visitor: &Visitor, operation: Operation) -> Response {
    let operations = match permitted(site, visitor, operation.verb) {
        Ok(operations) => operations,
        Err(problem) => return refusal(StatusCode::FORBIDDEN, &problem),
    };
    if operation.verb == Verb::Scale && operation.value.trim().is_empty() {
        return Html(forms::number(&operation)).into_response();
    }
    match operations.runner.preview(site.feed.client(), operation.clone()).await {
        Ok(preview) => ask(operations, visitor, &preview, None),
        Err(refused) => (StatusCode::CONFLICT, Html(forms::refusal(&operation, &refused))).into_response(),
    }
}

/// Asks for consent to a plan, unless it leaves nothing to do.
fn ask(
    operations: &Operations,
    visitor: &Visitor,
    preview: &Preview,
    earlier_note: Option<&str>,
) -> Response {
    if let Some(fulfilled) = &preview.fulfilled {
        return Html(forms::fulfilled(preview, fulfilled)).into_response();
    }
    let ticket = operations.tickets().issue(preview.clone());
    let confirmation =
        Confirmation { preview, ticket: &ticket, signature: &signature(visitor), earlier_note };
    Html(forms::confirmation(&confirmation)).into_response()
}

/// Starts the operation, and leads to its outcome. A form that is sent again leads to the same one.
pub(super) async fn perform(
    State(site): State<Arc<Site>>,
    Extension(visitor): Extension<Visitor>,
    form: Bytes,
) -> Response {
    let ticket = field(&form, "ticket").unwrap_or_default();
    let operations = match permitted_by_ticket(&site, &visitor, &ticket) {
        Ok(operations) => operations,
        Err(problem) => return refusal(StatusCode::FORBIDDEN, &problem),
    };
    let typed = field(&form, "note").unwrap_or_default();
    let run = operations.tickets().redeem(&ticket, &typed, |preview| {
        let note = reason(&visitor, &typed);
        tracing::info!(note, "Running `{}`.", preview.operation.command_line());
        operations.runner.perform(site.feed.client(), preview, &note)
    });
    let Some(mut run) = run else { return unknown_ticket() };

    let _ = tokio::time::timeout(END_WITHIN, run.progress.wait_for(|progress| progress.end.is_some())).await;
    Redirect::to(&format!("outcome?ticket={ticket}")).into_response()
}

pub(super) async fn outcome(
    State(site): State<Arc<Site>>,
    Extension(visitor): Extension<Visitor>,
    RawQuery(query): RawQuery,
) -> Response {
    let ticket = field(query.unwrap_or_default().as_bytes(), "ticket").unwrap_or_default();
    let operations = match permitted_by_ticket(&site, &visitor, &ticket) {
        Ok(operations) => operations,
        Err(problem) => return refusal(StatusCode::FORBIDDEN, &problem),
    };
    let Some(run) = operations.tickets().run(&ticket).cloned() else { return unknown_ticket() };
    let progress = run.progress.borrow().clone();
    let page = || Html(forms::outcome(&run.preview, &progress));
    let Some(end) = &progress.end else { return ([(REFRESH, REFRESH_EVERY_S)], page()).into_response() };

    site.feed.expire().await;
    let operation = &run.preview.operation;
    match end {
        End::Done if operation.verb.order().is_some() => {
            Redirect::to(&forms::subject_href(operation)).into_response()
        }
        End::Done => page().into_response(),
        End::Failed(_) => (StatusCode::CONFLICT, page()).into_response(),
        End::Outdated(preview) => ask(operations, &visitor, preview, Some(&run.note)),
    }
}
