//! Waits until the program serves. Until then connections wait, or go to another instance or version.

use std::io;
use std::net::{Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use groundswell_http::Body;
use groundswell_running::service::{ports_below, print_error};
use hyper::header::{HOST, HeaderName, HeaderValue, USER_AGENT};
use hyper::{Request, StatusCode};
use tokio::net::TcpSocket;
use tokio::time::{Instant, sleep, timeout};

use crate::connections::Target;
use crate::shared::{Proxy, ROUTE_LIFETIME};
use crate::upstream::{Upstream, proxy_header};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
const TIMEOUT: Duration = Duration::from_secs(5);
/// How often the reason for the wait is updated. Looking for the ports that it has opened reads all of /proc.
const EXPLAIN_EVERY: Duration = Duration::from_secs(1);
/// How long a start may take before that reason is printed.
const HINT_AFTER: Duration = Duration::from_secs(10);
/// How long a program's port may stay closed. That is longer than a program takes to reload itself.
pub(crate) const CLOSED_MAX: Duration = Duration::from_secs(60);
const CLOSED_POLL_INTERVAL: Duration = Duration::from_secs(5);
const LOADING_MAX: Duration = Duration::from_secs(15);
const LOADING_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Why a program that listens may not get clients yet.
#[derive(Debug, thiserror::Error)]
pub enum NotReady {
    #[error("it listens, and has not answered within {:?}", TIMEOUT)]
    Silent,
    #[error("GET {path} is answered with {status}")]
    Status { path: String, status: StatusCode },
    #[error(
        "it listens, and GET {path} fails: {source}; if it speaks no plain HTTP, give the port protocol = \"tcp\""
    )]
    NoHttp { path: String, source: io::Error },
}

/// How far a program has come when it gets clients.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Start {
    Complete,
    /// It is only known to listen.
    Loading,
}

/// What shows that the program serves a port.
#[derive(Clone, Copy)]
pub(crate) enum ReadyCheck<'a> {
    Listens,
    /// `GET /` gets anything but a server error. Servers like gunicorn listen before they have loaded the application.
    Answers(&'a [(String, String)]),
    /// A GET of this path, with these headers, gets a status below 400.
    Passes(&'a str, &'a [(String, String)]),
}

/// Waits until the program passes `check`. Returns the target with the address at which the program listens. `variable`
/// names the port for it; a container has none, and is known to listen.
pub(crate) async fn wait(
    proxy: &Arc<Proxy>,
    target: Target,
    check: ReadyCheck<'_>,
    variable: Option<&str>,
) -> Target {
    if variable.is_none() && matches!(check, ReadyCheck::Listens) {
        return target;
    }
    let began = Instant::now();
    let mut explain_at = Instant::now();
    let mut has_hinted = false;
    loop {
        let listening = find_listener(target).await;
        let fault = match listening {
            Some(upstream) => match check_start(proxy, &upstream, check, began).await {
                Ok(start) => {
                    let address = upstream.address;
                    if start == Start::Loading {
                        proxy.state().report.is_loading = true;
                        tokio::spawn(watch_loading(Arc::clone(proxy), upstream));
                    }
                    return Target { address, ..target };
                }
                Err(why) => Some(why),
            },
            None => None,
        };

        if Instant::now() >= explain_at {
            explain_at = Instant::now() + EXPLAIN_EVERY;
            let why = match (fault, variable) {
                (Some(fault), _) => fault.to_string(),
                (None, Some(variable)) => why_not_listening(target.address, variable),
                (None, None) => {
                    format!("the machine cannot connect to it at {}: see its firewall", target.address)
                }
            };
            if began.elapsed() >= HINT_AFTER && !has_hinted {
                has_hinted = true;
                print_error(&format_args!("still waiting for the program: {why}"));
            }
            proxy.state().report.waits_for = Some(why);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns once nothing has listened there for long, as when a server has died under a wrapper that lives on.
pub(crate) async fn until_closed(address: SocketAddr) {
    let mut closed_for = Duration::ZERO;
    while closed_for < CLOSED_MAX {
        sleep(CLOSED_POLL_INTERVAL).await;
        closed_for =
            if try_to_bind(address).is_ok() { closed_for + CLOSED_POLL_INTERVAL } else { Duration::ZERO };
    }
}

/// Binds the address for a moment. That fails while a program listens, and unlike a connection it leaves no line in
/// that program's log.
fn try_to_bind(address: SocketAddr) -> io::Result<()> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.set_reuseaddr(true)?;
    socket.bind(address)
}

/// Runs the check once, and returns how far the program has come, or why it may not get clients yet.
///
/// Nobody has chosen `GET /` as a probe. So it decides only about a version on trial, and only if the old one passes
/// it.
async fn check_start(
    proxy: &Proxy,
    upstream: &Upstream,
    check: ReadyCheck<'_>,
    began: Instant,
) -> Result<Start, NotReady> {
    let asking = check_in_time(upstream, check);
    let ReadyCheck::Answers(headers) = check else {
        return asking.await.map(|()| Start::Complete);
    };

    let proven = async {
        while is_on_trial(proxy, began) {
            sleep(POLL_INTERVAL).await;
        }
    };
    let answered = tokio::select! {
        answered = asking => answered,
        () = proven => return Ok(Start::Loading),
    };
    if answered.is_err() && fails_on_old_version(proxy, headers).await {
        return Ok(Start::Loading);
    }
    answered.map(|()| Start::Complete)
}

/// Returns whether this version may be on trial. `began` is when the proxy began to wait for it.
fn is_on_trial(proxy: &Proxy, began: Instant) -> bool {
    match proxy.state().route() {
        Some(route) => !route.is_proven,
        // There is no trial without an agent, and one would have sent a route by then.
        None => began.elapsed() < ROUTE_LIFETIME,
    }
}

/// Clears `is_loading` in the report once the program answers. Any status will do. A front page may also hang or break
/// off while its database is away, so the wait has an end.
async fn watch_loading(proxy: Arc<Proxy>, upstream: Upstream) {
    let answers = async {
        while status_of(&upstream, "/", &[]).await.is_err() && !upstream.probe_http2().await.unwrap_or(false)
        {
            sleep(LOADING_POLL_INTERVAL).await;
        }
    };
    let _ = timeout(LOADING_MAX, answers).await;
    proxy.state().report.is_loading = false;
}

/// Returns whether the old version answers `GET /` with a server error, or too late.
async fn fails_on_old_version(proxy: &Proxy, headers: &[(String, String)]) -> bool {
    let Some(address) = proxy.state().next_of_old_version() else { return false };
    let status = timeout(TIMEOUT, status_of(&Upstream::new(address, None), "/", headers)).await;
    status.map_or(true, |status| status.is_ok_and(|status| status.is_server_error()))
}

/// Returns the program's address if it accepts connections. `::1` is tried too, since some programs take `localhost`
/// for that alone.
async fn find_listener(target: Target) -> Option<Upstream> {
    let other =
        target.address.ip().is_loopback().then(|| (Ipv6Addr::LOCALHOST, target.address.port()).into());
    for address in std::iter::once(target.address).chain(other) {
        // The protocol has `PROXY UNKNOWN` for probes, but gunicorn refuses that.
        let header = target.passing.proxy_protocol.then(|| proxy_header(address, address));
        let upstream = Upstream::new(address, header);
        if upstream.connect().await.is_ok() {
            return Some(upstream);
        }
    }
    None
}

/// Sends `GET /` to the proxy at `address`, which does not count it. Says why if that fails, or gets a server error.
pub async fn ask_front_page(address: SocketAddr, headers: &[(String, String)]) -> Result<(), NotReady> {
    check_in_time(&Upstream::new(address, None), ReadyCheck::Answers(headers)).await
}

async fn check_in_time(upstream: &Upstream, check: ReadyCheck<'_>) -> Result<(), NotReady> {
    timeout(TIMEOUT, run_check(upstream, check)).await.unwrap_or(Err(NotReady::Silent))
}

async fn run_check(upstream: &Upstream, check: ReadyCheck<'_>) -> Result<(), NotReady> {
    let (path, headers, first_failing_status) = match check {
        ReadyCheck::Listens => return Ok(()),
        ReadyCheck::Answers(headers) => ("/", headers, 500),
        ReadyCheck::Passes(path, headers) => (path, headers, 400),
    };
    match status_of(upstream, path, headers).await {
        // A server of gRPC may speak nothing else, and break off any other request.
        Err(_)
            if matches!(check, ReadyCheck::Answers(_)) && upstream.probe_http2().await.unwrap_or(false) =>
        {
            Ok(())
        }
        Ok(status) if status.as_u16() < first_failing_status => Ok(()),
        Ok(status) => Err(NotReady::Status { path: path.to_owned(), status }),
        Err(source) => Err(NotReady::NoHttp { path: path.to_owned(), source }),
    }
}

/// Sends `GET path`, and returns the status.
async fn status_of(upstream: &Upstream, path: &str, headers: &[(String, String)]) -> io::Result<StatusCode> {
    // An application that checks the name knows none of a container's.
    let host = SocketAddr::from((std::net::Ipv4Addr::LOCALHOST, upstream.address.port()));
    let request = Request::get(path)
        .header(HOST, if upstream.address.ip().is_loopback() { upstream.address } else { host }.to_string());
    let request = request.header(USER_AGENT, "groundswell-probe").body(Body::empty());
    let mut request = request.map_err(io::Error::other)?;
    for (name, value) in headers {
        let name = HeaderName::try_from(name).map_err(io::Error::other)?;
        request.headers_mut().insert(name, HeaderValue::try_from(value).map_err(io::Error::other)?);
    }

    let response = upstream.send_once(request).await?;
    let status = response.status();
    // A server whose answer is cut off logs an error.
    let rest = http_body_util::Limited::new(response.into_body(), 1 << 20);
    let _ = timeout(Duration::from_secs(1), http_body_util::BodyExt::collect(rest)).await;
    Ok(status)
}

/// Says what the program does instead of listening at `wanted`.
fn why_not_listening(wanted: SocketAddr, variable: &str) -> String {
    explain_listeners(&ports_below(rustix::process::getpid()), wanted, variable)
}

fn explain_listeners(listeners: &[SocketAddr], wanted: SocketAddr, variable: &str) -> String {
    // It may have begun to listen since the connection was refused.
    let on_any_address = SocketAddr::from((std::net::Ipv4Addr::UNSPECIFIED, wanted.port()));
    if listeners.contains(&wanted) || listeners.contains(&on_any_address) {
        return format!("it has accepted no connection on ${variable} yet");
    }
    match listeners.first() {
        Some(other) if other.port() == wanted.port() => {
            format!("it listens on {}, and must listen on 127.0.0.1", other.ip())
        }
        Some(other) => {
            format!("it ignores ${variable} and listens on port {}: make it use ${variable}", other.port())
        }
        None => format!("it does not listen on ${variable}"),
    }
}

#[cfg(test)]
mod tests {
    use groundswell_release::definition::Passing;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_port_counts_as_closed_only_once_its_listener_is_gone() {
        // No other test takes a port at this address meanwhile.
        let listener = TcpListener::bind("127.0.70.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        assert!(timeout(10 * CLOSED_MAX, until_closed(address)).await.is_err());
        drop(listener);
        assert!(timeout(2 * CLOSED_MAX, until_closed(address)).await.is_ok());
    }

    #[tokio::test]
    async fn a_probe_names_addresses_in_the_proxy_protocol() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let passing = Passing { proxy_protocol: true, ..Passing::default() };
        find_listener(Target { address, passing, is_from_proxy: false, is_first: true }).await.unwrap();
        let mut header = String::new();
        listener.accept().await.unwrap().0.read_to_string(&mut header).await.unwrap();
        assert_eq!(header, format!("PROXY TCP4 127.0.0.1 127.0.0.1 {0} {0}\r\n", address.port()));
    }

    #[tokio::test]
    async fn a_server_of_grpc_is_ready_although_it_answers_no_get() {
        for (first_bytes, is_ready) in
            [(&b"\0\0\0\x04\0\0\0\0\0"[..], true), (b"-ERR unknown command\r\n", false)]
        {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let upstream = Upstream::new(listener.local_addr().unwrap(), None);
            tokio::spawn(async move {
                while let Ok((mut stream, _)) = listener.accept().await {
                    let _ = stream.read(&mut [0; 1024]).await;
                    let _ = stream.write_all(first_bytes).await;
                }
            });
            assert_eq!(run_check(&upstream, ReadyCheck::Answers(&[])).await.is_ok(), is_ready);
        }
    }

    #[test]
    fn a_program_that_listens_late_is_not_told_to_listen_elsewhere() {
        let wanted = "127.0.0.1:80".parse().unwrap();
        let explain = |listener: &str| explain_listeners(&[listener.parse().unwrap()], wanted, "PORT");
        assert!(explain("127.0.0.1:80").ends_with("yet"));
        assert!(explain("0.0.0.0:80").ends_with("yet"));
        assert!(explain("[::1]:80").contains("must listen on"));
    }
}
