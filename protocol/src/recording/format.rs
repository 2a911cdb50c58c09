//! The file format of recordings.
//!
//! | bytes | what |
//! |---|---|
//! | 9 | `swell-rec` |
//! | 1 | version of the format: 2; 1, which predates mixed fleets, is also read |
//! | rest | blocks |
//!
//! | bytes of a block | what |
//! |---|---|
//! | 4 | length of its body, little-endian |
//! | 8 | the first bytes of the body's digest |
//! | length | the body: [`Block`] in the codec's canonical form |
//!
//! The [`Head`] comes first, then inputs and effects alternate, and a [`Closing`] marks a clean end. A file may be
//! truncated anywhere; bytes after the last complete block are ignored.

use wincode::{SchemaRead, SchemaWrite};

use crate::digest::Digest;
use crate::identity::NodeId;
use crate::node::{Effects, Input, Record};
use crate::time::Time;
use crate::trust::names::ComponentName;
use crate::trust::policy::FleetId;
use crate::wire::codec;

pub const MAGIC: &[u8; 9] = b"swell-rec";
/// The version of the format that is written.
pub const VERSION: u8 = 2;
const OLDEST_VERSION: u8 = 1;
/// Bytes before a block's body.
const BLOCK_HEAD_BYTES: usize = 12;
const OPENING_BYTES: usize = MAGIC.len() + 1;

/// The node as it was when the recording began.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Head {
    pub fleet: FleetId,
    /// The secret key is never recorded.
    pub node: NodeId,
    /// Sorted.
    pub components: Vec<ComponentName>,
    /// Version of the program that recorded it.
    pub program: String,
    /// Unix time in milliseconds at `Time(0)`, for aligning the recordings of several nodes.
    pub origin_unix_ms: u64,
    /// Used for jitter and the choice of peers; not secret.
    pub entropy: [u8; 32],
    pub restored: Vec<Record>,
}

/// Why a recording was closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum Closing {
    /// The agent shut down.
    Ended,
    /// The size limit was reached; the agent kept running.
    Full,
}

#[derive(Clone, Debug, SchemaRead, SchemaWrite)]
pub enum Block<'a> {
    Head(Head),
    Input {
        now: Time,
        input: Input<'a>,
    },
    /// The effects of the preceding input.
    Effects(Effects),
    Closing(Closing),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unreadable {
    #[error("this is not a recording of an agent")]
    NoRecording,
    /// A later version of the format.
    #[error(
        "a later program wrote the recording: it has format {0}, and this one reads up to {VERSION}; replay it with that program"
    )]
    Version(u8),
    /// Truncated before the end of the head.
    #[error("the recording ends before the node's initial state")]
    NoHead,
    /// A complete block is malformed or out of order.
    #[error(
        "the block at byte {at} is complete but cannot be read: another version of the program recorded it; replay it with that one"
    )]
    Strange {
        /// The block's offset.
        at: usize,
    },
}

/// The magic, the version and the head.
pub fn opening(head: Head) -> Vec<u8> {
    let mut bytes = MAGIC.to_vec();
    bytes.push(VERSION);
    append(&mut bytes, &Block::Head(head));
    bytes
}

/// Appends a block.
///
/// # Panics
/// Never: a block is far smaller than 4 GiB, since frames and records are bounded.
pub fn append(bytes: &mut Vec<u8>, block: &Block<'_>) {
    let body = codec::encode(block);
    let length = u32::try_from(body.len()).expect("BUG: a block of 4 GiB");
    bytes.extend_from_slice(&length.to_le_bytes());
    bytes.extend_from_slice(&Digest::of(&body).0[..8]);
    bytes.extend_from_slice(&body);
}

/// A recording that is being read, block by block.
#[derive(Clone, Debug)]
pub struct Recording<'a> {
    head: Head,
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Recording<'a> {
    pub fn is_recording(bytes: &[u8]) -> bool {
        bytes.starts_with(MAGIC)
    }

    pub fn open(bytes: &'a [u8]) -> Result<Self, Unreadable> {
        if !Self::is_recording(bytes) {
            return Err(Unreadable::NoRecording);
        }
        match bytes.get(MAGIC.len()) {
            None => return Err(Unreadable::NoHead),
            Some(&(OLDEST_VERSION..=VERSION)) => {}
            Some(&version) => return Err(Unreadable::Version(version)),
        }
        let (body, at) = complete_block(bytes, OPENING_BYTES).ok_or(Unreadable::NoHead)?;
        match codec::decode(body) {
            Ok(Block::Head(head)) => Ok(Self { head, bytes, at }),
            _ => Err(Unreadable::Strange { at: OPENING_BYTES }),
        }
    }

    pub fn head(&self) -> &Head {
        &self.head
    }

    /// The next complete block.
    pub fn next_block(&mut self) -> Result<Option<Block<'a>>, Unreadable> {
        let at = self.at;
        let Some((body, end)) = complete_block(self.bytes, at) else { return Ok(None) };
        self.at = end;
        match codec::decode(body) {
            Ok(Block::Head(_)) | Err(_) => Err(Unreadable::Strange { at }),
            Ok(block) => Ok(Some(block)),
        }
    }

    /// Bytes after the last whole block that was read.
    pub fn unread_bytes(&self) -> usize {
        self.bytes.len() - self.at
    }
}

/// The body of the block at `at` and the next offset, if the block is complete and intact.
fn complete_block(bytes: &[u8], at: usize) -> Option<(&[u8], usize)> {
    let head = bytes.get(at..at.checked_add(BLOCK_HEAD_BYTES)?)?;
    let (length, digest) = head.split_at(4);
    let length = usize::try_from(u32::from_le_bytes(length.try_into().ok()?)).ok()?;
    let begin = at + BLOCK_HEAD_BYTES;
    let end = begin.checked_add(length)?;
    let body = bytes.get(begin..end)?;
    (Digest::of(body).0[..8] == *digest).then_some((body, end))
}
