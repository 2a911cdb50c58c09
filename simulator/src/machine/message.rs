//! A frame in flight. All recipients share its bytes and its decoded form.

use std::sync::{Arc, OnceLock};

use groundswell_protocol::facts::{BadFact, Fact, SignedFact};
use groundswell_protocol::node::reader::DecodedFrame;
use groundswell_protocol::wire::frame::{BadFrame, Frame};

use crate::generator::digest;

pub type Payload = Arc<Message>;

#[derive(Debug)]
pub struct Message {
    bytes: Box<[u8]>,
    id: u64,
    decoded: OnceLock<Result<DecodedFrame, BadFrame>>,
    /// Parsed facts, cached only for frames with few of them, which go to a whole jury.
    facts: OnceLock<Box<[OnceLock<ParsedFact>]>>,
}

pub type ParsedFact = Result<Arc<Fact>, BadFact>;

/// Frames with more facts do not cache them.
const FACTS_MAX: usize = 2;

impl Message {
    pub fn new(bytes: Vec<u8>) -> Payload {
        let id = digest(&bytes);
        Arc::new(Self { bytes: bytes.into(), id, decoded: OnceLock::new(), facts: OnceLock::new() })
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// A hash of the bytes, used by the gossip layer and in fingerprints.
    pub fn id(&self) -> u64 {
        self.id
    }

    pub fn length(&self) -> u64 {
        self.bytes.len() as u64
    }

    /// `None` until the frame is first decoded.
    pub fn decoded(&self) -> Option<&Result<DecodedFrame, BadFrame>> {
        self.decoded.get()
    }

    /// The cache cell for `signed`. `None` if it is not borrowed from this frame, or the frame has too many facts.
    pub fn fact_cell(&self, signed: &SignedFact) -> Option<&OnceLock<ParsedFact>> {
        let Some(Ok(DecodedFrame::Direct(frame))) = self.decoded.get() else { return None };
        let Frame::Facts { facts, .. } = &**frame else { return None };
        if facts.len() > FACTS_MAX {
            return None;
        }
        let index = facts.iter().position(|fact| std::ptr::eq(fact, signed))?;
        let cells = self.facts.get_or_init(|| facts.iter().map(|_| OnceLock::new()).collect());
        cells.get(index)
    }

    /// Decodes the frame on first use.
    pub fn decode_with(
        &self,
        read: impl FnOnce(&[u8]) -> Result<DecodedFrame, BadFrame>,
    ) -> &Result<DecodedFrame, BadFrame> {
        self.decoded.get_or_init(|| read(&self.bytes))
    }
}
