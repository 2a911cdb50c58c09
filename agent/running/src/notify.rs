//! Reports the agent's state to a service manager such as systemd, by sd_notify(3).

use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// The control API is up, and the components are being opened.
pub const READY: &str = "READY=1";
/// Shutdown has begun. It may take as long as the components' grace periods.
pub const STOPPING: &str = "STOPPING=1";
/// The manager restarts the agent after three minutes without [`ALIVE`]. The agent asks for that, and not its unit, since
/// an older agent under the same unit would send nothing.
pub const WATCHDOG_ON: &str = "WATCHDOG_USEC=180000000";
pub const WATCHDOG_OFF: &str = "WATCHDOG_USEC=0";
pub const ALIVE: &str = "WATCHDOG=1";

/// Sends one of the states above. Does nothing unless `NOTIFY_SOCKET` is set.
pub fn notify(state: &str) {
    let Some(name) = std::env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty()) else { return };
    if let Err(error) = send(name.as_bytes(), state) {
        tracing::warn!("Could not send {state} to the service manager: {error}.");
    }
}

/// Sends to the socket with this path, or with this abstract name after an `@`.
pub(crate) fn send(name: &[u8], state: &str) -> io::Result<()> {
    let address = match name.strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(std::ffi::OsStr::from_bytes(name))?,
    };
    UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &address).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notifies_both_path_and_abstract_sockets() {
        let dir = tempfile::tempdir().expect("directory");
        let path = dir.path().join("socket");
        let hidden = format!("groundswell-test-{}", std::process::id());
        let abstract_name = SocketAddr::from_abstract_name(&hidden).expect("name");
        for (socket, name) in [
            (UnixDatagram::bind(&path), path.as_os_str().as_bytes().to_vec()),
            (UnixDatagram::bind_addr(&abstract_name), format!("@{hidden}").into_bytes()),
        ] {
            let socket = socket.expect("bound");
            send(&name, READY).expect("sent");
            let mut received = [0; 20];
            let length = socket.recv(&mut received).expect("heard");
            assert_eq!(&received[..length], READY.as_bytes());
        }
    }
}
