//! `swell pass-sockets`: runs inside a unit, and passes the sockets that it inherits to the agent or to a program.

use std::ffi::OsString;
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::net::TcpListener;
use std::os::fd::AsFd;
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use command_fds::{CommandFdExt, FdMapping};
use listenfd::ListenFd;
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};

use super::syntax::path_text;
use crate::service::runner::Socket;
use crate::service::{ServiceError, own_copy};

/// The hidden subcommand of `swell` that must call [`pass_sockets`].
pub const PASS_SOCKETS_COMMAND: &str = "pass-sockets";
/// The agent's Unix socket, in the working directory.
pub(super) const MAILBOX: &str = "mailbox";
/// The descriptor of the first inherited socket: sd_listen_fds(3).
const FIRST_SOCKET: i32 = 3;

/// Without arguments, sends the one socket to the agent. With `NAME=ADDRESS… -- PROGRAM…`, becomes the program, with
/// the sockets in that order. Units of earlier agents rely on this form.
pub fn pass_sockets(arguments: impl IntoIterator<Item = OsString>) -> io::Result<()> {
    let mut inherited = ListenFd::from_env();
    let listeners = (0..inherited.len())
        .filter_map(|index| inherited.take_tcp_listener(index).transpose())
        .collect::<io::Result<Vec<_>>>()?;

    let mut arguments = arguments.into_iter();
    let order: Vec<OsString> = arguments.by_ref().take_while(|word| word != "--").collect();
    let Some(program) = arguments.next() else {
        return send_to_agent(listeners.first().ok_or_else(|| io::Error::other("no socket was inherited"))?);
    };
    let error = pass_in_order(Command::new(&program).args(arguments), listeners, &order)?.exec();
    Err(io::Error::new(error.kind(), format!("cannot run {}: {error}", program.display())))
}

/// Sends the socket's descriptor to the agent's [`MAILBOX`].
fn send_to_agent(listener: &TcpListener) -> io::Result<()> {
    let agent = UnixDatagram::unbound()?;
    agent.connect(MAILBOX)?;
    let descriptors = [listener.as_fd()];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&descriptors));
    sendmsg(&agent, &[IoSlice::new(&[0])], &mut control, SendFlags::empty())?;
    Ok(())
}

/// Makes `command` inherit the listeners in the given `order`, whose words are `NAME=ADDRESS`.
fn pass_in_order<'a>(
    command: &'a mut Command,
    mut listeners: Vec<TcpListener>,
    order: &[OsString],
) -> io::Result<&'a mut Command> {
    let mut names = Vec::new();
    let mut mappings = Vec::new();
    for (child_fd, wanted) in (FIRST_SOCKET..).zip(order) {
        let missing = || io::Error::other(format!("the socket {} was not inherited", wanted.display()));
        let (name, address) = wanted.to_str().and_then(|text| text.rsplit_once('=')).ok_or_else(missing)?;
        let is_wanted =
            |listener: &TcpListener| listener.local_addr().is_ok_and(|local| local.to_string() == address);
        let index = listeners.iter().position(is_wanted).ok_or_else(missing)?;
        mappings.push(FdMapping { parent_fd: listeners.remove(index).into(), child_fd });
        names.push(name);
    }
    command.env("LISTEN_FDS", names.len().to_string()).env("LISTEN_FDNAMES", names.join(":"));
    command.env("LISTEN_PID", std::process::id().to_string()).fd_mappings(mappings).map_err(io::Error::other)
}

/// Makes the command lines for [`pass_sockets`].
#[derive(Debug)]
pub(super) struct SocketPasser {
    /// The `swell` program.
    pub(super) shim: PathBuf,
    /// The agent's data folder.
    pub(super) data: PathBuf,
}

impl SocketPasser {
    /// Returns the command that sends a unit's socket to the agent. It works while the agent runs, even if the agent's
    /// file was replaced.
    pub(super) fn send_command(&self) -> Result<[String; 2], ServiceError> {
        let program = match self.shim.strip_prefix("/proc/self") {
            Ok(rest) => Path::new("/proc").join(std::process::id().to_string()).join(rest),
            Err(_) => self.shim.clone(),
        };
        Ok([path_text(&program)?, PASS_SOCKETS_COMMAND].map(str::to_owned))
    }

    /// Wraps `command` so that it inherits `sockets` in their order.
    ///
    /// systemd passes the sockets of several units in any order. The command must work for any user and without the
    /// agent, so it runs a copy of `swell`.
    pub(super) async fn with_ordered_sockets(
        &self,
        sockets: &[Arc<Socket>],
        command: Vec<String>,
    ) -> Result<Vec<String>, ServiceError> {
        if sockets.len() < 2 {
            return Ok(command);
        }

        let copy = own_copy(&self.shim, &self.data).await?;
        let mut words = vec![path_text(&copy)?.to_owned(), PASS_SOCKETS_COMMAND.to_owned()];
        for socket in sockets {
            let address = socket.listener.local_addr().unwrap_or(socket.spec.address);
            words.push(format!("{}={address}", socket.spec.name));
        }
        words.push("--".to_owned());
        words.extend(command);
        Ok(words)
    }
}
