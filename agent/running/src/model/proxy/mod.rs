//! `swell model-proxy`: inherits a service's sockets, starts its server on ports of its own, and stands between the two.
//!
//! To the runners it is a service like any other, so switches, shares and adoption need nothing special.

mod answering;
mod bodies;
mod connections;

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;

use groundswell_http::Body;
use groundswell_release::definition::Answers;
use hyper::header::HOST;
use hyper::{Request, StatusCode};
use listenfd::ListenFd;
use rustix::process::{
    Pid, Resource, Rlimit, Signal, getrlimit, kill_process, kill_process_group, setrlimit,
};
use serde::{Deserialize, Serialize};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep, timeout};

use self::answering::Proxy;
use super::{client, control};
use crate::service::{expand, port_variables, print_error};

/// The hidden subcommand of `swell` that must call [`run`].
pub const PROXY_COMMAND: &str = "model-proxy";
pub const SETTINGS_VARIABLE: &str = "SWELL_MODEL_PROXY";
/// Below the kernel's range for outgoing connections, one of which could take the port while the weights load.
const SERVER_PORTS: std::ops::Range<u16> = 20_000..30_000;
const READY_PERIOD: Duration = Duration::from_millis(100);
const READY_TIMEOUT: Duration = Duration::from_secs(5);
const HINT_AFTER: Duration = Duration::from_secs(10);
/// For a server's last bytes, and the error answers to requests that it took with it.
const LAST_ANSWERS_TIME: Duration = Duration::from_millis(200);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Settings {
    /// Their names, in the order of the sockets.
    pub ports: Vec<String>,
    /// The server's variables that name a port, with that not yet filled in.
    pub environment: BTreeMap<String, String>,
    /// Without one, the server is ready when it listens.
    pub ready_path: Option<String>,
    pub answers: Answers,
    /// How long requests may take once the service is asked to end.
    pub finish_within: Duration,
}

/// Returns the server's exit code.
pub fn run(command: &[String]) -> io::Result<u8> {
    let settings =
        std::env::var(SETTINGS_VARIABLE).map_err(|_| io::Error::other("only the agent starts a proxy"))?;
    let settings: Settings = serde_json::from_str(&settings)?;
    let mut inherited = ListenFd::from_env();
    let take =
        |index| inherited.take_tcp_listener(index)?.ok_or_else(|| io::Error::other("a socket is missing"));
    let sockets = (0..settings.ports.len()).map(take).collect::<io::Result<Vec<_>>>()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let status = runtime.block_on(serve(command, settings, sockets))?;
    let code = status.code().or_else(|| Some(128 + status.signal()?));
    Ok(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1))
}

async fn serve(
    command: &[String],
    settings: Settings,
    sockets: Vec<std::net::TcpListener>,
) -> io::Result<ExitStatus> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut reloads = reload_signals()?;
    let addresses = free_addresses(sockets.len())?;
    let first = *addresses.first().ok_or_else(|| io::Error::other("a model needs a port"))?;
    let (control, direct) = (control::listen()?, TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?);
    let mut server = start_server(command, &settings, &addresses)?;
    // Only now, since some programs cannot use more descriptors than is usual.
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });

    let proxy = Arc::new(Proxy::new(first, settings.answers.clone()));
    tokio::spawn(Arc::clone(&proxy).answer_agent(control));
    let accept = async {
        wait_until_ready(first, settings.ready_path.as_deref()).await;
        proxy.set_address(direct.local_addr()?);
        connections::accept(&proxy, direct, connections::Kind::FromProxy);
        for (socket, address) in sockets.into_iter().zip(addresses) {
            socket.set_nonblocking(true)?;
            let kind =
                if address == first { connections::Kind::Model } else { connections::Kind::Other(address) };
            connections::accept(&proxy, TcpListener::from_std(socket)?, kind);
        }
        std::future::pending::<io::Result<()>>().await
    };
    let mut accept = std::pin::pin!(accept);
    loop {
        tokio::select! {
            outcome = &mut accept => outcome?,
            Some(reload) = reloads.recv() => {
                pid_of(&server).into_iter().for_each(|pid| _ = kill_process(pid, reload));
            }
            _ = terminate.recv() => break,
            status = server.wait() => {
                status.iter().for_each(|status| print_error(&format_args!("the server has ended: {status}")));
                proxy.finish(LAST_ANSWERS_TIME).await;
                return status;
            }
        }
    }
    proxy.finish(settings.finish_within).await;
    pid_of(&server).into_iter().for_each(|group| _ = kill_process_group(group, Signal::TERM));
    let status = server.wait().await;
    proxy.finish(LAST_ANSWERS_TIME).await;
    status
}

fn pid_of(server: &Child) -> Option<Pid> {
    Pid::from_raw(server.id()?.cast_signed())
}

/// Those of `reload`, which are meant for the server.
fn reload_signals() -> io::Result<tokio::sync::mpsc::Receiver<Signal>> {
    let (sender, received) = tokio::sync::mpsc::channel(1);
    for one in
        [Signal::HUP, Signal::USR1, Signal::USR2, Signal::INT, Signal::QUIT, Signal::WINCH, Signal::ALARM]
    {
        let (mut arrivals, sender) = (signal(SignalKind::from_raw(one.as_raw()))?, sender.clone());
        tokio::spawn(
            async move { while arrivals.recv().await.is_some() && sender.send(one).await.is_ok() {} },
        );
    }
    Ok(received)
}

fn free_addresses(count: usize) -> io::Result<Vec<SocketAddr>> {
    let skipped =
        getrandom::u32().map_err(|error| io::Error::other(error.to_string()))? as usize % SERVER_PORTS.len();
    let ports = SERVER_PORTS.cycle().skip(skipped).take(SERVER_PORTS.len());
    let all = ports.map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
    let free: Vec<_> =
        all.filter(|address| std::net::TcpListener::bind(address).is_ok()).take(count).collect();
    (free.len() == count)
        .then_some(free)
        .ok_or_else(|| io::Error::other("no port from 20000 to 29999 is free"))
}

fn start_server(command: &[String], settings: &Settings, addresses: &[SocketAddr]) -> io::Result<Child> {
    let ports = settings.ports.iter().zip(addresses);
    let variables: BTreeMap<_, _> =
        ports.flat_map(|(name, address)| port_variables(name, *address)).collect();
    let (program, arguments) =
        command.split_first().ok_or_else(|| io::Error::other("no server was named"))?;
    let mut server = Command::new(program);
    server.args(arguments.iter().map(|word| expand(word, &variables))).envs(&variables).process_group(0);
    server.envs(settings.environment.iter().map(|(name, value)| (name, expand(value, &variables))));
    for name in [SETTINGS_VARIABLE, "LISTEN_FDS", "LISTEN_FDNAMES", "LISTEN_PID", "WATCHDOG_PID"] {
        server.env_remove(name);
    }
    server.spawn().map_err(|error| io::Error::new(error.kind(), format!("cannot run {program}: {error}")))
}

/// Until then connections wait, or go to another instance.
async fn wait_until_ready(server: SocketAddr, path: Option<&str>) {
    let mut hint_at = Some(Instant::now() + HINT_AFTER);
    loop {
        let ask = async {
            let Some(path) = path else { return TcpStream::connect(server).await.map(|_| StatusCode::OK) };
            let request = Request::get(path).header(HOST, server.to_string()).body(Body::empty());
            client::send(server, request.map_err(io::Error::other)?).await.map(|answer| answer.status())
        };
        let why = match timeout(READY_TIMEOUT, ask).await.unwrap_or_else(|late| Err(late.into())) {
            Ok(status) if (200..400).contains(&status.as_u16()) => return,
            Ok(status) => status.to_string(),
            Err(error) => error.to_string(),
        };
        if hint_at.take_if(|at| Instant::now() >= *at).is_some() {
            let path = path.unwrap_or_default();
            print_error(&format_args!("still waiting for the server at {server}{path}: {why}"));
        }
        sleep(READY_PERIOD).await;
    }
}
