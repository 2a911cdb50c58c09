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
use futures::{StreamExt, stream};
use groundswell_explain::Wording;
use groundswell_protocol::facts::RolloutId;
use groundswell_release::problem::Problem;
use serde::Deserialize;
use tokio::sync::Semaphore;

use super::entrance::{self, field, known_visitor, refusal};
use super::{Peer, Site};
use crate::access::{Role, Visitor};
use crate::feed::REFRESH_EVERY;
use crate::page::{self, Address, Mode, Name, Page, View, forms};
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
        .route("/history", named(Name::History))
        .route("/changes", get(changes))
        .route("/sign", get(propose).post(sign))
        .route("/login", get(entrance::login_form).post(entrance::login))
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

async fn render(site: &Arc<Site>, visitor: &Visitor, address: &Address) -> Page {
    let latest = site.feed.latest().await;
    let Some(snapshot) = latest.snapshot else {
        return Page::without_agent(address, latest.problem.as_deref());
    };
    let rollout = address.rollout(&snapshot).filter(|_| address.page == Name::Rollout);
    let steps = match rollout {
        Some(id) => site.feed.timeline(id, &snapshot.agent, latest.problem.is_none()).await,
        None => Arc::default(),
    };
    let mode =
        if site.signing.is_some() && visitor.role == Role::Operator { Mode::Operator } else { Mode::Reader };
    let (site, address) = (Arc::clone(site), address.clone());
    let turn = DRAWING.acquire().await;
    // An agent's own tasks run on these threads too.
    let draw = move || {
        let _turn = turn;
        let wording = Wording { names: (site.names)(), ..Wording::of(&snapshot.agent.node) };
        Page::new(
            &View { snapshot: &snapshot, wording: &wording, mode, problem: latest.problem.as_deref() },
            &address,
            &steps,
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
            let page = render(&site, &visitor, &Address { page, ..address }).await;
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
    let (closing, shared) = (peer.closing.clone(), Arc::new((site, peer, headers, address)));
    let events = stream::unfold(None, move |sent: Option<Page>| {
        let shared = Arc::clone(&shared);
        async move {
            let (site, peer, headers, address) = shared.as_ref();
            if sent.is_some() {
                tokio::time::sleep(REFRESH_EVERY).await;
            }
            let page = render(site, &known_visitor(site, peer, headers)?, address).await;
            let event = Event::default().retry(REFRESH_EVERY).data(page.changes_since(sent.as_ref()));
            Some((Ok::<_, Infallible>(event), Some(page)))
        }
    });
    // nginx would otherwise wait until its buffer is full.
    ([("x-accel-buffering", "no")], Sse::new(events.take_until(closing.cancelled_owned()))).into_response()
}

fn signing<'a>(site: &'a Site, visitor: &Visitor) -> Result<&'a Signing, Problem> {
    let refuse = |why, todo| Problem::refused("nothing was signed", why, todo);
    match &site.signing {
        None => Err(refuse("this page has no key", "run `swell web` where an operator's key is")),
        Some(_) if visitor.role != Role::Operator => {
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

/// Begins the note, since all visitors sign with the same keys.
fn signature(visitor: &Visitor) -> String {
    match &visitor.name[..visitor.name.floor_char_boundary(48)] {
        "" => "from the web page".to_owned(),
        name => format!("{name}, from the web page"),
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
    let note = match field(&form, "note").unwrap_or_default().trim() {
        "" => signature(&visitor),
        note => format!("{}: {note}", signature(&visitor)),
    };
    match signing.sign(field(&form, "ticket").unwrap_or_default(), note).await {
        Ok(rollout) => Redirect::to(&format!("rollout?id={rollout}")).into_response(),
        Err(problem) => refusal(StatusCode::CONFLICT, &problem),
    }
}
