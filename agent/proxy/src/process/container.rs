//! The proxy before a container. It connects to the container's own address, so the engine opens no port.
//!
//! Its child needs the rights of root for the engine. The proxy gives them up, and ends the child by closing their line.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::process::ExitStatus;

use groundswell_running::service::image::News;
use rustix::process::{Gid, Uid, geteuid};
use rustix::thread::{set_no_new_privs, set_thread_groups, set_thread_res_gid, set_thread_res_uid};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::unix::OwnedReadHalf;
use tokio::net::{TcpListener, UnixStream};
use tokio::signal::unix::{SignalKind, signal};

use super::{LAST_ANSWERS_TIME, Settings, begin, open, spawn};
use crate::shared::Proxy;
use crate::{control, readiness};

const NOBODY: u32 = 65_534;

pub(super) async fn serve(
    command: &[String],
    settings: Settings,
    sockets: Vec<std::net::TcpListener>,
) -> io::Result<ExitStatus> {
    let mut terminate = signal(SignalKind::terminate())?;
    let control = control::listen()?;
    let direct = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let (near, far) = std::os::unix::net::UnixStream::pair()?;
    let mut child = spawn(command, |child| child.stdin(OwnedFd::from(far)))?;
    let proxy = begin(&settings, control, false);
    give_up_root();
    near.set_nonblocking(true)?;
    let (from, mut to) = UnixStream::from_std(near)?.into_split();
    let mut news = BufReader::new(from).lines();
    let until_ended = async {
        let Some(addresses) = until_listening(&proxy, &mut news).await else { return Ok(()) };
        let mut targets: Vec<_> =
            addresses.into_iter().enumerate().map(|(index, at)| settings.target(index, at)).collect();
        let opening = async {
            if let Some(first) = targets.first_mut() {
                *first = readiness::wait(&proxy, *first, settings.sign(*first), None).await;
            }
            open(&proxy, direct, sockets, targets)?;
            std::future::pending().await
        };
        tokio::select! { failed = opening => failed, _ = news.next_line() => io::Result::Ok(()) }
    };
    let outcome = tokio::select! {
        ended = until_ended => ended,
        _ = terminate.recv() => {
            proxy.finish(settings.finish_within).await;
            Ok(())
        }
    };
    proxy.finish(LAST_ANSWERS_TIME).await;
    // It may have ended already.
    let _ = to.shutdown().await;
    outcome.and(child.wait().await)
}

/// `None` if the container ends first.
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

/// The process must have one thread. A user namespace may have no such user, and then it stays what it is.
fn give_up_root() {
    let user = Uid::from_raw(NOBODY);
    let group = Gid::from_raw(NOBODY);
    if geteuid().is_root() {
        let _ = set_thread_groups(&[])
            .and_then(|()| set_thread_res_gid(group, group, group))
            .and_then(|()| set_thread_res_uid(user, user, user))
            .and_then(|()| set_no_new_privs(true));
    }
}
