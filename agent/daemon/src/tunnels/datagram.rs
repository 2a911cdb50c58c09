//! One datagram of a call: a byte for its kind, eight for the call's id, four for the number of a part, and its bytes.
//! Numbers are little-endian.

use groundswell_protocol::bounds::TUNNEL_FRAME_MAX;

/// The bytes of a request, or of one part of the answers.
pub(super) const PART_MAX: usize = 16 * 1024;
const HEADER_BYTES: usize = 13;

const _: () = assert!(HEADER_BYTES + PART_MAX <= TUNNEL_FRAME_MAX, "a part needs no link");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// The caller's request, which also asks for part 0.
    Open = 0,
    /// The caller has all parts before this one, and asks for it.
    Next = 1,
    /// The caller is still there, but its reader is behind.
    Hold = 2,
    /// The caller has hung up.
    Close = 3,
    Part = 4,
    LastPart = 5,
    /// The callee is at work, and sends the part once it has it.
    Wait = 6,
    /// The callee has no room for the call, or no longer knows it.
    Gone = 7,
}

impl Kind {
    const ALL: [Self; 8] =
        [Self::Open, Self::Next, Self::Hold, Self::Close, Self::Part, Self::LastPart, Self::Wait, Self::Gone];

    pub(super) fn is_from_caller(self) -> bool {
        matches!(self, Self::Open | Self::Next | Self::Hold | Self::Close)
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Datagram {
    pub(super) kind: Kind,
    pub(super) call: u64,
    pub(super) part: u32,
    pub(super) bytes: Vec<u8>,
}

pub(super) fn encode(kind: Kind, call: u64, part: u32, bytes: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::with_capacity(HEADER_BYTES + bytes.len());
    encoded.push(kind as u8);
    encoded.extend(call.to_le_bytes());
    encoded.extend(part.to_le_bytes());
    encoded.extend_from_slice(bytes);
    encoded
}

pub(super) fn decode(encoded: &[u8]) -> Option<Datagram> {
    let (kind, rest) = encoded.split_first()?;
    let (call, rest) = rest.split_first_chunk()?;
    let (part, bytes) = rest.split_first_chunk()?;
    if bytes.len() > PART_MAX {
        return None;
    }
    Some(Datagram {
        kind: *Kind::ALL.get(usize::from(*kind))?,
        call: u64::from_le_bytes(*call),
        part: u32::from_le_bytes(*part),
        bytes: bytes.to_vec(),
    })
}
