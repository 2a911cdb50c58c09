//! Listens on the system's D-Bus for what a device must know: from NetworkManager whether its connection is up or
//! metered, and from logind when it sleeps.

use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use tokio::process::{Child, Command};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use zbus::message::Message;

use super::connection::{Connection, Inbox};

const SOCKET: &str = "/run/dbus/system_bus_socket";
const NETWORK: &str = "org.freedesktop.NetworkManager";
const NETWORK_PATH: &str = "/org/freedesktop/NetworkManager";
const LOGIN_PATH: &str = "/org/freedesktop/login1";
/// `NM_METERED_YES` and `NM_METERED_GUESS_YES`, which is a modem or a phone's hotspot.
const METERED: [u32; 2] = [1, 3];
/// `NM_STATE_CONNECTED_SITE`; above it is the internet.
const CONNECTED: u32 = 60;
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long sleep is put off, for a last check-in with the fleet. logind waits five seconds by default.
const SLEEP_DELAY: Duration = Duration::from_secs(2);
/// The pause before a query is repeated. Until NetworkManager has answered, what it said last holds.
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(10);
const RECONNECT_EVERY: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SystemEvent {
    Metered(bool),
    /// The network is back, or the machine has woken up.
    Online,
    Sleeping,
}

/// Sends events until it is dropped. The first says whether the connection is metered; it says no if nobody can tell.
pub async fn watch(events: mpsc::Sender<SystemEvent>) {
    let mut is_first = true;
    loop {
        let ended = follow(&events, &mut is_first).await;
        tracing::debug!(?ended, "no connection to the system bus");
        if std::mem::take(&mut is_first) {
            let _ = events.send(SystemEvent::Metered(false)).await;
        }
        sleep(RECONNECT_EVERY).await;
    }
}

/// Connects to the bus, and has the signals of NetworkManager and logind delivered to `inbox`.
async fn connect(inbox: &Inbox) -> io::Result<Connection> {
    let bus = timeout(CALL_TIMEOUT, Connection::at(&socket_path())).await??;
    let to_bus = |method| {
        Message::method_call("/org/freedesktop/DBus", method)
            .destination("org.freedesktop.DBus")
            .interface("org.freedesktop.DBus")
    };
    call(&bus, to_bus("Hello").build(&())).await?;

    for (sender, path, member) in [
        (NETWORK, NETWORK_PATH, "PropertiesChanged"),
        ("org.freedesktop.login1", LOGIN_PATH, "PrepareForSleep"),
    ] {
        bus.subscribe(path, inbox);
        let rule = format!("type='signal',sender='{sender}',path='{path}',member='{member}'");
        call(&bus, to_bus("AddMatch").build(&(rule.as_str(),))).await?;
    }
    Ok(bus)
}

/// Sends the events of one connection to the bus, until that fails. `is_first` is set until an event has been sent.
async fn follow(events: &mpsc::Sender<SystemEvent>, is_first: &mut bool) -> io::Result<()> {
    let (inbox, mut signals) = mpsc::unbounded_channel();
    let bus = connect(&inbox).await?;
    let send = async |event| events.send(event).await.map_err(io::Error::other);
    let mut inhibitor = delay_sleep();
    let mut was_connected = true;
    loop {
        let is_metered = network_property(&bus, "Metered").await.map(|value| METERED.contains(&value));
        let is_connected = network_property(&bus, "State").await.is_none_or(|state| state >= CONNECTED);
        if std::mem::take(is_first) || is_metered.is_some() {
            send(SystemEvent::Metered(is_metered == Some(true))).await?;
        }
        if is_connected && !was_connected {
            send(SystemEvent::Online).await?;
        }
        was_connected = is_connected;

        let signal = tokio::select! {
            signal = signals.recv() => signal.flatten().ok_or(io::ErrorKind::ConnectionReset)?,
            () = sleep(ASK_AGAIN_AFTER), if is_metered.is_none() => continue,
        };
        // Any user may send this connection a signal, but only the bus passes on one without a destination.
        let is_from_logind = signal.header().path().is_some_and(|path| path.as_str() == LOGIN_PATH)
            && signal.header().destination().is_none();

        // `PrepareForSleep` carries true before the sleep, and false after it.
        match signal.body().deserialize::<bool>() {
            Ok(true) if is_from_logind => {
                send(SystemEvent::Sleeping).await?;
                sleep(SLEEP_DELAY).await;
                drop(inhibitor.take());
            }
            Ok(false) if is_from_logind => {
                inhibitor = delay_sleep();
                send(SystemEvent::Online).await?;
            }
            _ => {}
        }
    }
}

fn socket_path() -> PathBuf {
    let address = std::env::var("DBUS_SYSTEM_BUS_ADDRESS").unwrap_or_default();
    address.strip_prefix("unix:path=").and_then(|rest| rest.split([',', ';']).next()).unwrap_or(SOCKET).into()
}

async fn call(bus: &Connection, message: zbus::Result<Message>) -> io::Result<Message> {
    let (inbox, mut replies) = mpsc::unbounded_channel();
    bus.send(message.map_err(io::Error::other)?, &inbox);
    timeout(CALL_TIMEOUT, replies.recv())
        .await?
        .flatten()
        .ok_or_else(|| io::ErrorKind::ConnectionReset.into())
}

/// Reads a property of NetworkManager, without starting it. Returns `None` if it does not run.
async fn network_property(bus: &Connection, name: &str) -> Option<u32> {
    let get = Message::method_call(NETWORK_PATH, "Get")
        .destination(NETWORK)
        .interface("org.freedesktop.DBus.Properties");
    let reply =
        call(bus, get.with_flags(zbus::message::Flags::NO_AUTO_START).build(&(NETWORK, name))).await.ok()?;
    u32::try_from(reply.body().deserialize::<zbus::Variant<'_>>().ok()?).ok()
}

/// Takes a lock that delays sleep until the child is dropped. logind waits with a sleep until `cat` has ended, which it
/// does when its input closes.
fn delay_sleep() -> Option<Child> {
    Command::new("systemd-inhibit")
        .args(["--what=sleep", "--mode=delay", "--who=groundswell", "--why=It tells its fleet", "cat"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .ok()
}
