//! Frames on a stream, each after its length as two bytes, and their encryption between an operator and a machine.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use ed25519_dalek::{SigningKey, VerifyingKey};
use groundswell_http::Stream;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::{KeyPair, NodeId};
use snow::{Builder, HandshakeState, StatelessTransportState};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader, ReadHalf, WriteHalf};
use tokio::time::timeout;

use super::primitives::Primitives;

const NOISE: &str = "Noise_NK_25519_ChaChaPoly_SHA256";
const PROLOGUE: &[u8] = b"groundswell access 1";
const TAG_BYTES: usize = 16;
/// Either message of the handshake is a public key and a tag.
const HANDSHAKE_BYTES_MAX: usize = 128;
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(30);
const READ_BUFFER_BYTES: usize = 64 << 10;

/// A stream of frames. They are plain until a handshake, which those who only pass them on never make.
pub struct Wire {
    pub(super) reader: FrameReader,
    pub(super) writer: FrameWriter,
}

impl Wire {
    pub fn new(stream: Box<dyn Stream>) -> Self {
        let (reader, writer) = tokio::io::split(stream);
        Self {
            reader: FrameReader { stream: BufReader::with_capacity(READ_BUFFER_BYTES, reader), cipher: None },
            writer: FrameWriter { stream: writer, cipher: None, unsent: Vec::new() },
        }
    }

    /// Returns two ends that are connected in memory.
    pub fn pair() -> (Self, Self) {
        let (near, far) = tokio::io::duplex(READ_BUFFER_BYTES);
        (Self::new(Box::new(near)), Self::new(Box::new(far)))
    }

    /// Shakes hands as the operator, and returns the handshake's hash. Fails unless the other end has the machine's key.
    pub async fn encrypt_to(&mut self, machine: &NodeId) -> io::Result<Digest> {
        let key = VerifyingKey::from_bytes(&machine.0).ok().filter(|key| !key.is_weak());
        let key = key.ok_or_else(|| io::Error::other("the machine's key cannot be used for encryption"))?;
        let public = key.to_montgomery().to_bytes();
        let mut handshake = initiator(&public).map_err(not_authentic)?;
        self.send_handshake(&mut handshake).await?;
        self.receive_handshake(&mut handshake).await?;
        self.begin_encrypting(handshake)
    }

    /// Shakes hands as the machine, and returns the handshake's hash. The other end may still be anybody.
    pub async fn encrypt_as(&mut self, machine: &KeyPair) -> io::Result<Digest> {
        let secret = SigningKey::from_bytes(&machine.seed()).to_scalar_bytes();
        let mut handshake = responder(&secret).map_err(not_authentic)?;
        self.receive_handshake(&mut handshake).await?;
        self.send_handshake(&mut handshake).await?;
        self.begin_encrypting(handshake)
    }

    async fn send_handshake(&mut self, handshake: &mut HandshakeState) -> io::Result<()> {
        let mut frame = [0; HANDSHAKE_BYTES_MAX];
        let length = handshake.write_message(&[], &mut frame).map_err(not_authentic)?;
        self.send(&frame[..length]).await
    }

    async fn receive_handshake(&mut self, handshake: &mut HandshakeState) -> io::Result<()> {
        let frame = self.receive(HANDSHAKE_WITHIN).await?;
        handshake.read_message(&frame, &mut vec![0; frame.len()]).map_err(not_authentic)?;
        Ok(())
    }

    fn begin_encrypting(&mut self, handshake: HandshakeState) -> io::Result<Digest> {
        let hash = Digest::of(handshake.get_handshake_hash());
        let keys = Arc::new(handshake.into_stateless_transport_mode().map_err(not_authentic)?);
        self.reader.cipher = Some(Cipher { keys: Arc::clone(&keys), frames: 0 });
        self.writer.cipher = Some(Cipher { keys, frames: 0 });
        Ok(hash)
    }

    /// Sends a frame of less than 64 KiB. If this is cancelled, the next call completes the frame.
    pub async fn send(&mut self, frame: &[u8]) -> io::Result<()> {
        self.writer.send(frame).await
    }

    /// Waits for a frame. If this fails or is cancelled, no further frame can be read.
    pub async fn receive(&mut self, within: Duration) -> io::Result<Vec<u8>> {
        self.reader.receive(within).await
    }

    /// Passes frames both ways, until one wire ends or has been silent for that long.
    pub async fn join(&mut self, other: &mut Self, silence_max: Duration) {
        tokio::select! {
            _ = pass_on(&mut self.reader, &mut other.writer, silence_max) => {}
            _ = pass_on(&mut other.reader, &mut self.writer, silence_max) => {}
        }
    }

    /// Sends a last frame, and waits for the other end to hang up. Closing first could discard it on its way.
    pub async fn close_with(mut self, frame: &[u8], within: Duration) {
        let closing = async {
            self.writer.send(frame).await?;
            tokio::io::copy(&mut self.reader.stream, &mut tokio::io::sink()).await
        };
        // The other end may have gone already.
        let _ = timeout(within, closing).await;
    }
}

fn builder<'a>() -> Result<Builder<'a>, snow::Error> {
    Builder::with_resolver(NOISE.parse()?, Box::new(Primitives)).prologue(PROLOGUE)
}

fn initiator(machine: &[u8]) -> Result<HandshakeState, snow::Error> {
    builder()?.remote_public_key(machine)?.build_initiator()
}

fn responder(secret: &[u8]) -> Result<HandshakeState, snow::Error> {
    builder()?.local_private_key(secret)?.build_responder()
}

fn not_authentic(_: snow::Error) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        "the other end has another key, or bytes were altered on their way",
    )
}

pub(super) fn cut() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, "the connection was lost")
}

async fn pass_on(from: &mut FrameReader, to: &mut FrameWriter, silence_max: Duration) -> io::Result<!> {
    loop {
        let frame = from.receive(silence_max).await?;
        to.send(&frame).await?;
    }
}

/// One direction's encryption. The count of frames is the nonce, so none can be dropped, repeated or moved.
struct Cipher {
    keys: Arc<StatelessTransportState>,
    frames: u64,
}

pub(super) struct FrameReader {
    stream: BufReader<ReadHalf<Box<dyn Stream>>>,
    cipher: Option<Cipher>,
}

impl FrameReader {
    pub(super) async fn receive(&mut self, within: Duration) -> io::Result<Vec<u8>> {
        let Ok(read) = timeout(within, self.read()).await else {
            let why = format!("the connection was lost: nothing has come for {} s", within.as_secs());
            return Err(io::Error::new(io::ErrorKind::TimedOut, why));
        };
        let frame = read.map_err(|_| cut())?;
        let Some(cipher) = &mut self.cipher else { return Ok(frame) };

        let mut plain = vec![0; frame.len()];
        let length = cipher.keys.read_message(cipher.frames, &frame, &mut plain).map_err(not_authentic)?;
        cipher.frames += 1;
        plain.truncate(length);
        Ok(plain)
    }

    async fn read(&mut self) -> io::Result<Vec<u8>> {
        let length = self.stream.read_u16().await?;
        let mut frame = vec![0; usize::from(length)];
        self.stream.read_exact(&mut frame).await?;
        Ok(frame)
    }
}

pub(super) struct FrameWriter {
    stream: WriteHalf<Box<dyn Stream>>,
    cipher: Option<Cipher>,
    unsent: Vec<u8>,
}

impl FrameWriter {
    pub(super) async fn send(&mut self, frame: &[u8]) -> io::Result<()> {
        self.queue(frame)?;
        while !self.unsent.is_empty() {
            let Ok(written @ 1..) = self.stream.write(&self.unsent).await else { return Err(cut()) };
            self.unsent.drain(..written);
        }
        self.stream.flush().await.map_err(|_| cut())
    }

    fn queue(&mut self, frame: &[u8]) -> io::Result<()> {
        let length = if self.cipher.is_some() { frame.len() + TAG_BYTES } else { frame.len() };
        let prefix = u16::try_from(length).map_err(|_| io::Error::other("the message is too long"))?;
        self.unsent.extend_from_slice(&prefix.to_be_bytes());
        let Some(cipher) = &mut self.cipher else {
            self.unsent.extend_from_slice(frame);
            return Ok(());
        };

        let mut sealed = vec![0; length];
        cipher.keys.write_message(cipher.frames, frame, &mut sealed).map_err(not_authentic)?;
        cipher.frames += 1;
        self.unsent.extend_from_slice(&sealed);
        Ok(())
    }
}
