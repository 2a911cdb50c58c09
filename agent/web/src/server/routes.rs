//! The pages, the stream of their changes, and the two steps of a command.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::rejection::QueryRejection;
use axum::extract::{DefaultBodyLimit, Query, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode};
use axum::response::sse::{Event, Sse};
use axum::response::{Html, IntoResponse, Redirect, Response};
use axum::routing::get;
use axum::{Extension, Router, middleware};
use futures::{FutureExt, StreamExt, stream};
use groundswell_explain::Wording;
use groundswell_protocol::facts::RolloutId;
use groundswell_release::problem::Problem;
use serde::Deserialize;
use tokio::sync::Semaphore;

use super::entrance::{self, field, known_visitor, refusal};
use super::operating::{self, LogTail, note_of, signature};
use super::{Peer, Site};
use crate::access::{Role, Visitor};
use crate::feed::{Latest, REFRESH_EVERY, Snapshot};
use crate::operations::LogNews;
use crate::page::{self, Address, Details, Mode, Name, Page, View, forms};
use crate::signing::{Order, Signing};

const FORM_BYTES_MAX: usize = 16 << 10;

/// Pages that are drawn at once. One of a large fleet takes much more memory than its HTML.
static DRAWING: Semaphore = Semaphore::const_new(4);

type Asked = Result<Query<Address>, QueryRejection>;

pub(super) fn router(site: Arc<Site>) -> Router {
    let named = |name| get(move |site, visitor, asked| show(name, site, visitor, asked));
    Router::new()
        .route("/", named(Name::Overview))
        .route("/rollout", named(Name::Rollout))
        .route("/machines", named(Name::Machines))
        .route("/machine", named(Name::Machine))
        .route("/component", named(Name::Component))
        .route("/logs", named(Name::Logs))
        .route("/operate", get(operating::preview).post(operating::perform))
        .route("/history", named(Name::History))
        .route("/changes", get(changes))
        .route("/sign", get(propose).post(sign))
        .route("/login", get(entrance::login_form).post(entrance::login))
        .route("/login.js", get(async || ([(CONTENT_TYPE, "text/javascript")], page::LOGIN_SCRIPT)))
        .route("/page.js", get(async || ([(CONTENT_TYPE, "text/javascript")], page::SCRIPT)))
        .fallback(async || {
            refusal(StatusCode::NOT_FOUND, &no_such_page("there is nothing at this address".to_owned()))
        })
        .layer(middleware::from_fn_with_state(Arc::clone(&site), entrance::guard))
        .layer(DefaultBodyLimit::max(FORM_BYTES_MAX))
        .with_state(site)
}

fn no_such_page(why: String) -> Problem {
    Problem::not_found("no such page", why, "begin at the overview")
}

/// What a page needs besides the snapshot.
async fn details(
    site: &Site,
    mode: Mode,
    address: &Address,
    latest: &Latest,
    snapshot: &Snapshot,
) -> Details {
    let mut details = Details::default();
    let asks = latest.problem.is_none();
    if let Some(id) = address.rollout(snapshot).filter(|_| address.page == Name::Rollout) {
        details.steps = site.feed.timeline(id, &snapshot.agent, asks).await;
    }
    if let Some(component) = address.component().filter(|_| address.page == Name::Component && asks) {
        details.pasts = site.feed.pasts(&component, address.period, &snapshot.agent).await;
        let mut own = snapshot.agent.health.reports.iter().filter_map(|report| report.component(&component));
        let traits = own.next().map(|own| own.traits.clone()).filter(|_| mode == Mode::Admin);
        let names = traits.map(|own| if own.downtime.is_none() { vec![component] } else { own.settings });
        for name in names.unwrap_or_default() {
            details.settings.extend(site.feed.client().settings(&name).await.ok().map(|files| (name, files)));
        }
    }
    details
}

async fn render(site: &Arc<Site>, visitor: &Visitor, address: &Address, logs: Arc<[LogNews]>) -> Page {
    let latest = site.feed.latest().await;
    let Some(snapshot) = latest.snapshot.clone() else {
        return Page::without_agent(address, latest.problem.as_deref());
    };
    let mode = match visitor.role {
        Role::Admin if site.operations.is_some() => Mode::Admin,
        Role::Admin | Role::Operator if site.signing.is_some() => Mode::Operator,
        _ => Mode::Reader,
    };
    let details = Details { logs, ..details(site, mode, address, &latest, &snapshot).await };
    let site = Arc::clone(site);
    let address = address.clone();
    let turn = DRAWING.acquire().await;
    // An agent's own tasks run on these threads too.
    let draw = move || {
        let _turn = turn;
        let status = &snapshot.agent.node;
        let wording = Wording { names: (site.names)().with_names_in(status), ..Wording::of(status) };
        Page::new(
            &View { snapshot: &snapshot, wording: &wording, mode, problem: latest.problem.as_deref() },
            &address,
            &details,
        )
    };
    let drawn = tokio::task::spawn_blocking(draw).await;
    drawn.unwrap_or_else(|panic| Page::without_agent(&Address::default(), Some(&format!("BUG: {panic}"))))
}

async fn show(
    page: Name,
    State(site): State<Arc<Site>>,
    Extension(visitor): Extension<Visitor>,
    asked: Asked,
) -> Response {
    match asked {
        Ok(Query(address)) => {
            let address = Address { page, ..address };
            let logs = match LogTail::start(&site, &visitor, &address, false) {
                Some(tail) => tail.until_end().await,
                None => Arc::default(),
            };
            let page = render(&site, &visitor, &address, logs).await;
            (page.status, Html(page.live())).into_response()
        }
        Err(error) => refusal(StatusCode::BAD_REQUEST, &no_such_page(error.body_text())),
    }
}

/// Sends the sections that have changed. It draws only when the browser has taken the last, so nothing queues up.
async fn changes(
    State(site): State<Arc<Site>>,
    Extension(peer): Extension<Peer>,
    headers: HeaderMap,
    asked: Asked,
) -> Response {
    let Ok(Query(address)) = asked else { return StatusCode::BAD_REQUEST.into_response() };
    let tail = known_visitor(&site, &peer, &headers)
        .and_then(|visitor| LogTail::start(&site, &visitor, &address, true));
    let closing = peer.closing.clone();
    let shared = Arc::new((site, peer, headers, address));
    let events = stream::unfold((None, tail), move |(sent, mut tail): (Option<Page>, Option<LogTail>)| {
        let shared = Arc::clone(&shared);
        async move {
            let (site, peer, headers, address) = shared.as_ref();
            let logs = match &mut tail {
                Some(tail) => tail.read_for(REFRESH_EVERY).await,
                None if sent.is_some() => tokio::time::sleep(REFRESH_EVERY).map(|()| Arc::default()).await,
                None => Arc::default(),
            };
            let page = render(site, &known_visitor(site, peer, headers)?, address, logs).await;
            let event = Event::default().retry(REFRESH_EVERY).data(page.changes_since(sent.as_ref()));
            Some((Ok::<_, Infallible>(event), (Some(page), tail)))
        }
    });
    // nginx would otherwise wait until its buffer is full.
    ([("x-accel-buffering", "no")], Sse::new(events.take_until(closing.cancelled_owned()))).into_response()
}

fn signing<'a>(site: &'a Site, visitor: &Visitor) -> Result<&'a Signing, Problem> {
    let refuse = |why, todo| Problem::refused("nothing was signed", why, todo);
    match &site.signing {
        None => Err(refuse("this page has no key", "run `swell web` where an operator's key is")),
        Some(_) if visitor.role < Role::Operator => {
            Err(refuse("you may only read", "sign in with an operator's token"))
        }
        Some(signing) => Ok(signing),
    }
}

#[derive(Deserialize)]
struct Wanted {
    order: Order,
    id: RolloutId,
}

async fn propose(
    State(site): State<Arc<Site>>,
    Extension(visitor): Extension<Visitor>,
    wanted: Result<Query<Wanted>, QueryRejection>,
) -> Response {
    match (signing(&site, &visitor), wanted) {
        (Err(problem), _) => refusal(StatusCode::FORBIDDEN, &problem),
        (_, Err(error)) => refusal(StatusCode::BAD_REQUEST, &no_such_page(error.body_text())),
        (Ok(signing), Ok(Query(wanted))) => match signing.propose(wanted.order, wanted.id).await {
            Ok(proposal) => Html(forms::confirmation(&proposal, &signature(&visitor))).into_response(),
            Err(problem) => refusal(StatusCode::CONFLICT, &problem),
        },
    }
}

async fn sign(
    State(site): State<Arc<Site>>,
    Extension(visitor): Extension<Visitor>,
    form: Bytes,
) -> Response {
    let signing = match signing(&site, &visitor) {
        Ok(signing) => signing,
        Err(problem) => return refusal(StatusCode::FORBIDDEN, &problem),
    };
    match signing.sign(field(&form, "ticket").unwrap_or_default(), note_of(&visitor, &form)).await {
        Ok(rollout) => Redirect::to(&format!("rollout?id={rollout}")).into_response(),
        Err(problem) => refusal(StatusCode::CONFLICT, &problem),
    }
}
