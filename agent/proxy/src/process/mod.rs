//! `swell proxy`: takes the service's sockets, starts the program on ports of its own, and ends the two in order.

mod container;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;

use groundswell_release::definition::{Answers, Network, PORT_VARIABLE, Passing, Protocol, variable_name};
use groundswell_running::service::inner_ports::Reservation;
use groundswell_running::service::{Descendants, expand, port_variables, print_error};
use listenfd::ListenFd;
use rustix::process::{
    Pid, Resource, Rlimit, Signal, getrlimit, kill_process, kill_process_group, setrlimit,
};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};

use crate::connections::{Target, accept};
use crate::control::{self, Report};
use crate::folder::FOLDER_COMMAND;
use crate::kept;
use crate::model::first_prompt;
use crate::readiness::{self, CLOSED_MAX, ReadyCheck};
use crate::shared::Proxy;

/// The hidden subcommands of `swell` that must call [`run`]. Units that earlier agents wrote for models name the second.
pub const PROXY_COMMAND: &str = "proxy";
pub const MODEL_PROXY_COMMAND: &str = "model-proxy";
/// Passes the [`Settings`] to the proxy, as JSON.
pub const SETTINGS_VARIABLE: &str = "SWELL_MODEL_PROXY";
/// Names a model's validation file. It is not among the [`Settings`], since a change in those restarts a running model.
pub const VALIDATION_VARIABLE: &str = "SWELL_MODEL_VALIDATION";
/// The share of a service's grace in which its requests may finish. The program needs the rest.
pub const GRACE_FOR_REQUESTS: f64 = 0.9;
/// Open requests are reported this long before they are cut, since the agent cannot ask a proxy that has ended.
const CUT_NOTICE: Duration = Duration::from_secs(2);
/// The wait status of a failed start. An error would give the code of a program that was not found.
const EXITED_WITH_1: i32 = 1 << 8;
/// How long a server that never had clients may take to end. The runner kills what is left.
const FAILED_SERVER_TIME: Duration = Duration::from_secs(5);
/// How long to wait for an ended server's last bytes, and for the error answers to requests that it took with it.
const LAST_ANSWERS_TIME: Duration = Duration::from_millis(200);

/// What the agent tells a proxy at its start.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Settings {
    /// The names of the ports, in the order of the sockets.
    pub ports: Vec<String>,
    /// The server's variables that name a port, with that not yet filled in.
    pub environment: BTreeMap<String, String>,
    /// The path on the first port that answers once the server is ready. Without one, it is ready when it listens.
    pub ready_path: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ready_headers: Vec<(String, String)>,
    /// How to read the answers, if the program serves a model.
    pub answers: Option<Answers>,
    /// How long requests may take once the service is asked to end.
    pub finish_within: Duration,
    /// The protocol of each port, by name. A model needs none: its first port is HTTP, and the others pass unread.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub passing: BTreeMap<String, Passing>,
    /// Without a `ready_path`, the first port must answer `GET /` with no server error.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub must_answer: bool,
    /// The program stands for a container, and says where that listens.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_container: bool,
    /// The proxies before this one whose headers count. `None` believes every client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trusted_proxies: Option<Vec<Network>>,
}

impl Settings {
    /// Describes the port at `index`, which the program serves at `address`.
    fn target(&self, index: usize, address: SocketAddr) -> Target {
        let protocol = if index == 0 { Protocol::Http } else { Protocol::Tcp };
        let named = self.passing.get(&self.ports[index]).copied();
        Target {
            address,
            passing: named.unwrap_or(Passing { protocol, proxy_protocol: false }),
            is_from_proxy: false,
            is_first: index == 0,
        }
    }

    /// Returns how to tell that the program serves its first port.
    fn ready_check(&self, first: Target) -> ReadyCheck<'_> {
        match &self.ready_path {
            Some(path) => ReadyCheck::Passes(path, &self.ready_headers),
            None if self.must_answer && first.passing.protocol == Protocol::Http => {
                ReadyCheck::Answers(&self.ready_headers)
            }
            None => ReadyCheck::Listens,
        }
    }

    /// Returns the name of the variable that tells the program its port at `index`.
    fn port_variable(&self, index: usize) -> String {
        if index == 0 && !self.passing.is_empty() {
            PORT_VARIABLE.to_owned()
        } else {
            variable_name("SWELL_PORT", &self.ports[index])
        }
    }
}

/// Runs `command` as the server behind this proxy, and returns its exit code.
pub fn run(command: &[String]) -> io::Result<u8> {
    let settings =
        std::env::var(SETTINGS_VARIABLE).map_err(|_| io::Error::other("only the agent starts a proxy"))?;
    let settings: Settings = serde_json::from_str(&settings)?;
    let mut inherited = ListenFd::from_env();
    let take =
        |index| inherited.take_tcp_listener(index)?.ok_or_else(|| io::Error::other("a socket is missing"));
    let sockets = (0..settings.ports.len()).map(take).collect::<io::Result<Vec<_>>>()?;

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let status = if settings.is_container {
        runtime.block_on(container::serve(command, settings, sockets))?
    } else {
        runtime.block_on(serve(command, settings, sockets))?
    };
    let code = status.code().or_else(|| Some(128 + status.signal()?));
    Ok(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1))
}

/// Starts the server, and serves clients from when it is ready until it exits, closes its port, or SIGTERM comes.
async fn serve(
    command: &[String],
    settings: Settings,
    sockets: Vec<std::net::TcpListener>,
) -> io::Result<ExitStatus> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut reloads = reload_signals()?;
    let reserved = Reservation::make(1 + sockets.len())?;
    let addresses = reserved.addresses[1..].to_vec();
    let control = control::listen()?;
    let direct = TcpListener::bind(reserved.addresses[0]).await?;
    let mut server = start_server(command, &settings, &addresses)?;
    let serves_files = command.get(1).is_some_and(|word| word == FOLDER_COMMAND);
    let proxy = start_proxy(&settings, control, serves_files);

    let serving = async {
        let targets = wait_for_ports(&proxy, &settings, addresses).await;
        if let Some(first) = targets.first() {
            let validation = std::env::var_os(VALIDATION_VARIABLE);
            first_prompt::wait_for_answer(&proxy, first.address, validation.as_deref().map(Path::new))
                .await?;
        }
        let first = accept_clients(&proxy, direct, sockets, targets)?;
        readiness::until_closed(first.address).await;
        Ok::<_, io::Error>(())
    };
    let mut serving = std::pin::pin!(serving);
    let has_closed_port = loop {
        tokio::select! {
            outcome = &mut serving => {
                if let Err(error) = outcome {
                    // The server's last output comes first, so that the reason ends the log.
                    let _ = tokio::time::timeout(FAILED_SERVER_TIME, stop_server(&mut server)).await;
                    print_error(&error);
                    return Ok(ExitStatus::from_raw(EXITED_WITH_1));
                }
                break true;
            }
            Some(reload) = reloads.recv() => {
                if let Some(pid) = pid_of(&server) {
                    let _ = kill_process(pid, reload);
                }
            }
            _ = terminate.recv() => break false,
            status = server.wait() => {
                // An exit code is passed on, and the server's own last line says more.
                if let Ok(status) = &status && status.code().is_none() {
                    print_error(&format_args!("the server has exited: {status}"));
                }
                proxy.finish(LAST_ANSWERS_TIME).await;
                proxy.report_crash().await;
                return status;
            }
        }
    };

    finish_requests(&proxy, settings.finish_within).await;
    let status = stop_server(&mut server).await;
    proxy.finish(LAST_ANSWERS_TIME).await;
    if has_closed_port {
        return Err(io::Error::other(format!(
            "the program was killed, since it has not listened for {CLOSED_MAX:?}"
        )));
    }
    status
}

/// Lets the open requests finish, and tells the agent and the log of those that do not.
async fn finish_requests(proxy: &Proxy, within: Duration) {
    let mut finishing = std::pin::pin!(proxy.finish(within));
    if tokio::time::timeout(within.saturating_sub(CUT_NOTICE), &mut finishing).await.is_ok() {
        return;
    }
    let open = proxy.state().ledger.open_requests();
    proxy.state().report.cut = open;
    finishing.await;

    let open = proxy.state().ledger.open_requests();
    if open > 0 {
        print_error(&format_args!(
            "`grace` has run out, which cuts the requests that are still open: {open}"
        ));
    }
}

/// Waits until the server is ready on its ports, and returns where to send the clients of each.
async fn wait_for_ports(proxy: &Arc<Proxy>, settings: &Settings, addresses: Vec<SocketAddr>) -> Vec<Target> {
    let mut targets = Vec::new();
    for (index, address) in addresses.into_iter().enumerate() {
        let mut target = settings.target(index, address);
        let check = if target.is_first { settings.ready_check(target) } else { ReadyCheck::Listens };
        // A model's server need not use its other ports.
        if target.is_first || settings.answers.is_none() {
            target = readiness::wait(proxy, target, check, Some(&settings.port_variable(index))).await;
        }
        targets.push(target);
    }
    targets
}

/// Sends SIGTERM to the server's process group, and waits until all its descendants have ended.
async fn stop_server(server: &mut Child) -> io::Result<ExitStatus> {
    let group = pid_of(server);
    let descendants = Descendants::watch();
    if let Some(group) = group {
        let _ = kill_process_group(group, Signal::TERM);
    }
    let status = server.wait().await;
    // A shell or npm ends at once, and the runner kills whatever outlives this proxy.
    descendants.end(group).await;
    status
}

/// Raises the limit of open files, and begins to answer the agent.
///
/// Call once the program has started, since some cannot use more descriptors than is usual.
fn start_proxy(settings: &Settings, control: tokio::net::UnixListener, serves_files: bool) -> Arc<Proxy> {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    let mut proxy = Proxy::new(settings.answers.clone(), serves_files);
    proxy.trusted.clone_from(&settings.trusted_proxies);
    proxy.kept = kept::Reader::beside(Path::new(".")).ok();
    let proxy = Arc::new(proxy);
    tokio::spawn(Arc::clone(&proxy).answer_agent(control));
    proxy
}

/// Lets clients in, and returns the first target. `direct` is for another version's proxy.
fn accept_clients(
    proxy: &Arc<Proxy>,
    direct: TcpListener,
    sockets: Vec<std::net::TcpListener>,
    targets: Vec<Target>,
) -> io::Result<Target> {
    let first = *targets.first().ok_or_else(|| io::Error::other("a proxy needs a port"))?;
    let address = direct.local_addr()?;
    proxy.state().mark_open();
    accept(proxy, direct, Target { is_from_proxy: true, ..first });
    for (socket, target) in sockets.into_iter().zip(targets) {
        socket.set_nonblocking(true)?;
        accept(proxy, TcpListener::from_std(socket)?, target);
    }

    let Report { address: ready, waits_for, .. } = &mut proxy.state().report;
    *ready = Some(address);
    *waits_for = None;
    Ok(first)
}

fn pid_of(server: &Child) -> Option<Pid> {
    Pid::from_raw(server.id()?.cast_signed())
}

/// Returns a channel with the signals that a definition's `reload` may send. They are meant for the server.
fn reload_signals() -> io::Result<tokio::sync::mpsc::Receiver<Signal>> {
    let (sender, received) = tokio::sync::mpsc::channel(1);
    for kind in
        [Signal::HUP, Signal::USR1, Signal::USR2, Signal::INT, Signal::QUIT, Signal::WINCH, Signal::ALARM]
    {
        let mut arrivals = signal(SignalKind::from_raw(kind.as_raw()))?;
        let sender = sender.clone();
        tokio::spawn(
            async move { while arrivals.recv().await.is_some() && sender.send(kind).await.is_ok() {} },
        );
    }
    Ok(received)
}

/// Starts the server, with its ports filled into its command and its variables.
fn start_server(command: &[String], settings: &Settings, addresses: &[SocketAddr]) -> io::Result<Child> {
    let ports = settings.ports.iter().zip(addresses);
    let mut variables: BTreeMap<_, _> =
        ports.flat_map(|(name, address)| port_variables(name, *address)).collect();
    if let Some(first) = addresses.first() {
        variables.insert(settings.port_variable(0), first.port().to_string());
    }
    let words: Vec<String> = command.iter().map(|word| expand(word, &variables)).collect();
    spawn(&words, |server| {
        server
            .envs(&variables)
            .envs(settings.environment.iter().map(|(name, value)| (name, expand(value, &variables))))
    })
}

/// Spawns a command in a process group of its own, without the variables that are meant for the proxy.
fn spawn(command: &[String], adjust: impl FnOnce(&mut Command) -> &mut Command) -> io::Result<Child> {
    let (program, arguments) =
        command.split_first().ok_or_else(|| io::Error::other("no server was named"))?;
    let mut server = Command::new(program);
    adjust(server.args(arguments).process_group(0));
    for name in
        [SETTINGS_VARIABLE, VALIDATION_VARIABLE, "LISTEN_FDS", "LISTEN_FDNAMES", "LISTEN_PID", "WATCHDOG_PID"]
    {
        server.env_remove(name);
    }
    server.spawn().map_err(|error| io::Error::new(error.kind(), format!("cannot run {program}: {error}")))
}
