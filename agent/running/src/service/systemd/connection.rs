//! D-Bus messages to and from systemd, over the socket that `systemctl` uses as root.
//!
//! That socket needs no bus daemon, and carries the signals of all units without a subscription. zbus only encodes and
//! decodes: its connection rejects the sender that systemd names there.

use std::collections::HashMap;
use std::io;
use std::num::NonZeroU32;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;
use zbus::message::{Message, PrimaryHeader};

pub(super) const PRIVATE_SOCKET: &str = "/run/systemd/private";
const FIXED_HEADER_BYTES: usize = 16;
/// The code of the header field that names a message's sender.
const SENDER_FIELD: u8 = 7;
const GREETING_MAX: u64 = 512;
const PING_PAUSE: Duration = Duration::from_millis(20);

/// Gets replies and signals in the order in which systemd sent them, and `None` when the connection ends.
pub(super) type Inbox = mpsc::UnboundedSender<Option<Message>>;

/// A connection to systemd or to a bus. A task of its own reads and writes the socket.
#[derive(Debug)]
pub(super) struct Connection {
    outgoing: mpsc::UnboundedSender<Message>,
    routes: SharedRoutes,
    _task: AbortOnDropHandle<()>,
}

/// Where incoming messages are delivered.
#[derive(Debug, Default)]
struct Routes {
    /// The callers that await a reply, by the serial number of their call.
    replies: HashMap<NonZeroU32, Inbox>,
    /// The subscribers, each with the path of the object whose signals it wants.
    signals: Vec<(String, Inbox)>,
}

/// `None` once the connection has ended.
type SharedRoutes = Arc<Mutex<Option<Routes>>>;

fn lock(routes: &SharedRoutes) -> MutexGuard<'_, Option<Routes>> {
    routes.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Connection {
    /// Connects to systemd, and waits until it answers.
    pub(super) async fn open() -> io::Result<Self> {
        let connection = Self::at(Path::new(PRIVATE_SOCKET)).await?;
        connection.ping().await?;
        Ok(connection)
    }

    /// Connects to any D-Bus socket, and authenticates.
    pub(super) async fn at(socket: &Path) -> io::Result<Self> {
        let mut stream = BufReader::new(UnixStream::connect(socket).await?);
        authenticate(&mut stream).await?;
        let (outgoing, queued) = mpsc::unbounded_channel();
        let routes = Arc::new(Mutex::new(Some(Routes::default())));
        let task = tokio::spawn(exchange(stream, queued, Arc::clone(&routes)));
        Ok(Self { outgoing, routes, _task: AbortOnDropHandle::new(task) })
    }

    /// Pings until systemd replies. It may leave a message that it read together with the handshake until the next
    /// arrives.
    async fn ping(&self) -> io::Result<()> {
        let (inbox, mut replies) = mpsc::unbounded_channel();
        loop {
            let ping = Message::method_call("/", "Ping").interface("org.freedesktop.DBus.Peer").build(&());
            self.send(ping.map_err(io::Error::other)?, &inbox);
            if let Ok(reply) = tokio::time::timeout(PING_PAUSE, replies.recv()).await {
                return reply.flatten().map(drop).ok_or(io::ErrorKind::ConnectionReset.into());
            }
        }
    }

    pub(super) fn is_open(&self) -> bool {
        lock(&self.routes).is_some()
    }

    /// Queues a call, whose reply goes to `inbox`.
    pub(super) fn send(&self, call: Message, inbox: &Inbox) {
        match &mut *lock(&self.routes) {
            Some(routes) => {
                routes.replies.insert(call.primary_header().serial_num(), inbox.clone());
                // If the task is ending, it tells the inbox.
                let _ = self.outgoing.send(call);
            }
            None => drop(inbox.send(None)),
        }
    }

    /// Has the signals of the object at `path` delivered to `inbox`.
    pub(super) fn subscribe(&self, path: &str, inbox: &Inbox) {
        match &mut *lock(&self.routes) {
            Some(routes) => {
                routes.signals.retain(|(_, inbox)| !inbox.is_closed());
                routes.signals.push((path.to_owned(), inbox.clone()));
            }
            None => drop(inbox.send(None)),
        }
    }
}

impl Routes {
    fn deliver(&mut self, message: &Message) {
        let header = message.header();
        let caller = header.reply_serial().and_then(|serial| self.replies.remove(&serial));
        let path = header.path().map(zbus::ObjectPath::as_str);
        let subscribers = self.signals.iter().filter(|(subscribed, _)| Some(subscribed.as_str()) == path);
        for inbox in subscribers.map(|(_, inbox)| inbox).chain(&caller) {
            let _ = inbox.send(Some(message.clone()));
        }
    }
}

/// Performs the D-Bus handshake, which names this process's user id in hexadecimal ASCII.
async fn authenticate(stream: &mut BufReader<UnixStream>) -> io::Result<()> {
    let user: String =
        rustix::process::geteuid().as_raw().to_string().bytes().map(|digit| format!("{digit:x}")).collect();
    stream.write_all(format!("\0AUTH EXTERNAL {user}\r\n").as_bytes()).await?;
    let mut answer = String::new();
    stream.take(GREETING_MAX).read_line(&mut answer).await?;
    if !answer.starts_with("OK ") {
        return Err(io::Error::other(format!("it answered {answer:?} to the handshake")));
    }
    stream.write_all(b"BEGIN\r\n").await
}

/// Writes calls and delivers messages until the connection ends. Then it tells every inbox.
async fn exchange(
    stream: BufReader<UnixStream>,
    mut queued: mpsc::UnboundedReceiver<Message>,
    routes: SharedRoutes,
) {
    let (mut reader, mut writer) = tokio::io::split(stream);
    let write = async {
        while let Some(call) = queued.recv().await {
            writer.write_all(call.data().bytes()).await?;
        }
        Ok(())
    };
    let read = async {
        loop {
            let message = read_message(&mut reader).await?;
            if let Some(routes) = &mut *lock(&routes) {
                routes.deliver(&message);
            }
        }
    };
    let end: io::Result<((), ())> = futures::future::try_join(write, read).await;
    tracing::debug!(?end, "the connection to systemd has ended");
    let Routes { replies, signals } = lock(&routes).take().unwrap_or_default();
    for inbox in replies.into_values().chain(signals.into_iter().map(|(_, inbox)| inbox)) {
        let _ = inbox.send(None);
    }
}

async fn read_message(reader: &mut (impl AsyncRead + Unpin)) -> io::Result<Message> {
    let mut bytes = vec![0; FIXED_HEADER_BYTES];
    reader.read_exact(&mut bytes).await?;
    // Refuses lengths beyond the limit of D-Bus.
    let (header, length) = PrimaryHeader::parse_with_len(&bytes).map_err(io::Error::other)?;
    bytes.resize(length, 0);
    reader.read_exact(&mut bytes[FIXED_HEADER_BYTES..]).await?;
    make_sender_unique(&mut bytes[FIXED_HEADER_BYTES..length - header.body_len() as usize]);
    Message::from_parts(bytes, &mut Vec::new()).map_err(io::Error::other)
}

/// Overwrites the first letter of the sender with a colon, since zbus accepts no other senders.
///
/// A header field begins at a multiple of 8 with its code and type, and a string's length and text follow.
fn make_sender_unique(fields: &mut [u8]) {
    for start in (0..fields.len()).step_by(8) {
        if let [SENDER_FIELD, 1, b's', 0, _, _, _, _, first, ..] = &mut fields[start..] {
            *first = b':';
        }
    }
}
