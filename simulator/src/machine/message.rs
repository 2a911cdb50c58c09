//! A frame in flight. All recipients share its bytes and its decoded form.

use std::sync::{Arc, OnceLock};

use groundswell_protocol::facts::{BadFact, Fact, SignedFact};
use groundswell_protocol::node::reader::Heard;
use groundswell_protocol::wire::frame::{BadFrame, Frame};

use crate::generator::digest;

pub type Payload = Arc<Message>;

#[derive(Debug)]
pub struct Message {
    bytes: Box<[u8]>,
    id: u64,
    heard: OnceLock<Result<Heard, BadFrame>>,
    /// Parsed facts, cached only for frames with few of them, which go to a whole jury.
    facts: OnceLock<Box<[OnceLock<ReadFact>]>>,
}

pub type ReadFact = Result<Arc<Fact>, BadFact>;

/// Frames with more facts do not cache them.
const FACTS_MAX: usize = 2;

impl Message {
    pub fn new(bytes: Vec<u8>) -> Payload {
        let id = digest(&bytes);
        Arc::new(Self { bytes: bytes.into(), id, heard: OnceLock::new(), facts: OnceLock::new() })
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// A hash of the bytes, used by the overlay and in fingerprints.
    pub fn id(&self) -> u64 {
        self.id
    }

    pub fn length(&self) -> u64 {
        self.bytes.len() as u64
    }

    /// `None` until the frame is first decoded.
    pub fn read(&self) -> Option<&Result<Heard, BadFrame>> {
        self.heard.get()
    }

    /// The cache cell for `signed`. `None` if it is not borrowed from this frame, or the frame has too many facts.
    pub fn fact(&self, signed: &SignedFact) -> Option<&OnceLock<ReadFact>> {
        let Some(Ok(Heard::Direct(frame))) = self.heard.get() else { return None };
        let Frame::Facts { facts, .. } = &**frame else { return None };
        if facts.len() > FACTS_MAX {
            return None;
        }
        let place = facts.iter().position(|fact| std::ptr::eq(fact, signed))?;
        let cells = self.facts.get_or_init(|| facts.iter().map(|_| OnceLock::new()).collect());
        cells.get(place)
    }

    /// Decodes the frame on first use.
    pub fn heard(&self, read: impl FnOnce(&[u8]) -> Result<Heard, BadFrame>) -> &Result<Heard, BadFrame> {
        self.heard.get_or_init(|| read(&self.bytes))
    }
}
