//! The pages, and the stream of their changes.

use std::sync::Arc;

use axum::extract::rejection::QueryRejection;
use axum::extract::{DefaultBodyLimit, Query, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode};
use axum::response::sse::{Event, Sse};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Router, middleware};
use futures::{StreamExt, stream};
use groundswell_api::settings::SettingsView;
use groundswell_explain::Wording;
use groundswell_explain::health::components::has_process;
use groundswell_explain::model::releases::is_accessory;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::Problem;
use tokio::sync::Semaphore;

use super::entrance::{self, known_visitor, refusal};
use super::log_tail::LogTail;
use super::{Peer, Site, last_lines, operations};
use crate::access::{Role, Visitor};
use crate::feed::{Latest, REFRESH_EVERY, Snapshot};
use crate::operations::LogNews;
use crate::page::{self, Address, Details, Mode, Name, Page, View};

const FORM_BYTES_MAX: usize = 16 << 10;

/// Limits the pages that are drawn at once. One of a large fleet takes much more memory than its HTML.
static DRAWING: Semaphore = Semaphore::const_new(4);

type PageQuery = Result<Query<Address>, QueryRejection>;

pub(super) fn router(site: Arc<Site>) -> Router {
    let named = |name| get(move |site, visitor, query| show(name, site, visitor, query));
    Router::new()
        .route("/", named(Name::Overview))
        .route("/rollout", named(Name::Rollout))
        .route("/machines", named(Name::Machines))
        .route("/machine", named(Name::Machine))
        .route("/component", named(Name::Component))
        .route("/logs", named(Name::Logs))
        .route("/operate", get(operations::preview).post(operations::perform))
        .route("/history", named(Name::History))
        .route("/changes", get(changes))
        .route("/sign", get(operations::preview_order))
        .route("/outcome", get(operations::outcome))
        .route("/login", get(entrance::login_form).post(entrance::login))
        .route("/logout", post(entrance::logout))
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

/// Fetches what a page needs besides the snapshot.
async fn details(
    site: &Site,
    mode: Mode,
    address: &Address,
    latest: &Latest,
    snapshot: &Snapshot,
) -> Details {
    let mut details = Details::default();
    if address.page == Name::Rollout
        && let Some(id) = address.rollout(snapshot)
    {
        details.steps = site.feed.timeline(id, latest).await;
    }
    if address.page == Name::Component
        && latest.problem.is_none()
        && let Some(component) = address.component()
    {
        details.pasts = site.feed.pasts(&component, address.period, &snapshot.agent).await;
        if mode == Mode::Admin {
            details.settings = fetch_settings(site, component, snapshot).await;
        }
    }
    if mode == Mode::Admin
        && latest.problem.is_none()
        && let Some(operations) = &site.operations
    {
        let sources = last_lines::sources(address, snapshot);
        details.last_lines = operations.last_lines(site.feed.client(), sources).await;
    }
    details
}

/// Fetches the settings that a component reads. One without a process may be settings itself.
async fn fetch_settings(
    site: &Site,
    component: ComponentName,
    snapshot: &Snapshot,
) -> Vec<(ComponentName, SettingsView)> {
    let machines = &snapshot.agent.health.reports;
    let Some(report) = machines.iter().find_map(|machine| machine.component(&component)) else {
        return Vec::new();
    };
    let names = if has_process(report) { report.traits.settings.clone() } else { vec![component] };

    let mut settings = Vec::new();
    for name in names.into_iter().filter(|name| !is_accessory(name)) {
        if let Ok(files) = site.feed.client().settings(&name).await {
            settings.push((name, files));
        }
    }
    settings
}

async fn render(site: &Arc<Site>, visitor: &Visitor, address: &Address, logs: Arc<[LogNews]>) -> Page {
    let latest = site.feed.latest().await;
    let Some(snapshot) = latest.snapshot.clone() else {
        return Page::without_agent(address, latest.problem.as_deref());
    };
    let mode = match visitor.role {
        Role::Admin if site.operations.is_some() => Mode::Admin,
        Role::Operator if site.operations.is_some() => Mode::Operator,
        _ => Mode::Reader,
    };
    let details = Details { logs, ..details(site, mode, address, &latest, &snapshot).await };
    let site = Arc::clone(site);
    let address = address.clone();
    let permit = DRAWING.acquire().await;
    // An agent's own tasks run on these threads too.
    let draw = move || {
        let _permit = permit;
        let status = &snapshot.agent.node;
        let wording = Wording { names: (site.names)().with_names_in(status), ..Wording::of(status) };
        Page::new(&View::new(&snapshot, &wording, mode, latest.problem.as_deref()), &address, &details)
    };
    let drawn = tokio::task::spawn_blocking(draw).await;
    drawn.unwrap_or_else(|panic| Page::without_agent(&Address::default(), Some(&format!("BUG: {panic}"))))
}

async fn show(
    page: Name,
    State(site): State<Arc<Site>>,
    Extension(visitor): Extension<Visitor>,
    query: PageQuery,
) -> Response {
    let address = match query {
        Ok(Query(address)) => Address { page, ..address },
        Err(error) => return refusal(StatusCode::BAD_REQUEST, &no_such_page(error.body_text())),
    };
    // A page that follows its logs gets them from the stream of changes.
    let logs = if !address.follows()
        && let Some(tail) = LogTail::start(&site, &visitor, &address)
    {
        tail.until_end().await
    } else {
        Arc::default()
    };
    let page = render(&site, &visitor, &address, logs).await;
    (page.status, Html(page.live(site.access.takes_tokens()))).into_response()
}

/// Sends the sections that have changed. It draws only when the browser has taken the last, so nothing queues up.
async fn changes(
    State(site): State<Arc<Site>>,
    Extension(peer): Extension<Peer>,
    headers: HeaderMap,
    query: PageQuery,
) -> Response {
    let Ok(Query(address)) = query else { return StatusCode::BAD_REQUEST.into_response() };
    let tail = match known_visitor(&site, &peer, &headers) {
        Some(visitor) if address.follows() => LogTail::start(&site, &visitor, &address),
        _ => None,
    };
    let closing = peer.closing.clone();
    let subscription = Subscription { site, peer, headers, address, tail, sent: None };
    let events = stream::unfold(subscription, |mut subscription| async move {
        let event = subscription.next_event().await?;
        Some((Ok::<_, !>(event), subscription))
    });
    // nginx would otherwise wait until its buffer is full.
    ([("x-accel-buffering", "no")], Sse::new(events.take_until(closing.cancelled_owned()))).into_response()
}

/// One browser that follows one page.
struct Subscription {
    site: Arc<Site>,
    peer: Peer,
    headers: HeaderMap,
    address: Address,
    tail: Option<LogTail>,
    /// The page as the browser has it.
    sent: Option<Page>,
}

impl Subscription {
    /// Waits until the next refresh is due, and returns what has changed. Returns `None` once the visitor has lost access.
    async fn next_event(&mut self) -> Option<Event> {
        let mut logs = Arc::default();
        if let Some(tail) = &mut self.tail {
            logs = tail.read_for(REFRESH_EVERY).await;
        } else if self.sent.is_some() {
            tokio::time::sleep(REFRESH_EVERY).await;
        }

        let visitor = known_visitor(&self.site, &self.peer, &self.headers)?;
        let page = render(&self.site, &visitor, &self.address, logs).await;
        let event = Event::default().retry(REFRESH_EVERY).data(page.changes_since(self.sent.as_ref()));
        self.sent = Some(page);
        Some(event)
    }
}
