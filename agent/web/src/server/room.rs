//! Keeps a session's cookie from the other ports of loopback.
//!
//! A browser sends a host's cookies to all its ports, where any user of the machine may listen. But it sends them only
//! for the folder in which they were set. So each session has its pages in a room: a folder whose name nobody can guess,
//! and that is told only for the token. The name alone lets nobody in.

use std::net::IpAddr;

use axum::http::{Request, Uri};

use crate::access::host_name;

const MARK: char = '~';
const DIGITS: usize = 32;

/// The room that a request was made in.
#[derive(Clone, Default)]
pub(super) struct Room(pub(super) Option<String>);

pub(super) fn of_cookie(cookie: &str) -> String {
    let name = blake3::Hash::from(blake3::derive_key("groundswell web room 1", cookie.as_bytes()));
    format!("{MARK}{}", &name.to_hex()[..DIGITS])
}

/// Whether a `Host` header names loopback. Under another name, the browser talks to a proxy.
pub(super) fn is_loopback(host: &str) -> bool {
    let name = host_name(host);
    name == "localhost"
        || name.ends_with(".localhost")
        || name.parse::<IpAddr>().is_ok_and(|address| address.to_canonical().is_loopback())
}

/// Moves the room from the path into a [`Room`]. All links are relative, so no page knows of it.
pub(super) fn take_from<B>(request: &mut Request<B>) {
    let mut room = Room(None);
    if let Some((name, rest)) = split_room(request.uri()) {
        *request.uri_mut() = rest;
        room = Room(Some(name));
    }
    request.extensions_mut().insert(room);
}

fn split_room(uri: &Uri) -> Option<(String, Uri)> {
    let target = uri.path_and_query()?.as_str().strip_prefix('/')?;
    let (name, rest) = target.split_at_checked(1 + DIGITS)?;
    if !name.starts_with(MARK) || !rest.starts_with('/') {
        return None;
    }
    Some((name.to_owned(), rest.parse().ok()?))
}
