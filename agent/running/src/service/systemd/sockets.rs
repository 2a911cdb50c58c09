//! Ports as socket units, and the agent's own descriptors for them.
//!
//! A connection that arrives while no instance runs makes systemd start the service of the socket's own name. That is
//! a placeholder without a process, which stays active. So no version is started, and the connection waits.

use std::fs::{self, File};
use std::io::{self, IoSliceMut};
use std::mem::MaybeUninit;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;
use rustix::net::sockopt::socket_acceptconn;
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, Shutdown, recvmsg};

use super::names::Label;
use super::socket_passer::{MAILBOX, SocketPasser};
use super::syntax::UnitText;
use super::units::{Units, private_folder, write_file, write_unit};
use super::watch::UnitWatch;
use crate::service::error::write_error;
use crate::service::runner::{Socket, SocketSpec};
use crate::service::{ServiceError, binding};

/// Opens a port as a new socket unit.
pub(super) async fn open(
    units: &Units,
    passer: &SocketPasser,
    spec: SocketSpec,
) -> Result<Socket, ServiceError> {
    // The agent binds first, since systemd takes no port 0, and does not tell its caller why it could not bind.
    let reserved = binding::reserve(&spec)?;
    let address =
        reserved.local_addr().map_err(|source| ServiceError::Bind { address: spec.address, source })?;

    let id = units.reserve(Label::Role("port", &spec.name), "socket").await?;
    let opened = async {
        listen(units, &id, &SocketSpec { address, ..spec.clone() }).await?;
        fetch_descriptor(units, passer, &id, &spec.name).await
    };
    match opened.await {
        Ok(listener) => Ok(Socket { id, spec, listener }),
        Err(error) => {
            units.remove(&id).await;
            Err(error)
        }
    }
}

/// Takes over the socket unit `id` of an earlier agent, if it still listens where `spec` says.
pub(super) async fn adopt(
    units: &Units,
    passer: &SocketPasser,
    id: String,
    spec: SocketSpec,
) -> Result<Option<Socket>, ServiceError> {
    if !units.exists(&id) || !UnitWatch::open(units.manager(), &id).await?.current().await?.is_up() {
        return Ok(None);
    }
    let listener = fetch_descriptor(units, passer, &id, &spec.name).await?;
    let fits = |local: SocketAddr| {
        local.ip() == spec.address.ip() && [0, local.port()].contains(&spec.address.port())
    };
    if !listener.local_addr().is_ok_and(fits) || socket_acceptconn(&listener) != Ok(true) {
        return Ok(None);
    }
    units.claim(&id);
    Ok(Some(Socket { id, spec, listener }))
}

pub(super) async fn close(units: &Units, socket: &Socket) {
    units.remove(&socket.id).await;
    // The agent's descriptor may live on. This fails only if the socket has stopped listening.
    let _ = rustix::net::shutdown(&socket.listener, Shutdown::Both);
}

/// Writes the socket unit and its placeholder, and waits until it listens.
async fn listen(units: &Units, unit: &str, spec: &SocketSpec) -> Result<(), ServiceError> {
    if let Some(placeholder) = units.names.companion(unit) {
        let mut text = UnitText::new(&format!("Placeholder for {unit}"));
        // A socket does not start while its service is active. `StopPropagatedFrom=` would need systemd 249.
        text.set("PartOf", unit).section("Service");
        text.set("Type", "oneshot").set("RemainAfterExit", true).set("ExecStop", "-true");
        write_unit(&placeholder, &text)?;
    }

    let mut text = UnitText::new(&format!("Port {} of {}", spec.name, units.names.component));
    text.section("Socket")
        .set("ListenStream", listen_stream(spec.address))
        .set("FileDescriptorName", &spec.name);
    text.set("BindIPv6Only", if spec.v6_only { "ipv6-only" } else { "both" });
    text.set("ReusePort", spec.joins).set("TriggerLimitIntervalSec", 0);
    write_unit(unit, &text)?;

    if units.start(unit).await?.job_done().await?.is_up() {
        return Ok(());
    }
    // Another process may have taken the port meanwhile.
    binding::reserve(spec)?;
    let source = io::Error::other(format!("systemd could not open it; see `journalctl -u {unit}`"));
    Err(ServiceError::Bind { address: spec.address, source })
}

/// Formats an address for `ListenStream=`. systemd wants the interface of a link-local address after the port.
fn listen_stream(address: SocketAddr) -> String {
    match address {
        SocketAddr::V6(v6) if v6.scope_id() != 0 => format!("[{}]:{}%{}", v6.ip(), v6.port(), v6.scope_id()),
        _ => address.to_string(),
    }
}

/// Gets the descriptor from a one-shot unit that inherits it.
async fn fetch_descriptor(
    units: &Units,
    passer: &SocketPasser,
    socket: &str,
    name: &str,
) -> Result<TcpListener, ServiceError> {
    let unit = units.reserve(Label::Role("pass", name), "service").await?;
    let listener = run_sender(units, passer, &unit, socket).await;
    units.remove(&unit).await;
    let listener = listener?;
    if let Ok(found) = rustix::fs::fstat(&listener) {
        write_file(&identity_file(socket), &format!("socket:[{}]", found.st_ino))?;
    }
    Ok(listener)
}

/// Runs `swell pass-sockets` as `unit`, and receives the descriptor of the socket unit `socket` from it.
async fn run_sender(
    units: &Units,
    passer: &SocketPasser,
    unit: &str,
    socket: &str,
) -> Result<TcpListener, ServiceError> {
    let folder = private_folder(unit);
    let mailbox = open_mailbox(&folder).map_err(|error| write_error(&folder, &error))?;
    let mut text = UnitText::new(&format!("Pass {socket} to the agent"));
    text.section("Service").set("Type", "oneshot").set("TimeoutStartSec", 30).set("Sockets", socket);
    // systemd sets the mode at each start, for all processes that share the socket. It must stay as it is.
    text.set("NonBlocking", is_nonblocking(socket).unwrap_or(true));
    text.set("WorkingDirectory", folder.display()).command("ExecStart", &passer.send_command()?);
    write_unit(unit, &text)?;

    units.start(unit).await?.job_done().await?;
    receive(&mailbox).ok_or_else(|| ServiceError::Machine {
        what: format!("systemd did not pass {socket} to the agent; see `journalctl -u {unit}`"),
    })
}

/// Binds the Unix socket to which the descriptor is sent. It goes through `/proc`, since the folder's own path may be
/// too long for an address.
fn open_mailbox(folder: &Path) -> io::Result<UnixDatagram> {
    let folder = File::open(folder)?;
    UnixDatagram::bind(format!("/proc/self/fd/{}/{MAILBOX}", folder.as_raw_fd()))
}

/// Takes the descriptor that waits in the mailbox, without blocking.
fn receive(mailbox: &UnixDatagram) -> Option<TcpListener> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    recvmsg(
        mailbox,
        &mut [IoSliceMut::new(&mut [0])],
        &mut control,
        RecvFlags::DONTWAIT | RecvFlags::CMSG_CLOEXEC,
    )
    .ok()?;
    let RecvAncillaryMessage::ScmRights(mut descriptors) = control.drain().next()? else { return None };
    descriptors.next().map(TcpListener::from)
}

/// Returns the path of the file that holds the socket's name in `/proc/PID/fd`.
fn identity_file(socket: &str) -> PathBuf {
    private_folder(socket).join("identity")
}

/// Reads the socket's mode from systemd's own descriptor, since a program may have changed it.
fn is_nonblocking(socket: &str) -> Option<bool> {
    let identity = PathBuf::from(fs::read_to_string(identity_file(socket)).ok()?);
    let mut descriptors = fs::read_dir("/proc/1/fd").ok()?.flatten();
    let found = descriptors.find(|entry| entry.path().read_link().is_ok_and(|target| target == identity))?;
    let details = fs::read_to_string(Path::new("/proc/1/fdinfo").join(found.file_name())).ok()?;
    let flags = details.lines().find_map(|line| line.strip_prefix("flags:"))?;
    Some(u32::from_str_radix(flags.trim(), 8).ok()? & OFlags::NONBLOCK.bits() != 0)
}
