//! Follows the redirects between a service's own paths, so that a loop or a redirect to a missing page counts as a
//! failure. Paths are kept as hashes.

use std::collections::VecDeque;
use std::time::Duration;

use hyper::header::HeaderValue;
use tokio::time::Instant;

use crate::routes::RequestInfo;

const REDIRECTS_KEPT: usize = 64;
/// The longest loop that is found.
const HOPS_MAX: usize = 8;
/// How long a client may take to follow a redirect.
const FOLLOWED_WITHIN: Duration = Duration::from_secs(2);

/// The latest redirects, each as the path that was asked for and the path that it leads to.
#[derive(Default)]
pub(crate) struct RecentRedirects(VecDeque<(u64, u64)>);

impl RecentRedirects {
    /// Notes an answer, with its `Location` if it redirects. Returns whether that leads back to the same path.
    pub(crate) fn record_and_find_loop(
        &mut self,
        request: &RequestInfo,
        location: Option<&HeaderValue>,
    ) -> bool {
        let target = location.and_then(|location| request.redirected_to(location));
        if target.is_none() && self.0.is_empty() {
            return false;
        }
        let source = request.path_hash();
        self.0.retain(|(from, _)| *from != source);
        let Some(target) = target else { return false };
        if self.0.len() >= REDIRECTS_KEPT {
            self.0.pop_front();
        }
        self.0.push_back((source, target));
        let next = |path: &u64| self.0.iter().find(|(from, _)| from == path).map(|(_, to)| *to);
        std::iter::successors(Some(target), next).take(HOPS_MAX).any(|path| path == source)
    }
}

/// Redirects that clients are about to follow. Each is counted once it is known whether it leads to a page.
#[derive(Default)]
pub(crate) struct PendingRedirects(VecDeque<PendingRedirect>);

struct PendingRedirect {
    request: RequestInfo,
    target: u64,
    given_at: Instant,
}

impl PendingRedirects {
    /// Holds a request back until its redirect is followed. Returns false if it has none here, or too many are held.
    pub(crate) fn keep(&mut self, request: &RequestInfo, location: Option<&HeaderValue>) -> bool {
        let Some(target) = location.and_then(|location| request.redirected_to(location)) else {
            return false;
        };
        if self.0.len() >= REDIRECTS_KEPT {
            return false;
        }
        self.0.push_back(PendingRedirect { request: request.clone(), target, given_at: Instant::now() });
        true
    }

    /// Takes the request that was redirected to this one.
    pub(crate) fn take_origin_of(&mut self, request: &RequestInfo) -> Option<RequestInfo> {
        if self.0.is_empty() {
            return None;
        }
        let path = request.path_hash();
        let index = self.0.iter().position(|redirect| redirect.target == path)?;
        Some(self.0.remove(index)?.request)
    }

    /// Takes a request whose redirect was not followed in time. Its client may have gone on to another machine.
    pub(crate) fn take_overdue(&mut self) -> Option<RequestInfo> {
        Some(self.0.pop_front_if(|redirect| redirect.given_at.elapsed() >= FOLLOWED_WITHIN)?.request)
    }
}
