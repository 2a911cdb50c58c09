//! Waits until a service's container is ready for clients and, before it is stopped, until they have left.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use groundswell_protocol::backoff::Backoff;
use rustix::process::Pid;
use tokio::time::{Instant, sleep};

use super::engine::{ContainerInfo, Engine};
use super::options;
use super::proxy_channel::{News, ProxyChannel};
use super::setup::{Serving, Setup};
use crate::service::port_owner::sockets_of;
use crate::service::runner::Program;
use crate::service::sandbox::secrets;
use crate::service::{print_error, tool};

const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// How long a start may take before the reason is printed, and polling slows down.
const SLOW_START: Duration = Duration::from_secs(10);
const SLOW_POLL_INTERVAL: Duration = Duration::from_millis(250);
const CLIENTS_POLL_INTERVAL: Duration = Duration::from_millis(200);
const SUCCESSOR_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The pause after a failed health check doubles within these bounds.
const CHECK_PAUSE_MIN: Duration = Duration::from_millis(100);
const CHECK_PAUSE_MAX: Duration = Duration::from_secs(2);
/// How much longer than its timeout a health check may take, for the engine's part in it.
const CHECK_ALLOWANCE: Duration = Duration::from_secs(2);
/// Docker's resolver listens at this address in each container.
const RESOLVER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);

/// Why a container is not ready yet.
#[derive(PartialEq, Eq)]
enum NotReady {
    /// Its definition names no port, and it has opened none so far.
    MayOpenPort,
    /// It does not listen where it must. The text says what it does instead.
    NotListening(String),
    /// Its health check failed. `error` may hold the program's output.
    CheckFailed { command: String, error: String },
    /// Its health check could not be run, since a secret in it could not be filled in.
    CheckNotRun { summary: String, why: String },
}

impl NotReady {
    /// Returns the reason for the service's own log, if there is one to give.
    fn details(&self) -> Option<String> {
        match self {
            Self::MayOpenPort => None,
            Self::NotListening(why) | Self::CheckNotRun { why, .. } => Some(why.clone()),
            Self::CheckFailed { error, .. } => Some(format!("{}: {error}", self.summary())),
        }
    }

    /// Returns the reason for the proxy. All members may read that, so it has none of the program's output.
    fn summary(&self) -> String {
        match self {
            Self::MayOpenPort => String::new(),
            Self::NotListening(why) => why.clone(),
            Self::CheckFailed { command, .. } => format!("its health check `{command}` fails"),
            Self::CheckNotRun { summary, .. } => summary.clone(),
        }
    }
}

/// A container that has started, and whose first process is `pid`.
pub(super) struct RunningContainer<'a> {
    pub(super) engine: &'a Engine,
    pub(super) name: &'a str,
    pub(super) program: &'a Program,
    pub(super) pid: Pid,
    pub(super) proxy: &'a ProxyChannel,
}

impl RunningContainer<'_> {
    /// Waits until the container may get clients, and tells the proxy why it waits. The timeout is the agent's.
    pub(super) async fn until_ready(&self, setup: &Setup, serving: &Serving) {
        let began = Instant::now();
        let mut pause = POLL_INTERVAL;
        let mut backoff = Backoff::new(CHECK_PAUSE_MIN, CHECK_PAUSE_MAX);
        let mut last_reason = NotReady::MayOpenPort;
        let mut has_printed = false;
        while let Err(reason) = self.check_ready(setup, serving, began).await {
            if matches!(reason, NotReady::CheckFailed { .. } | NotReady::CheckNotRun { .. }) {
                pause = backoff.next_pause();
            }

            let is_slow = began.elapsed() >= SLOW_START;
            if is_slow
                && !has_printed
                && let Some(why) = reason.details()
            {
                has_printed = true;
                print_error(&format_args!("still waiting for the container: {why}"));
            }
            if reason != last_reason {
                self.proxy.send(&News::WaitsFor(reason.summary()));
                last_reason = reason;
            }
            sleep(if is_slow { pause.max(SLOW_POLL_INTERVAL) } else { pause }).await;
        }
    }

    /// Looks once whether the container is ready. `began` is the start of the wait.
    async fn check_ready(&self, setup: &Setup, serving: &Serving, began: Instant) -> Result<(), NotReady> {
        if let Some(port) = serving.proxied.first()
            && let Some(why) = self.why_not_listening(*port)
        {
            return Err(NotReady::NotListening(why));
        }
        if let Some((command, timeout)) = &serving.check {
            return self.run_health_check(command, *timeout).await;
        }

        // While the old version serves, there is time to see whether it opens any port.
        let exposed = &setup.container.expose;
        let overlaps_old_version = self.program.nonblocking;
        if exposed.is_empty() && !setup.container.names.is_empty() && overlaps_old_version {
            let keeps_waiting =
                began.elapsed() < SLOW_START && self.listening().is_some_and(|open| open.is_empty());
            return if keeps_waiting { Err(NotReady::MayOpenPort) } else { Ok(()) };
        }

        // An image may expose what its program never opens, so this wait has an end.
        if began.elapsed() < serving.within
            && let Some(why) = self.why_not_listening_on_any(exposed)
        {
            return Err(NotReady::NotListening(why));
        }
        Ok(())
    }

    async fn run_health_check(&self, command: &[String], timeout: Duration) -> Result<(), NotReady> {
        let words = options::fill_in_secrets(command, self.program).map_err(|error| {
            NotReady::CheckNotRun { summary: secrets::summarise(&error), why: error.to_string() }
        })?;
        let mut exec = self.engine.command();
        exec.args(["exec", self.name]).args(words);
        match tool::output(&mut exec, timeout + CHECK_ALLOWANCE).await {
            Ok(_) => Ok(()),
            Err(error) => {
                let command = command.join(" ").replace(": ", " ");
                Err(NotReady::CheckFailed { command, error: error.to_string() })
            }
        }
    }

    /// Returns where the container listens, if that can be seen. It reads the kernel's list, since many programs log a
    /// complaint about a connection that sends nothing.
    fn listening(&self) -> Option<Vec<SocketAddr>> {
        let sockets = sockets_of(self.pid)?.into_iter();
        let listeners = sockets.filter(|socket| socket.listens() && socket.local.ip() != RESOLVER);
        Some(listeners.map(|socket| socket.local).collect())
    }

    /// Returns the reason for the first of `ports`, unless the container listens on one of them.
    fn why_not_listening_on_any(&self, ports: &[u16]) -> Option<String> {
        let mut first_reason = None;
        for port in ports {
            let why = self.why_not_listening(*port)?;
            first_reason.get_or_insert(why);
        }
        first_reason
    }

    /// Says why clients cannot reach `port`. Returns `None` if they can, or if that cannot be seen.
    fn why_not_listening(&self, port: u16) -> Option<String> {
        let open = self.listening()?;
        let is_reachable = |address: &&SocketAddr| !address.ip().to_canonical().is_loopback();
        let mut reachable = open.iter().filter(is_reachable);
        if reachable.clone().any(|address| address.port() == port) {
            return None;
        }
        Some(match (open.iter().find(|address| address.port() == port), reachable.next()) {
            (Some(loopback), _) => {
                format!("it listens on {loopback}, and in a container must listen on 0.0.0.0")
            }
            (None, Some(other)) => format!(
                "it listens on port {}, and its clients are sent to port {port} of the container",
                other.port()
            ),
            (None, None) => format!("it does not listen on port {port}"),
        })
    }

    /// Waits until other containers have closed their connections to it, for at most its grace. Without a successor
    /// it waits only briefly: the service is down meanwhile, and a pool never closes its connections.
    pub(super) async fn until_unused(&self) {
        let began = Instant::now();
        let mut next_check = began + SUCCESSOR_CHECK_INTERVAL;
        while began.elapsed() < self.program.grace {
            if Instant::now() >= next_check {
                if !self.has_successor().await {
                    return;
                }
                next_check = Instant::now() + SUCCESSOR_CHECK_INTERVAL;
            }
            // Sleeping first leaves time for a connection that is just being made.
            sleep(CLIENTS_POLL_INTERVAL).await;
            let sockets = sockets_of(self.pid).unwrap_or_default();
            let is_served =
                |port| sockets.iter().any(|socket| socket.listens() && socket.local.port() == port);
            let mut clients = sockets
                .iter()
                .filter(|socket| socket.is_connected() && !socket.local.ip().to_canonical().is_loopback());
            if !clients.any(|socket| is_served(socket.local.port())) {
                return;
            }
        }
    }

    /// Whether another container of the service runs.
    async fn has_successor(&self) -> bool {
        let filter = format!("--filter=label={}", options::SERVES_LABEL);
        self.engine.containers(&[&filter]).await.is_ok_and(|all| all.len() > 1)
    }
}

/// Returns the address at which the proxy reaches the container, for each of its ports.
pub(super) fn addresses_for_proxy(
    serving: &Serving,
    container: &ContainerInfo,
) -> io::Result<Vec<SocketAddr>> {
    let container_ip = container.addresses().first().map(|address| address.ip);
    let mut addresses = Vec::new();
    for &port in &serving.proxied {
        if options::can_reach_containers() {
            let ip = container_ip.ok_or_else(|| io::Error::other("the container has no address"))?;
            addresses.push((ip, port).into());
        } else {
            addresses.push((Ipv4Addr::LOCALHOST, container.published(port)?).into());
        }
    }
    Ok(addresses)
}
