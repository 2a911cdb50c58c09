//! Finds the route that a request is counted under: its method and the pattern of its path, such as `GET /users/*`.
//! Also says which statuses count as a refusal of it.

use std::hash::{DefaultHasher, Hasher};

use groundswell_protocol::measure::traffic::RouteId;
use hyper::header::{HOST, HeaderValue};
use hyper::http::uri::Authority;
use hyper::{Method, Request, StatusCode, Uri};

use crate::hashed::is_hashed;

/// How many parts of a path tell routes apart. Deeper ones count as one.
const PARTS_MAX: usize = 6;
/// Builds put a hash into the names of such files, so each version has others.
const ASSET_ENDINGS: [&str; 7] = [".js", ".mjs", ".css", ".map", ".wasm", ".woff", ".woff2"];
const NAME_MAX: usize = 100;

/// What is kept of a request until it is counted.
#[derive(Clone)]
pub(crate) struct RequestInfo {
    method: Method,
    uri: Uri,
    host: Option<HeaderValue>,
    /// A proxy in front says that the client has not used TLS.
    is_without_tls: bool,
    pub(crate) route: RouteId,
}

impl RequestInfo {
    /// Finds a request's route. With `serves_files`, parts with digits are not taken for ids, since each path names a
    /// file.
    pub(crate) fn of<B>(request: &Request<B>, serves_files: bool) -> Self {
        let mut hasher = DefaultHasher::new();
        let mut is_pattern = false;
        hasher.write(request.method().as_str().as_bytes());
        for part in parts(request.uri().path(), serves_files) {
            hasher.write_u8(b'/');
            hasher.write(part.unwrap_or("*").as_bytes());
            is_pattern |= part.is_none();
        }
        let [a, b, c, d, ..] = hasher.finish().to_le_bytes();
        Self {
            method: request.method().clone(),
            uri: request.uri().clone(),
            host: request.headers().get(HOST).cloned(),
            is_without_tls: request.headers().get("x-forwarded-proto").is_some_and(|scheme| scheme == "http"),
            route: RouteId::new(u32::from_le_bytes([a, b, c, d]), is_pattern),
        }
    }

    /// Returns the route's name, such as `GET /users/*/orders`. It has no query and no numbers, which may be secrets.
    pub(crate) fn name(&self, serves_files: bool) -> String {
        let parts: Vec<_> = parts(self.uri.path(), serves_files).map(|part| part.unwrap_or("*")).collect();
        format!("{} /{}", self.method, parts.join("/")).chars().take(NAME_MAX).collect()
    }

    /// Returns whether this status counts as the service's refusal of the request. Other statuses from 400 to 499 are
    /// about the request's own form, which any client can choose.
    pub(crate) fn is_refused_by(&self, status: StatusCode) -> bool {
        match status.as_u16() {
            404 | 410 => !is_asset(self.uri.path()) && !is_hashed(self.uri.path()),
            400 | 401 | 402 | 403 | 405 | 409 | 415 | 422 | 429 | 451 | 501 => true,
            _ => false,
        }
    }

    pub(crate) fn is_read(&self) -> bool {
        [Method::GET, Method::HEAD].contains(&self.method)
    }

    pub(crate) fn path_hash(&self) -> u64 {
        hash_of(self.uri.path())
    }

    /// Returns the hash of the path that a redirect leads to, if a client would ask this service for it in the same
    /// way.
    pub(crate) fn redirected_to(&self, location: &HeaderValue) -> Option<u64> {
        let target = Uri::try_from(location.as_bytes()).ok()?;
        let own_host = self.host.as_ref().and_then(|host| host.to_str().ok());
        let own_host = own_host.or(self.uri.authority().map(Authority::as_str));
        let is_here = match target.authority() {
            Some(host) => own_host.is_some_and(|own| host.as_str().eq_ignore_ascii_case(own)),
            None => !target.path().starts_with("//"),
        };
        let turns_to_tls = self.is_without_tls && target.scheme_str() == Some("https");
        if is_here && self.is_read() && !turns_to_tls { Some(hash_of(target.path())) } else { None }
    }
}

fn is_asset(path: &str) -> bool {
    ASSET_ENDINGS.iter().any(|ending| path.ends_with(ending))
}

/// Splits a path at its slashes. A part that varies, such as the number of a record, is `None`.
fn parts(path: &str, serves_files: bool) -> impl Iterator<Item = Option<&str>> {
    let parts = path.split('/').filter(|part| !part.is_empty()).take(PARTS_MAX + 1).enumerate();
    parts.map(move |(index, part)| {
        let varies = !serves_files && part.bytes().any(|byte| byte.is_ascii_digit());
        (index < PARTS_MAX && !varies && !is_asset(part)).then_some(part)
    })
}

fn hash_of(path: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(path.as_bytes());
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redirects::RecentRedirects;

    fn get(target: &str) -> RequestInfo {
        RequestInfo::of(&Request::get(target).header(HOST, "shop.example").body(()).unwrap(), false)
    }

    #[test]
    fn paths_that_differ_only_in_numbers_hashes_or_the_query_are_one_route() {
        for (one, other, name) in [
            ("/users/7/orders?key=secret", "/users/8/orders", "GET /users/*/orders"),
            ("/assets/index-BxKpQwer.js", "/assets/index-AaBbCcDd.js", "GET /assets/*"),
            ("/shop/", "/shop?page=2", "GET /shop"),
        ] {
            assert_eq!(get(one).route, get(other).route);
            assert_eq!(get(one).name(false), name);
            assert_eq!(get(one).route.is_pattern(), name.contains('*'));
        }
        assert_ne!(get("/shop").route, get("/cart").route);
        assert_ne!(
            get("/shop").route,
            RequestInfo::of(&Request::post("/shop").body(()).unwrap(), false).route
        );
    }

    #[test]
    fn a_missing_asset_and_a_bad_range_are_no_refusals() {
        assert!(get("/shop").is_refused_by(StatusCode::NOT_FOUND));
        assert!(get("/app.js").is_refused_by(StatusCode::UNAUTHORIZED));
        assert!(!get("/app.js").is_refused_by(StatusCode::NOT_FOUND));
        assert!(!get("/shop").is_refused_by(StatusCode::RANGE_NOT_SATISFIABLE));
    }

    #[test]
    fn only_redirects_that_come_back_are_a_loop() {
        let mut redirects = RecentRedirects::default();
        let mut answer = |path, location: Option<&'static str>| {
            redirects.record_and_find_loop(&get(path), location.map(HeaderValue::from_static).as_ref())
        };
        assert!(answer("/shop", Some("/shop?again=1")));
        assert!(answer("/shop", Some("https://shop.example/shop")));
        assert!(!answer("/shop", Some("https://www.shop.example/shop")));
        assert!(!answer("/shop", Some("/login")));
        assert!(answer("/login", Some("/shop")));
        assert!(!answer("/login", None));
        assert!(!answer("/shop", Some("/login")));
    }
}
