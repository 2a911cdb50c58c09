//! How a container of its own begins to get clients, and how it lets them go.

use std::io::{self, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use rustix::process::Pid;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::engine::{Engine, Inspected};
use super::options;
use super::setup::{Serving, Setup};
use crate::service::port_owner::sockets_of;
use crate::service::runner::Program;
use crate::service::{print_error, tool};

const LOOK_EVERY: Duration = Duration::from_millis(25);
const CHECK_PAUSE_MAX: Duration = Duration::from_secs(2);
/// For the engine's part in a check.
const CHECK_ALLOWANCE: Duration = Duration::from_secs(2);
const HINT_AFTER: Duration = Duration::from_secs(10);
/// Docker's resolver listens there in each container.
const RESOLVER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);
const KILLED_NOTE: &str = "container-killed";

/// What the proxy is told, a line of JSON each. The line closes when the container has ended. The proxy closes it to
/// stop the container.
#[derive(Debug, Serialize, Deserialize)]
pub enum News {
    WaitsFor(String),
    /// For each of the proxy's ports.
    Listens(Vec<SocketAddr>),
}

/// The line to the proxy, which is standard input.
pub(super) struct Proxy(Option<UnixStream>);

impl Proxy {
    pub(super) fn inherited(serving: Option<&Serving>) -> io::Result<Self> {
        let is_there = serving.is_some_and(|serving| !serving.proxied.is_empty());
        Ok(Self(
            is_there.then(|| io::stdin().as_fd().try_clone_to_owned()).transpose()?.map(UnixStream::from),
        ))
    }

    pub(super) fn is_there(&self) -> bool {
        self.0.is_some()
    }

    pub(super) fn tell(&self, news: &News) {
        if let (Some(mut line), Ok(text)) = (self.0.as_ref(), serde_json::to_string(news)) {
            // It may have gone.
            let _ = writeln!(line, "{text}");
        }
    }

    pub(super) fn hang_up(&self) {
        self.0.iter().for_each(|line| drop(line.shutdown(std::net::Shutdown::Write)));
    }

    /// Never returns without a proxy.
    pub(super) async fn has_hung_up(&self) {
        let Some(mut line) = self.0.as_ref().and_then(|line| line.try_clone().ok()) else {
            return std::future::pending().await;
        };
        let (done, ended) = tokio::sync::oneshot::channel();
        // Not one of the runtime's, which it would wait for at its end.
        std::thread::spawn(move || done.send(io::copy(&mut line, &mut io::sink())));
        let _ = ended.await;
    }
}

/// A container that runs.
pub(super) struct Started<'a> {
    pub(super) engine: &'a Engine,
    pub(super) name: &'a str,
    pub(super) program: &'a Program,
    pub(super) pid: Pid,
    pub(super) proxy: &'a Proxy,
}

impl Started<'_> {
    /// Returns when it may get clients. It is the agent that gives up.
    pub(super) async fn until_ready(&self, setup: &Setup, serving: &Serving) {
        let began = Instant::now();
        let mut pause = LOOK_EVERY;
        let mut said = (String::new(), false);
        loop {
            let not_listening = serving.proxied.first().and_then(|port| self.why_not_listening(*port));
            let why = match (not_listening, &serving.check) {
                (Some(why), _) => why,
                (_, Some((command, limit))) => match self.check(command, *limit).await {
                    Ok(()) => return,
                    Err(why) => {
                        pause = (pause * 2).clamp(LOOK_EVERY * 4, CHECK_PAUSE_MAX);
                        why
                    }
                },
                // While the old version serves, there is time to see whether it opens any port.
                (None, None)
                    if setup.own.expose.is_empty()
                        && !setup.own.names.is_empty()
                        && self.program.nonblocking =>
                {
                    if began.elapsed() >= HINT_AFTER || self.listening().is_none_or(|all| !all.is_empty()) {
                        return;
                    }
                    String::new()
                }
                // An image may expose what its program never opens.
                (None, None) if began.elapsed() < serving.within => {
                    let reasons: Option<Vec<String>> =
                        setup.own.expose.iter().map(|port| self.why_not_listening(*port)).collect();
                    let Some(why) = reasons.and_then(|all| all.into_iter().next()) else { return };
                    why
                }
                (_, None) => return,
            };
            if began.elapsed() >= HINT_AFTER && !why.is_empty() && !std::mem::replace(&mut said.1, true) {
                print_error(&format_args!("still waiting for the container: {why}"));
            }
            if why != said.0 {
                // All members may read this, so it has none of the program's output.
                self.proxy
                    .tell(&News::WaitsFor(why.split_once(": ").map_or(&*why, |(first, _)| first).to_owned()));
                said.0 = why;
            }
            sleep(if began.elapsed() < HINT_AFTER { pause } else { pause.max(LOOK_EVERY * 10) }).await;
        }
    }

    async fn check(&self, command: &[String], limit: Duration) -> Result<(), String> {
        let words = options::fill_in(command, self.program).map_err(|error| error.to_string())?;
        let ran = tool::output(
            self.engine.command().args(["exec", self.name]).args(words),
            limit + CHECK_ALLOWANCE,
        )
        .await;
        ran.map(drop).map_err(|why| {
            format!("its health check `{}` fails: {why}", command.join(" ").replace(": ", " "))
        })
    }

    /// By the kernel's own list, since a connection would leave a complaint in many a log.
    fn listening(&self) -> Option<Vec<SocketAddr>> {
        let sockets = sockets_of(self.pid)?.into_iter();
        Some(
            sockets
                .filter(|one| one.listens && one.address.ip() != RESOLVER)
                .map(|one| one.address)
                .collect(),
        )
    }

    fn why_not_listening(&self, port: u16) -> Option<String> {
        let open = self.listening()?;
        let is_reached = |address: &&SocketAddr| !address.ip().to_canonical().is_loopback();
        let mut reached = open.iter().filter(is_reached);
        if reached.clone().any(|address| address.port() == port) {
            return None;
        }
        Some(match (open.iter().find(|address| address.port() == port), reached.next()) {
            (Some(own), _) => format!("it listens on {own}, and in a container must listen on 0.0.0.0"),
            (None, Some(other)) => format!(
                "it listens on port {}, and its clients are sent to port {port} of the container",
                other.port()
            ),
            (None, None) => format!("it does not listen on port {port}"),
        })
    }

    pub(super) fn addresses(serving: &Serving, container: &Inspected) -> io::Result<Vec<SocketAddr>> {
        let own = container.addresses().first().map(|(_, own, _)| *own);
        let address = |port: &u16| match options::reaches_containers() {
            true => Ok((own.ok_or_else(|| io::Error::other("the container has no address"))?, *port).into()),
            false => Ok((Ipv4Addr::LOCALHOST, container.published(*port)?).into()),
        };
        serving.proxied.iter().map(address).collect()
    }

    /// Waits until other containers have closed their connections to it, or for its grace.
    pub(super) async fn until_unused(&self) {
        let end = Instant::now() + self.program.grace;
        while Instant::now() < end {
            // Also for a connection that is just being made.
            sleep(LOOK_EVERY * 8).await;
            let sockets = sockets_of(self.pid).unwrap_or_default();
            let is_served = |port| sockets.iter().any(|one| one.listens && one.address.port() == port);
            let mut clients = sockets
                .iter()
                .filter(|one| one.is_connected && !one.address.ip().to_canonical().is_loopback());
            if !clients.any(|one| is_served(one.address.port())) {
                return;
            }
        }
    }
}

/// For the agent, which shows it as a warning.
pub(super) fn leave_killed_note(setup: &Setup, note: &str) {
    let _ = std::fs::write(setup.service_folder().join(KILLED_NOTE), note);
}

/// What a container that had to be killed has left in its service's folder.
pub fn take_killed_note(service_folder: &Path) -> Option<String> {
    let file = service_folder.join(KILLED_NOTE);
    std::fs::read_to_string(&file).ok().filter(|note| !note.is_empty() && std::fs::remove_file(&file).is_ok())
}
