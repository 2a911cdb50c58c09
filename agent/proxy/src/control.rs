//! The protocol between the agent and its proxies, over a Unix socket.
//!
//! Every few seconds the agent sends each proxy a [`Route`], and gets a [`Report`] of what it has counted since. Both are
//! JSON, and a proxy may be older than its agent.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net as unix;
use std::sync::LazyLock;
use std::time::Duration;

use futures::future::join_all;
use groundswell_protocol::bounds::ROUTES_MAX;
use groundswell_protocol::measure::traffic::{Outcomes, RouteId, Traffic};
use groundswell_protocol::measure::{Histogram, Value};
use groundswell_release::definition::Ab;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use socket2::{Domain, SockAddr, Socket, Type};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::{sleep, timeout};

use crate::distribution::Distribution;
use crate::figures::Figures;

const MESSAGE_MAX: u64 = 64 << 10;
const MESSAGE_USUAL_BYTES: usize = 2 << 10;
const FAILING_NAMED_MAX: usize = 16;
const TIMEOUT: Duration = Duration::from_secs(2);
/// How often a proxy that has just been started is tried, until it listens.
const CONNECT_INTERVAL: Duration = Duration::from_millis(20);
/// The buckets of latency reach from 1 ms to 10 minutes.
const LATENCY_BUCKETS: i32 = 62;
const LATENCY_FACTOR: f64 = 1.25;

/// What a proxy does while two versions run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Route {
    /// The new version's proxies.
    pub to: Vec<SocketAddr>,
    /// The share of a model's requests that is also copied to the new version, in millionths.
    pub shadow: i64,
    /// Which of a model's clients the new version answers.
    pub ab: Option<Ab>,
    /// Ends each connection after its answer, so that clients that keep theirs open move too.
    pub closes: bool,
    /// Another version takes over, so nobody waits for this one's end, and idle clients get all of the grace.
    pub is_replaced: bool,
    /// The proxies of the old version, while that runs beside this one.
    pub old_version: Vec<SocketAddr>,
    /// The user of the other version, whose proxies may connect to [`Report::address`].
    pub other_user: Option<u32>,
    /// A request that only reads is given to the old version if this one fails it.
    pub repeats: bool,
    /// The version has passed a trial, so it is ready as soon as it listens.
    pub is_proven: bool,
    /// The model has lately answered within seconds, so a request that waits longer counts as unanswered.
    pub answers_quickly: bool,
    /// A stream with more tokens is counted at once, since it may never end.
    pub overlong_tokens: Option<u64>,
    /// This is no route, but asks for the [`last_report`].
    pub awaits_crash: bool,
}

/// A proxy's state, and what it has counted since its last report.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// Reaches this proxy alone, once its server is ready.
    pub address: Option<SocketAddr>,
    /// Until then, why not. It holds none of the program's output.
    pub waits_for: Option<String>,
    /// The program has clients because it listens, and has yet to give any answer. Servers like gunicorn may still
    /// fail to load the application.
    pub is_loading: bool,
    /// False from a proxy before 0.5.0, which takes any local user for the front.
    pub checks_users: bool,
    pub served: Served,
    /// The part of `served` that was for the model, and not refused. Read it with [`Self::for_model`].
    pub(crate) for_model: Option<Served>,
    /// Requests that have waited seconds for a model which may be that slow.
    pub waiting: u64,
    /// Requests that are still open as the time to finish them runs out.
    pub cut: usize,
    /// The labels and scores that a model has answered with.
    pub answers: Distribution,
    pub copies: Copies,
    /// The number of POST requests to paths that `[model]` does not name.
    pub other_posts: u64,
    /// Requests for the model that its server has refused with a status from 400 to 499.
    pub refused: u64,
    /// The names of some routes that have failed.
    pub failing: BTreeMap<RouteId, String>,
}

/// Counts the requests that the proxy's own server got.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Served {
    pub requests: u64,
    pub errors: u64,
    /// The sum of all latencies.
    pub microseconds: Value,
    /// The number of requests in each bucket of [`LATENCY_BOUNDS`].
    buckets: Vec<u64>,
    pub generated: Figures,
    /// Empty from a proxy before 0.4.0, and from a model's before 0.5.0.
    routes: BTreeMap<RouteId, Outcomes>,
}

/// Counts the requests that were copied to a model's new version, and how its answers compared.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Copies {
    pub sent: u64,
    pub failed: u64,
    pub compared: u64,
    pub agreed: u64,
}

/// The upper bound of each bucket, in microseconds.
#[expect(clippy::cast_possible_truncation, reason = "they are far below the limit")]
static LATENCY_BOUNDS: LazyLock<Vec<Value>> = LazyLock::new(|| {
    (0..LATENCY_BUCKETS - 1)
        .map(|index| (1e3 * LATENCY_FACTOR.powi(index)) as Value)
        .chain([Value::MAX])
        .collect()
});

impl Report {
    /// Returns the requests for the model. A model's proxy before 0.5.0 counts no others.
    pub fn for_model(&self) -> &Served {
        self.for_model.as_ref().unwrap_or(&self.served)
    }

    /// Adds the counts of another proxy of the same model.
    pub fn merge(&mut self, other: &Self) {
        self.for_model.get_or_insert_default().merge(other.for_model());
        self.served.merge(&other.served);
        self.answers.merge(&other.answers);
        self.copies.merge(other.copies);
        self.waiting = self.waiting.saturating_add(other.waiting);
        self.other_posts = self.other_posts.saturating_add(other.other_posts);
        self.refused = self.refused.saturating_add(other.refused);
        self.failing.extend(other.failing.clone());
    }

    /// Remembers the name of a route that has failed, unless the report has enough of them.
    pub(crate) fn name_failing(&mut self, route: RouteId, name: impl FnOnce() -> String) {
        if self.failing.len() < FAILING_NAMED_MAX {
            self.failing.entry(route).or_insert_with(name);
        }
    }
}

impl Served {
    pub(crate) fn add(&mut self, time: Duration, is_error: bool) {
        self.requests = self.requests.saturating_add(1);
        self.errors = self.errors.saturating_add(is_error.into());
        self.add_time(time);
    }

    /// Returns the counters of a route. Routes beyond the limit count as one.
    pub(crate) fn of_route(&mut self, route: RouteId) -> &mut Outcomes {
        let has_room = self.routes.len() < ROUTES_MAX || self.routes.contains_key(&route);
        self.routes.entry(if has_room { route } else { RouteId::OTHER }).or_default()
    }

    pub fn outcomes(&self, route: RouteId) -> Outcomes {
        self.routes.get(&route).copied().unwrap_or_default()
    }

    /// Takes the counts by route, and leaves only the totals.
    pub fn take_traffic(&mut self) -> Traffic {
        Traffic { routes: std::mem::take(&mut self.routes).into_iter().collect() }
    }

    /// Returns the number of recorded latencies. That includes requests that hang, or that were given up.
    pub fn timed(&self) -> u64 {
        self.buckets.iter().sum()
    }

    pub(crate) fn add_time(&mut self, time: Duration) {
        let microseconds = Value::try_from(time.as_micros()).unwrap_or(Value::MAX);
        self.microseconds = self.microseconds.saturating_add(microseconds);
        self.buckets.resize(LATENCY_BOUNDS.len(), 0);
        self.buckets[LATENCY_BOUNDS.partition_point(|bound| *bound < microseconds)] += 1;
    }

    /// What was added to the totals since it was `earlier`.
    pub fn since(&self, earlier: &Self) -> Self {
        let before = earlier.buckets.iter().chain(std::iter::repeat(&0));
        Self {
            requests: self.requests.saturating_sub(earlier.requests),
            errors: self.errors.saturating_sub(earlier.errors),
            microseconds: self.microseconds.saturating_sub(earlier.microseconds),
            generated: self.generated.since(&earlier.generated),
            buckets: self
                .buckets
                .iter()
                .zip(before)
                .map(|(now, before)| now.saturating_sub(*before))
                .collect(),
            ..Self::default()
        }
    }

    pub fn merge(&mut self, other: &Self) {
        self.requests = self.requests.saturating_add(other.requests);
        self.errors = self.errors.saturating_add(other.errors);
        self.microseconds = self.microseconds.saturating_add(other.microseconds);
        self.generated.merge(&other.generated);
        self.buckets.resize(LATENCY_BUCKETS as usize, 0);
        for (count, added) in self.buckets.iter_mut().zip(&other.buckets) {
            *count = count.saturating_add(*added);
        }
        for (route, outcomes) in &other.routes {
            self.of_route(*route).merge(outcomes);
        }
    }

    pub fn latency(&self) -> Histogram {
        Histogram {
            buckets: LATENCY_BOUNDS.iter().copied().zip(self.buckets.clone()).collect(),
            sum: Some(self.microseconds),
        }
    }
}

impl Copies {
    pub fn merge(&mut self, other: Self) {
        self.sent = self.sent.saturating_add(other.sent);
        self.failed = self.failed.saturating_add(other.failed);
        self.compared = self.compared.saturating_add(other.compared);
        self.agreed = self.agreed.saturating_add(other.agreed);
    }
}

/// Returns the name of a proxy's socket.
///
/// An abstract socket needs no folder that both users may write to. Each side checks who the other is instead. The
/// proxies of earlier agents have this name too.
fn name(pid: u32) -> String {
    format!("swell-model-proxy-{pid}")
}

async fn write(stream: &mut UnixStream, message: &impl Serialize) -> io::Result<()> {
    stream.write_all(&serde_json::to_vec(message)?).await?;
    stream.shutdown().await
}

async fn read<T: DeserializeOwned>(stream: &mut UnixStream) -> io::Result<T> {
    // A buffer that grows takes a system call for each step.
    let mut bytes = Vec::with_capacity(MESSAGE_USUAL_BYTES);
    stream.take(MESSAGE_MAX).read_to_end(&mut bytes).await?;
    Ok(serde_json::from_slice(&bytes)?)
}

/// Sends the route to the proxies with these pids, and returns the reports of those that answer. One that does not is
/// starting or has ended, which its probes show.
pub async fn ask_all(pids: Vec<u32>, route: &Route) -> Vec<Report> {
    join_all(pids.into_iter().map(|pid| exchange::<Report>(pid, route))).await.into_iter().flatten().collect()
}

/// Waits for the end of the proxy with this pid. If its program has crashed, it reports what nobody has asked it for yet.
/// A proxy before 0.6.0 sends a usual report at once.
pub async fn last_report(pid: u32) -> Option<Report> {
    let connecting = async {
        loop {
            match connect(pid).await {
                Ok(stream) => return stream,
                Err(_) => sleep(CONNECT_INTERVAL).await,
            }
        }
    };
    let mut stream = timeout(TIMEOUT, connecting).await.ok()?;
    write(&mut stream, &Route { awaits_crash: true, ..Route::default() }).await.ok()?;
    read(&mut stream).await.ok()
}

/// Connects to the socket with this name, if it is that of the process.
fn connect_by_name(name: &str, pid: u32) -> io::Result<UnixStream> {
    let socket = Socket::new(Domain::UNIX, Type::STREAM.nonblocking(), None)?;
    socket.connect(&SockAddr::unix(format!("\0{name}"))?)?;
    let stream = UnixStream::from_std(socket.into())?;
    if stream.peer_cred()?.pid() != Some(pid.cast_signed()) {
        return Err(io::Error::other("another process has the proxy's socket"));
    }
    Ok(stream)
}

/// Connects to a proxy, under either of the names that [`listen`] chooses from.
async fn connect(pid: u32) -> io::Result<UnixStream> {
    let usual = name(pid);
    let error = match connect_by_name(&usual, pid) {
        Ok(stream) => return Ok(stream),
        Err(error) => error,
    };
    let table = tokio::fs::read("/proc/net/unix").await?;
    let table = String::from_utf8_lossy(&table);
    let names = table.split_ascii_whitespace().filter_map(|word| word.strip_prefix('@'));
    let prefix = format!("{usual}-");
    let mut candidates = names.filter(|name| name.starts_with(&prefix));
    candidates.find_map(|name| connect_by_name(name, pid).ok()).ok_or(error)
}

pub(crate) async fn exchange<R: DeserializeOwned>(pid: u32, message: &impl Serialize) -> io::Result<R> {
    let mut stream = connect(pid).await?;
    let exchanged = async {
        write(&mut stream, message).await?;
        read(&mut stream).await
    };
    timeout(TIMEOUT, exchanged).await?
}

/// Opens this proxy's socket. Any user can take its usual name beforehand, which then gets a random ending.
pub(crate) fn listen() -> io::Result<UnixListener> {
    let bind = |name: &str| unix::UnixListener::bind_addr(&unix::SocketAddr::from_abstract_name(name)?);
    let usual = name(std::process::id());
    let listener = match bind(&usual) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            let ending = getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?;
            bind(&format!("{usual}-{ending:016x}"))?
        }
        outcome => outcome?,
    };
    listener.set_nonblocking(true)?;
    UnixListener::from_std(listener)
}

/// Reads the agent's message, and replies with what `make_report` returns.
pub(crate) async fn answer<M: DeserializeOwned, R: Serialize>(
    mut stream: UnixStream,
    make_report: impl FnOnce(M) -> R,
) -> io::Result<()> {
    let report = make_report(receive(&mut stream).await?);
    reply(stream, &report).await
}

/// Reads the agent's message. The agent must be root, or the proxy's own user.
pub(crate) async fn receive<M: DeserializeOwned>(stream: &mut UnixStream) -> io::Result<M> {
    if ![0, rustix::process::geteuid().as_raw()].contains(&stream.peer_cred()?.uid()) {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    timeout(TIMEOUT, read(stream)).await?
}

pub(crate) async fn reply(mut stream: UnixStream, report: &impl Serialize) -> io::Result<()> {
    timeout(TIMEOUT, write(&mut stream, report)).await?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_proxy_is_reached_although_its_usual_name_was_taken() {
        let taken = listen().unwrap();
        let listener = listen().unwrap();
        drop(taken);
        let _agent = connect(std::process::id()).await.unwrap();
        listener.accept().await.unwrap();
    }
}
