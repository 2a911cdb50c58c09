//! Runs the proxy before a container. It connects to the container's own address, so the engine opens no port.
//!
//! Its child is the container's wrapper, which needs the rights of root for the engine. The proxy gives those up, so it
//! ends the child by closing the socket between them.

use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::process::ExitStatus;

use groundswell_running::service::image::News;
use groundswell_running::service::inner_ports::{CONTAINER_PROXY_USER, Reservation};
use rustix::process::{Gid, Uid, geteuid};
use rustix::thread::{set_no_new_privs, set_thread_groups, set_thread_res_gid, set_thread_res_uid};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::unix::OwnedReadHalf;
use tokio::net::{TcpListener, UnixStream};
use tokio::signal::unix::{SignalKind, signal};

use super::{LAST_ANSWERS_TIME, Settings, accept_clients, spawn, start_proxy};
use crate::shared::Proxy;
use crate::{control, readiness};

/// Starts the wrapper, and serves clients from when the container is ready until it ends or SIGTERM comes.
pub(super) async fn serve(
    command: &[String],
    settings: Settings,
    sockets: Vec<std::net::TcpListener>,
) -> io::Result<ExitStatus> {
    let mut terminate = signal(SignalKind::terminate())?;
    let reserved = Reservation::make(1)?;
    let control = control::listen()?;
    let direct = TcpListener::bind(reserved.addresses[0]).await?;
    let (our_end, child_end) = std::os::unix::net::UnixStream::pair()?;
    let mut child = spawn(command, |child| child.stdin(OwnedFd::from(child_end)))?;
    let proxy = start_proxy(&settings, control, false);
    give_up_root();

    our_end.set_nonblocking(true)?;
    let (reader, mut writer) = UnixStream::from_std(our_end)?.into_split();
    let mut news = BufReader::new(reader).lines();

    let until_ended = async {
        let Some(addresses) = until_listening(&proxy, &mut news).await else { return Ok(()) };
        let mut targets: Vec<_> = addresses
            .into_iter()
            .enumerate()
            .map(|(index, address)| settings.target(index, address))
            .collect();
        let opening = async {
            if let Some(first) = targets.first().copied() {
                let ready = readiness::wait(&proxy, first, settings.ready_check(first), None).await;
                // The first port may have a second socket, for IPv6.
                for target in &mut targets {
                    if target.address == first.address && target.passing == first.passing {
                        *target = ready;
                    }
                }
            }
            accept_clients(&proxy, direct, sockets, targets)?;
            std::future::pending().await
        };
        tokio::select! { failed = opening => failed, _ = news.next_line() => io::Result::Ok(()) }
    };
    let outcome = tokio::select! {
        ended = until_ended => {
            proxy.finish(LAST_ANSWERS_TIME).await;
            proxy.report_crash().await;
            ended
        }
        _ = terminate.recv() => {
            proxy.finish(settings.finish_within).await;
            proxy.finish(LAST_ANSWERS_TIME).await;
            Ok(())
        }
    };

    // It may have ended already.
    let _ = writer.shutdown().await;
    outcome.and(child.wait().await)
}

/// Waits for the container's addresses. Returns `None` if it ends first.
async fn until_listening(
    proxy: &Proxy,
    news: &mut Lines<BufReader<OwnedReadHalf>>,
) -> Option<Vec<SocketAddr>> {
    loop {
        match serde_json::from_str(&news.next_line().await.ok()??).ok()? {
            News::WaitsFor(what) => proxy.state().report.waits_for = Some(what),
            News::Listens(addresses) => return Some(addresses),
        }
    }
}

/// Switches to the user `nobody`. The process must have one thread. A user namespace may have no such user, and then it
/// stays what it is.
fn give_up_root() {
    let user = Uid::from_raw(CONTAINER_PROXY_USER);
    let group = Gid::from_raw(CONTAINER_PROXY_USER);
    if geteuid().is_root() {
        let _ = set_thread_groups(&[])
            .and_then(|()| set_thread_res_gid(group, group, group))
            .and_then(|()| set_thread_res_uid(user, user, user))
            .and_then(|()| set_no_new_privs(true));
    }
}
