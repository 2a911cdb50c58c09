//! Messages and pipes on one wire. A frame is a kind, a pipe's number as four bytes, and the rest.
//!
//! A writer sends only what its reader has room for. So the wire is always read: a full pipe holds up neither the others
//! nor a Ctrl-C, and silence means that the other end is gone, never that it is slow.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rustix::net::sockopt::set_socket_linger;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::Message;
use super::wire::{FrameReader, FrameWriter, Wire, cut};

/// The most that a pipe takes at once.
pub const CHUNK_BYTES: usize = 32 << 10;
/// How many pipes may be open.
pub const PIPES_MAX: usize = 64;
/// An end that has sent nothing for this long is gone.
pub const SILENCE_MAX: Duration = Duration::from_secs(30);
const PING_AFTER: Duration = Duration::from_secs(5);
/// How many chunks may be on their way in one direction of a pipe. That is 2 MiB, as in OpenSSH.
pub(super) const WINDOW_CHUNKS: usize = 64;

const PING: u8 = 0;
const MESSAGE: u8 = 1;
const OPEN: u8 = 2;
/// An empty chunk is the clean end of one direction.
const CHUNK: u8 = 3;
/// The reader has taken a chunk.
const ROOM: u8 = 4;
const CLOSE: u8 = 5;

fn encode(kind: u8, pipe: u32, rest: &[u8]) -> Vec<u8> {
    [&[kind][..], &pipe.to_be_bytes()[..], rest].concat()
}

fn decode(frame: &[u8]) -> Option<(u8, u32, &[u8])> {
    let (kind, rest) = frame.split_first()?;
    let (pipe, rest) = rest.split_first_chunk()?;
    Some((*kind, u32::from_be_bytes(*pipe), rest))
}

fn not_understood() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the other end has sent what this program does not understand")
}

impl Message {
    pub fn to_frame(&self) -> Vec<u8> {
        encode(MESSAGE, 0, &serde_json::to_vec(self).expect("BUG: a message is plain data"))
    }

    pub fn from_frame(frame: &[u8]) -> io::Result<Self> {
        let Some((MESSAGE, _, json)) = decode(frame) else { return Err(not_understood()) };
        serde_json::from_slice(json).map_err(|_| not_understood())
    }
}

/// What the other end has done.
pub enum Event {
    Said(Message),
    Opened(Pipe),
}

/// One end of a line. Dropping it cuts the line and all its pipes.
pub struct Line {
    shared: Arc<Shared>,
    events: mpsc::Receiver<io::Result<Event>>,
    opened: u32,
    task: JoinHandle<()>,
}

impl Line {
    /// Begins to read and write the wire, in a task of the current runtime.
    pub fn start(wire: Wire) -> Self {
        let (outgoing, frames) = mpsc::unbounded_channel();
        let (arrived, events) = mpsc::channel(PIPES_MAX);
        let shared = Arc::new(Shared { outgoing, inlets: Mutex::default() });
        let task = tokio::spawn(carry(wire, Arc::clone(&shared), frames, arrived));
        Self { shared, events, opened: 0, task }
    }

    pub fn say(&self, message: &Message) {
        self.shared.send(message.to_frame());
    }

    /// Opens a pipe. Only the operator's end does so.
    pub fn open(&mut self) -> Pipe {
        self.opened = self.opened.wrapping_add(1);
        let pipe = self.shared.add_pipe(self.opened);
        self.shared.send(encode(OPEN, self.opened, &[]));
        pipe
    }

    /// Waits for the other end. Fails once the line is cut. Cancel-safe.
    pub async fn event(&mut self) -> io::Result<Event> {
        self.events.recv().await.ok_or_else(cut)?
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        self.task.abort();
        self.shared.inlets().clear();
    }
}

struct Shared {
    /// The pipes' windows bound this queue.
    outgoing: mpsc::UnboundedSender<Vec<u8>>,
    inlets: Mutex<BTreeMap<u32, Inlet>>,
}

/// Where the frames for one pipe go. Dropping it cuts the pipe, though what has arrived can still be read.
struct Inlet {
    chunks: mpsc::Sender<Vec<u8>>,
    room: Arc<Semaphore>,
}

impl Drop for Inlet {
    fn drop(&mut self) {
        self.room.close();
    }
}

impl Shared {
    fn inlets(&self) -> MutexGuard<'_, BTreeMap<u32, Inlet>> {
        self.inlets.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn send(&self, frame: Vec<u8>) {
        // `Line::event` reports a cut.
        let _ = self.outgoing.send(frame);
    }

    fn add_pipe(self: &Arc<Self>, number: u32) -> Pipe {
        let (sender, chunks) = mpsc::channel(WINDOW_CHUNKS);
        let room = Arc::new(Semaphore::new(WINDOW_CHUNKS));
        self.inlets().insert(number, Inlet { chunks: sender, room: Arc::clone(&room) });
        let outlet = Arc::new(Outlet { number, shared: Arc::clone(self) });
        Pipe {
            reader: PipeReader { chunks, outlet: Arc::clone(&outlet) },
            writer: PipeWriter { room, outlet },
        }
    }

    /// Frames may still come for a pipe that this end has closed. They are ignored.
    fn handle(self: &Arc<Self>, frame: &[u8]) -> io::Result<Option<Event>> {
        let (kind, number, rest) = decode(frame).ok_or_else(not_understood)?;
        match kind {
            PING => {}
            MESSAGE => return Ok(Some(Event::Said(Message::from_frame(frame)?))),
            OPEN => {
                if self.inlets().len() >= PIPES_MAX {
                    return Err(not_understood());
                }
                return Ok(Some(Event::Opened(self.add_pipe(number))));
            }
            CHUNK => {
                let queued = self.inlets().get(&number).map(|inlet| inlet.chunks.try_send(rest.to_vec()));
                if matches!(queued, Some(Err(mpsc::error::TrySendError::Full(_)))) {
                    return Err(not_understood());
                }
            }
            ROOM => {
                if let Some(inlet) = self.inlets().get(&number) {
                    inlet.room.add_permits(1);
                }
            }
            CLOSE => drop(self.inlets().remove(&number)),
            _ => return Err(not_understood()),
        }
        Ok(None)
    }
}

async fn carry(
    wire: Wire,
    shared: Arc<Shared>,
    frames: mpsc::UnboundedReceiver<Vec<u8>>,
    events: mpsc::Sender<io::Result<Event>>,
) {
    let Wire { reader, writer } = wire;
    let Err(error) = tokio::select! {
        failed = read_frames(reader, &shared, &events) => failed,
        never = write_frames(writer, frames) => Ok(never),
    };
    shared.inlets().clear();
    let _ = events.send(Err(error)).await;
}

async fn read_frames(
    mut reader: FrameReader,
    shared: &Arc<Shared>,
    events: &mpsc::Sender<io::Result<Event>>,
) -> io::Result<!> {
    loop {
        let frame = reader.receive(SILENCE_MAX).await?;
        if let Some(event) = shared.handle(&frame)? {
            events.send(Ok(event)).await.map_err(|_| cut())?;
        }
    }
}

async fn write_frames(mut writer: FrameWriter, mut frames: mpsc::UnboundedReceiver<Vec<u8>>) -> ! {
    loop {
        let queued = timeout(PING_AFTER, frames.recv()).await.ok().flatten();
        let frame = queued.unwrap_or_else(|| encode(PING, 0, &[]));
        if writer.send(&frame).await.is_err() {
            break;
        }
    }
    // The reader reports the cut, after the other end's last words.
    std::future::pending().await
}

/// Sends one pipe's frames, and closes it once both its halves are dropped.
struct Outlet {
    number: u32,
    shared: Arc<Shared>,
}

impl Outlet {
    fn send(&self, kind: u8, rest: &[u8]) {
        self.shared.send(encode(kind, self.number, rest));
    }
}

impl Drop for Outlet {
    fn drop(&mut self) {
        self.shared.inlets().remove(&self.number);
        self.send(CLOSE, &[]);
    }
}

/// Bytes in both directions, each with an end of its own.
pub struct Pipe {
    pub reader: PipeReader,
    pub writer: PipeWriter,
}

impl Pipe {
    /// Carries a connection. Unless both directions end cleanly it is reset, even if this process is killed.
    pub async fn carry(mut self, mut connection: TcpStream) -> io::Result<()> {
        set_socket_linger(&connection, Some(Duration::ZERO))?;
        connection.set_nodelay(true)?;
        let (from, mut to) = connection.split();
        let receiving = async {
            self.reader.copy_to(&mut to).await?;
            to.shutdown().await
        };
        let sending = async {
            self.writer.copy_from(from).await?;
            self.writer.finish().await
        };
        futures::future::try_join(receiving, sending).await?;
        Ok(set_socket_linger(&connection, None)?)
    }
}

pub struct PipeReader {
    chunks: mpsc::Receiver<Vec<u8>>,
    outlet: Arc<Outlet>,
}

impl PipeReader {
    /// Returns the next bytes, or `None` if the writer has finished. Any other end is an error.
    pub async fn read(&mut self) -> io::Result<Option<Vec<u8>>> {
        let chunk = self.chunks.recv().await.ok_or_else(cut)?;
        if chunk.is_empty() {
            return Ok(None);
        }
        self.outlet.send(ROOM, &[]);
        Ok(Some(chunk))
    }

    /// Copies until the writer has finished, and leaves `to` open.
    pub async fn copy_to(&mut self, to: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        while let Some(chunk) = self.read().await? {
            to.write_all(&chunk).await?;
        }
        Ok(())
    }
}

pub struct PipeWriter {
    room: Arc<Semaphore>,
    outlet: Arc<Outlet>,
}

impl PipeWriter {
    /// Sends the bytes as soon as the reader has room.
    pub async fn write(&self, bytes: &[u8]) -> io::Result<()> {
        for chunk in bytes.chunks(CHUNK_BYTES) {
            self.send(chunk).await?;
        }
        Ok(())
    }

    /// Tells the reader that it has got everything.
    pub async fn finish(&self) -> io::Result<()> {
        self.send(&[]).await
    }

    /// Copies until `from` ends, and does not finish.
    pub async fn copy_from(&self, mut from: impl AsyncRead + Unpin) -> io::Result<()> {
        let mut buffer = vec![0; CHUNK_BYTES];
        loop {
            let length = from.read(&mut buffer).await?;
            if length == 0 {
                return Ok(());
            }
            self.send(&buffer[..length]).await?;
        }
    }

    async fn send(&self, chunk: &[u8]) -> io::Result<()> {
        self.room.acquire().await.map_err(|_| cut())?.forget();
        self.outlet.send(CHUNK, chunk);
        Ok(())
    }
}
