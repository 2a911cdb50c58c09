//! Simulates mixed frame versions, as during a rolling upgrade of agents.
//!
//! All cores run the same code, so the version byte is swapped as frames leave and reach an affected machine. The
//! core's own check then rejects frames from the other group and accepts those from its own.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_protocol::wire::frame::FRAME_VERSION;

use super::super::World;
use crate::machine::message::{Message, Payload};

const OTHER_VERSION: u8 = FRAME_VERSION + 1;

/// The machines that use `OTHER_VERSION`.
#[derive(Default)]
pub(super) struct Versions {
    /// By the step that began it.
    by_step: BTreeMap<usize, BTreeSet<u32>>,
}

impl Versions {
    pub(super) fn begin(&mut self, step: usize, who: &[u32]) {
        self.by_step.insert(step, who.iter().copied().collect());
    }

    pub(super) fn end(&mut self, step: usize) {
        self.by_step.remove(&step);
    }

    pub(super) fn uses_other(&self, node: u32) -> bool {
        self.by_step.values().any(|who| who.contains(&node))
    }
}

/// `None` if the frame has neither version.
fn swap_version(frame: &Payload) -> Option<Payload> {
    let version = match *frame.bytes().first()? {
        FRAME_VERSION => OTHER_VERSION,
        OTHER_VERSION => FRAME_VERSION,
        _ => return None,
    };
    let mut bytes = frame.bytes().to_vec();
    bytes[0] = version;
    Some(Message::new(bytes))
}

impl World {
    /// Translates a frame between a machine's core and the wire, in either direction. `None` means unchanged.
    pub(in crate::world) fn translate_version(&self, node: u32, frame: &Payload) -> Option<Payload> {
        if self.faults.versions.uses_other(node) { swap_version(frame) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use groundswell_protocol::wire::frame::{BadFrame, Frame};

    #[test]
    fn swapping_the_version_fails_decoding_and_is_reversible() {
        let plain = Message::new(Frame::Want { keys: Vec::new() }.encode());
        let other = swap_version(&plain).expect("it has the fleet's version");
        assert_eq!(Frame::decode(other.bytes()), Err(BadFrame::Version(OTHER_VERSION)));
        let back = swap_version(&other).expect("it has the other version");
        assert_eq!(back.bytes(), plain.bytes());
        assert!(swap_version(&Message::new(vec![9, 9])).is_none());
    }
}
