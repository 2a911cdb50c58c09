//! Finds out who asks, before any route runs, and turns a token into a cookie.
//!
//! [`guard`] sees every request. On loopback without TLS, signing in first redirects the browser to the session's
//! *room*: a path prefix like `/~3f9a…/` that nobody can guess. The cookie is set for that path alone, since a browser
//! would otherwise send it to every port of the machine, where other users may listen. See [`room`].

use std::sync::Arc;

use axum::Extension;
use axum::body::Bytes;
use axum::extract::{Request, State};
use axum::http::header::{
    AUTHORIZATION, CACHE_CONTROL, CONTENT_SECURITY_POLICY, COOKIE, HOST, REFERRER_POLICY, RETRY_AFTER,
    SET_COOKIE, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, Uri};
use axum::middleware::Next;
use axum::response::{Html, IntoResponse, Redirect, Response};
use groundswell_release::problem::Problem;
use url::form_urlencoded;

use super::room::{self, Room};
use super::{Peer, Site};
use crate::access::{Denial, Visitor};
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

/// Names the cookie after the port. Pages on two ports of one host would otherwise replace each other's.
fn cookie_name(peer: &Peer) -> String {
    format!("groundswell-{}", peer.port)
}

/// Finds the visitor by certificate or cookie, whichever allows more. This is cheap enough to repeat while a stream
/// runs.
pub(super) fn known_visitor(site: &Site, peer: &Peer, headers: &HeaderMap) -> Option<Visitor> {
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

/// Admits or refuses a request, and adds the security headers to the response.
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

fn header<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Returns the page that a request is for, as a relative address without its token.
fn target_without_token(uri: &Uri) -> String {
    let path = uri.path().trim_start_matches('/');
    let fields = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
    let fields = fields.filter(|(key, _)| key != "token");
    let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
    if query.is_empty() { path.to_owned() } else { format!("{path}?{query}") }
}

fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = header(headers, AUTHORIZATION.as_str()).split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") { Some(token) } else { None }
}

/// Refuses the request, signs its visitor in, or passes it to its route with the [`Visitor`] attached.
async fn admit(site: &Site, peer: &Peer, mut request: Request, next: Next) -> Response {
    let host = header(request.headers(), HOST.as_str()).to_owned();
    let is_from_other_site =
        matches!(header(request.headers(), "sec-fetch-site"), "cross-site" | "same-site");
    if request.method() == Method::POST && is_from_other_site {
        return refusal(
            StatusCode::FORBIDDEN,
            &Problem::refused("nothing was done", "the form is another site's", "use this page's own"),
        );
    }
    if matches!(request.uri().path().trim_start_matches('/'), "login" | "login.js" | "logout") {
        return next.run(request).await;
    }

    let query = request.uri().query().unwrap_or_default().as_bytes();
    let here = target_without_token(request.uri());
    if let Some(token) = field(query, "token") {
        let again = request.uri().path_and_query().map_or("/", |target| target.as_str());
        let Room(room) = request.extensions().get().cloned().unwrap_or_default();
        return sign_in(site, peer, &Arrival { host: &host, room, again }, &token, &here);
    }

    if let Some(visitor) = known_visitor(site, peer, request.headers()) {
        request.extensions_mut().insert(visitor);
        return next.run(request).await;
    }

    let Some(token) = bearer_token(request.headers()) else { return denied(site, None, &here) };
    let (visitor, cookie) = match site.access.by_token(token, peer.address) {
        Ok(session) => session,
        Err(denial) => return denied(site, Some(denial), &here),
    };
    // A stream checks its cookie again and again.
    if let Ok(cookie) = HeaderValue::try_from(format!("{}={cookie}", cookie_name(peer))) {
        request.headers_mut().append(COOKIE, cookie);
    }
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
    /// The session's path prefix, if the request had one.
    room: Option<String>,
    /// The path and query that would show it again.
    again: &'a str,
}

/// Checks a token, sets its cookie, and sends the browser on to the page `then`.
fn sign_in(site: &Site, peer: &Peer, arrival: &Arrival<'_>, token: &str, then: &str) -> Response {
    let (visitor, cookie) = match site.access.by_token(token, peer.address) {
        Ok(session) => session,
        Err(denial) => return denied(site, Some(denial), then),
    };

    let has_tls = site.access.config().certificate.is_some();
    let session_room = room::of_cookie(&cookie);
    // With TLS, a listener on another port would need the certificate to get the cookie.
    let needs_room = !has_tls && room::is_loopback(arrival.host);
    if needs_room && arrival.room.as_ref() != Some(&session_room) {
        // The cookie gets the folder that the browser sees, of which a proxy may hide a part.
        let up = if arrival.room.is_some() { ".." } else { "." };
        return Redirect::temporary(&format!("{up}/{session_room}{}", arrival.again)).into_response();
    }

    tracing::info!(from = %peer.address, name = visitor.name, role = ?visitor.role, "Somebody signed in to the web page.");
    let secure = if has_tls { "; Secure" } else { "" };
    let cookie =
        format!("{}={cookie}; Max-Age={COOKIE_AGE_S}; HttpOnly; SameSite=Lax{secure}", cookie_name(peer));
    let is_plain = then.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"?=&%+-_.*".contains(&byte));
    let target = if is_plain { then } else { "" };
    ([(SET_COOKIE, cookie)], Redirect::to(&format!("./{target}"))).into_response()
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
    let host = header(&headers, HOST.as_str());
    let token = field(&form, "token").unwrap_or_default();
    let then = field(&form, "then").unwrap_or_default();
    sign_in(&site, &peer, &Arrival { host, room, again: "/login" }, &token, &then)
}

/// Removes the cookie. The form is in the folder in which it was set, so the browser takes this for the same one.
pub(super) async fn logout(Extension(peer): Extension<Peer>) -> Response {
    let cookie = format!("{}=; Max-Age=0; HttpOnly; SameSite=Lax", cookie_name(&peer));
    ([(SET_COOKIE, cookie)], Redirect::to("./")).into_response()
}
