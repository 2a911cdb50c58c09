//! Finds out who asks, before any route runs, and turns a token into a cookie.

use std::sync::Arc;

use axum::Extension;
use axum::body::Bytes;
use axum::extract::{Request, State};
use axum::http::header::{
    AUTHORIZATION, CACHE_CONTROL, CONTENT_SECURITY_POLICY, COOKIE, HOST, REFERRER_POLICY, RETRY_AFTER,
    SET_COOKIE, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::middleware::Next;
use axum::response::{Html, IntoResponse, Redirect, Response};
use groundswell_release::problem::Problem;
use url::form_urlencoded;

use super::room::{self, Room};
use super::{Peer, Site};
use crate::access::{Denial, Role, Visitor};
use crate::page::forms;

/// Nothing is loaded from elsewhere, and no text can become a script.
const POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; script-src 'self'; connect-src 'self'; img-src data:; \
                      form-action 'self'; frame-ancestors 'none'; base-uri 'none'";
const COOKIE_AGE_S: u32 = 30 * 86_400;

pub(super) fn field(form: &[u8], name: &str) -> Option<String> {
    form_urlencoded::parse(form).find(|(key, _)| key == name).map(|(_, value)| value.into_owned())
}

pub(super) fn refusal(status: StatusCode, problem: &Problem) -> Response {
    (status, Html(forms::problem(problem))).into_response()
}

/// Pages on two ports of one host would otherwise replace each other's.
fn cookie_name(peer: &Peer) -> String {
    format!("groundswell-{}", peer.port)
}

/// By certificate or cookie, whichever allows more. Cheap enough to ask again while a stream runs.
pub(super) fn known_visitor(site: &Site, peer: &Peer, headers: &HeaderMap) -> Option<Visitor> {
    if site.access.is_open() {
        return Some(Visitor { role: Role::Reader, name: String::new() });
    }
    let name = cookie_name(peer);
    let lines = headers.get_all(COOKIE).iter().filter_map(|line| line.to_str().ok());
    let cookies = lines
        .flat_map(|line| line.split(';'))
        .filter_map(|pair| pair.trim().strip_prefix(&name)?.strip_prefix('='));
    let by_certificate = site.access.tls().and_then(|tls| tls.visitor(&peer.certificates));
    cookies
        .filter_map(|cookie| site.access.by_cookie(cookie))
        .chain(by_certificate)
        .max_by_key(|visitor| visitor.role)
}

pub(super) async fn guard(
    State(site): State<Arc<Site>>,
    Extension(peer): Extension<Peer>,
    request: Request,
    next: Next,
) -> Response {
    let mut response = admit(&site, &peer, request, next).await;
    for (name, value) in [
        (CONTENT_SECURITY_POLICY, POLICY),
        (CACHE_CONTROL, "no-store"),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (REFERRER_POLICY, "no-referrer"),
    ] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

async fn admit(site: &Site, peer: &Peer, mut request: Request, next: Next) -> Response {
    let [host, origin, authorization] =
        [HOST.as_str(), "sec-fetch-site", AUTHORIZATION.as_str()].map(|name| {
            request.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default().to_owned()
        });
    if site.access.is_open() && !site.access.knows_host(&host) {
        let why = format!("it has no token, and is not called {host:?}");
        let todo = "open it as localhost, or add the name to `hosts` in [web]";
        return refusal(
            StatusCode::MISDIRECTED_REQUEST,
            &Problem::refused("this page does not answer", why, todo),
        );
    }
    if request.method() == Method::POST && matches!(origin.as_str(), "cross-site" | "same-site") {
        return refusal(
            StatusCode::FORBIDDEN,
            &Problem::refused("nothing was done", "the form is another site's", "use this page's own"),
        );
    }
    let path = request.uri().path().trim_start_matches('/').to_owned();
    if path == "login" || path == "login.js" {
        return next.run(request).await;
    }
    let query = request.uri().query().unwrap_or_default().as_bytes();
    let others = form_urlencoded::parse(query).filter(|(key, _)| key != "token");
    let others = form_urlencoded::Serializer::new(String::new()).extend_pairs(others).finish();
    let here = if others.is_empty() { path } else { format!("{path}?{others}") };
    if let Some(token) = field(query, "token").filter(|_| !site.access.is_open()) {
        let again = request.uri().path_and_query().map_or("/", |target| target.as_str());
        let Room(room) = request.extensions().get().cloned().unwrap_or_default();
        return enter(site, peer, &Arrival { host: &host, room, again }, &token, &here);
    }
    let bearer = authorization.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
    let visitor = match (known_visitor(site, peer, request.headers()), bearer) {
        (Some(visitor), _) => visitor,
        (None, Some((_, token))) => match site.access.by_token(token, peer.address) {
            Ok((visitor, cookie)) => {
                // A stream checks its cookie again and again.
                let cookie = HeaderValue::try_from(format!("{}={cookie}", cookie_name(peer)));
                request.headers_mut().extend(cookie.map(|cookie| (COOKIE, cookie)));
                visitor
            }
            Err(denial) => return denied(site, Some(denial), &here),
        },
        (None, None) => return denied(site, None, &here),
    };
    request.extensions_mut().insert(visitor);
    next.run(request).await
}

fn denied(site: &Site, denial: Option<Denial>, then: &str) -> Response {
    let page = |why: Option<&str>| Html(forms::login(why, then, site.access.takes_tokens()));
    match denial {
        None => (StatusCode::UNAUTHORIZED, page(None)).into_response(),
        Some(Denial::Wrong) => {
            (StatusCode::UNAUTHORIZED, page(Some("That token is not known here."))).into_response()
        }
        Some(Denial::Wait(wait)) => {
            let seconds = wait.as_secs() + 1;
            let why = format!("Too many wrong tries came from your address. Try again in {seconds} s.");
            (StatusCode::TOO_MANY_REQUESTS, [(RETRY_AFTER, seconds.to_string())], page(Some(&why)))
                .into_response()
        }
    }
}

/// Where a token was shown.
struct Arrival<'a> {
    host: &'a str,
    room: Option<String>,
    /// The path and query that would show it again.
    again: &'a str,
}

fn enter(site: &Site, peer: &Peer, arrival: &Arrival<'_>, token: &str, then: &str) -> Response {
    match site.access.by_token(token, peer.address) {
        Ok((visitor, cookie)) => {
            let has_tls = site.access.config().certificate.is_some();
            let own = room::of_cookie(&cookie);
            // With TLS, another port would need the certificate.
            if !has_tls && room::is_loopback(arrival.host) && arrival.room.as_ref() != Some(&own) {
                // The cookie gets the folder that the browser sees, of which a proxy may hide a part.
                let up = if arrival.room.is_some() { ".." } else { "." };
                return Redirect::temporary(&format!("{up}/{own}{}", arrival.again)).into_response();
            }
            tracing::info!(from = %peer.address, name = visitor.name, role = ?visitor.role, "Somebody signed in to the web page.");
            let secure = if has_tls { "; Secure" } else { "" };
            let cookie = format!(
                "{}={cookie}; Max-Age={COOKIE_AGE_S}; HttpOnly; SameSite=Lax{secure}",
                cookie_name(peer)
            );
            let is_plain =
                then.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"?=&%+-_.*".contains(&byte));
            ([(SET_COOKIE, cookie)], Redirect::to(&format!("./{}", if is_plain { then } else { "" })))
                .into_response()
        }
        Err(denial) => denied(site, Some(denial), then),
    }
}

pub(super) async fn login_form(State(site): State<Arc<Site>>) -> Response {
    Html(forms::login(None, "", site.access.takes_tokens())).into_response()
}

pub(super) async fn login(
    State(site): State<Arc<Site>>,
    Extension(peer): Extension<Peer>,
    Extension(Room(room)): Extension<Room>,
    headers: HeaderMap,
    form: Bytes,
) -> Response {
    let host = headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let [token, then] = ["token", "then"].map(|name| field(&form, name).unwrap_or_default());
    enter(&site, &peer, &Arrival { host, room, again: "/login" }, &token, &then)
}
