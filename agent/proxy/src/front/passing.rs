//! Which instance of a service gets a request, and which one next.
//!
//! A request goes to another instance if none of it was sent. One that was sent goes again only if it merely reads and
//! has no body, and only once, since it may be what has brought the program down.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use groundswell_http::Body;
use groundswell_http::budget::Budget;
use groundswell_http::connection::Failure;
use hyper::body::{Body as _, Incoming};
use hyper::http::request::Parts;
use hyper::{Request, Response, StatusCode};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use super::instance::{CONNECT_TIMEOUT, Instance, Link, Location};
use super::table::Service;
use super::tls::TunnelTls;
use super::tunnel::Dialer;
use crate::hashed;

/// The instance whose turn comes after this long is the last to be tried.
const TRY_OTHERS_WITHIN: Duration = Duration::from_secs(10);
/// The last instance gets longer, since a slow answer is better than none.
const LAST_CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Anybody can ask for a hashed file that no machine has, so the search for one is bounded in three ways.
const SEARCH_TIME: Duration = Duration::from_secs(3);
const SEARCHES_MAX: usize = 4;
const ASKED_AT_ONCE: usize = 8;

/// A service, with its instances.
pub(super) struct Backend {
    pub(super) name: String,
    pub(super) service: Service,
    pub(super) local: Option<Arc<Instance>>,
    pub(super) remote: Vec<Arc<Instance>>,
    /// Its part of the memory for requests.
    pub(super) budget: Budget,
    turn: AtomicUsize,
    searches: Semaphore,
    /// The index in `remote` where the last search has succeeded. The page's other files are there too.
    found_at: AtomicUsize,
}

/// A response, with the connection on which its body comes.
pub(super) struct Answer {
    pub(super) response: Response<Incoming>,
    pub(super) instance: Arc<Instance>,
    pub(super) link: Link,
}

pub(super) enum Unanswered {
    /// No instance has seen any of the request.
    Unsent(Box<Request<Body>>),
    Failed(io::Error),
}

impl Backend {
    /// Takes over the remote instances of `before` that are the same, so that a dead one stays known as such.
    pub(super) fn new(
        name: &str,
        service: Service,
        budget: Budget,
        tls: Option<&TunnelTls>,
        before: &[Arc<Instance>],
    ) -> Self {
        let has_proxy = service.has_proxy;
        let local = service.local.map(|address| Instance::new(Location::Local { address, has_proxy }));
        let mut remote = Vec::new();
        for peer in &service.remote {
            if let Some(same) = before.iter().find(|instance| instance.peer() == Some(peer)) {
                remote.push(Arc::clone(same));
            } else if let Some(tls) = tls {
                let dialer = Dialer::new(peer.clone(), name, Arc::clone(&tls.client));
                remote.push(Instance::new(Location::Remote(dialer)));
            }
        }
        Self {
            name: name.to_owned(),
            service,
            local,
            remote,
            budget,
            turn: AtomicUsize::new(0),
            searches: Semaphore::new(SEARCHES_MAX),
            found_at: AtomicUsize::new(0),
        }
    }

    pub(super) fn has_instance(&self) -> bool {
        self.local.is_some() || !self.remote.is_empty()
    }

    /// Returns the instances in the order in which to try them.
    fn candidates(&self) -> Vec<&Arc<Instance>> {
        let mut order = Vec::with_capacity(self.remote.len() + 1);
        let mut unreachable = Vec::new();
        for instance in &self.remote {
            if instance.check_reachable() {
                order.push(instance);
            } else {
                unreachable.push(instance);
            }
        }
        let first = self.turn.fetch_add(1, Ordering::Relaxed) % order.len().max(1);
        order.rotate_left(first);
        if let Some(local) = &self.local {
            if !self.service.is_starting && local.check_reachable() {
                order.insert(0, local);
            } else {
                order.push(local);
            }
        }
        order.append(&mut unreachable);
        order
    }
}

/// Has one of the service's instances answer a request.
pub(super) async fn send(backend: &Backend, request: Request<Body>) -> Result<Answer, Unanswered> {
    let (head, body) = request.into_parts();
    let only_reads = head.method.is_safe() && body.is_end_stream();
    let copy = only_reads.then(|| head.clone());
    let answer = send_in_turn(backend, Request::from_parts(head, body), copy.as_ref()).await?;

    let Some(head) = copy else { return Ok(answer) };
    if backend.remote.is_empty()
        || !hashed::is_missing(&answer.response)
        || !hashed::is_hashed(head.uri.path())
    {
        return Ok(answer);
    }
    // Boxed, since the future of every request would have its size.
    let found = Box::pin(timeout(SEARCH_TIME, search(backend, &head, &answer.instance))).await;
    Ok(found.ok().flatten().unwrap_or(answer))
}

/// `copy` is the head of a request that may be sent a second time.
async fn send_in_turn(
    backend: &Backend,
    mut request: Request<Body>,
    mut copy: Option<&Parts>,
) -> Result<Answer, Unanswered> {
    let began = Instant::now();
    let version = request.version();
    let candidates = backend.candidates();
    let mut first_error = None;
    for (index, &instance) in candidates.iter().enumerate() {
        let is_last = index + 1 == candidates.len() || began.elapsed() >= TRY_OTHERS_WITHIN;
        let patience = if is_last { LAST_CONNECT_TIMEOUT } else { CONNECT_TIMEOUT };
        for is_reused in [true, false] {
            let link = if is_reused {
                instance.take_idle(version)
            } else {
                Box::pin(instance.open(version, patience)).await.ok()
            };
            let Some(mut link) = link else { continue };
            let outcome = tokio::select! {
                biased;
                outcome = link.connection.send(request) => outcome,
                error = instance.until_gone() => Err(Failure { unsent: None, error }),
            };
            request = match outcome {
                Ok(response) => return Ok(Answer { response, instance: Arc::clone(instance), link }),
                Err(Failure { unsent: Some(unsent), .. }) => *unsent,
                Err(Failure { error, .. }) => {
                    let Some(head) = copy.take() else { return Err(Unanswered::Failed(error)) };
                    first_error = Some(error);
                    Request::from_parts(head.clone(), Body::empty())
                }
            };
        }
        if is_last {
            break;
        }
    }
    Err(first_error.map_or_else(|| Unanswered::Unsent(Box::new(request)), Unanswered::Failed))
}

/// Asks the other machines for a hashed file that `asked` lacks. Early in a rollout only one of them may have it.
async fn search(backend: &Backend, head: &Parts, asked: &Arc<Instance>) -> Option<Answer> {
    let _permit = backend.searches.acquire().await.ok()?;
    let first = backend.found_at.load(Ordering::Relaxed);
    let mut left = (first..backend.remote.len()).chain(0..first);
    let mut asking = FuturesUnordered::new();
    loop {
        while asking.len() < ASKED_AT_ONCE {
            let Some(index) = left.next() else { break };
            let instance = &backend.remote[index];
            if !Arc::ptr_eq(instance, asked) && instance.check_reachable() {
                asking.push(async move { (index, fetch_file(instance, head).await) });
            }
        }
        if let (index, Some(answer)) = asking.next().await? {
            backend.found_at.store(index, Ordering::Relaxed);
            return Some(answer);
        }
    }
}

async fn fetch_file(instance: &Arc<Instance>, head: &Parts) -> Option<Answer> {
    let mut link = match instance.take_idle(head.version) {
        Some(link) => link,
        None => instance.open(head.version, CONNECT_TIMEOUT).await.ok()?,
    };
    let response = link.connection.send(Request::from_parts(head.clone(), Body::empty())).await.ok()?;
    let is_good = response.status().is_success() || response.status() == StatusCode::NOT_MODIFIED;
    if !is_good || hashed::is_missing(&response) {
        instance.put_back(link);
        return None;
    }
    Some(Answer { response, instance: Arc::clone(instance), link })
}
