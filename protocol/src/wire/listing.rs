//! Names facts of one rollout in about six bytes each, for offers and requests.
//!
//! An entry is three numbers in LEB128: three times the author's [number](crate::rollout::roster::Roster::number_of) plus
//! the register, then the upper and the lower half of the fact's rank.

use super::number;
use crate::bounds::FRAME_MAX;

/// Three numbers of five bytes.
const ENTRY_BYTES_MAX: usize = 15;
/// So many entries always fit a frame.
pub const ENTRIES_MAX: usize = FRAME_MAX / ENTRY_BYTES_MAX;

/// One of an author's registers in a rollout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Register {
    Vote,
    /// The beacon for the agents that the rollout needs.
    Beacon,
    /// A juror's ballot to open ranks.
    Opening,
}

const REGISTERS: [Register; 3] = [Register::Vote, Register::Beacon, Register::Opening];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Listed {
    pub author: u32,
    pub register: Register,
    pub rank: u64,
}

pub fn encode(entries: &[Listed]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for entry in entries {
        let [a, b, c, d, upper @ ..] = entry.rank.to_le_bytes();
        number::push(&mut bytes, entry.author.saturating_mul(3).saturating_add(entry.register as u32));
        number::push(&mut bytes, u32::from_le_bytes(upper));
        number::push(&mut bytes, u32::from_le_bytes([a, b, c, d]));
    }
    bytes
}

/// Returns `None` if the bytes are malformed, or have more than [`ENTRIES_MAX`] entries.
pub fn decode(mut bytes: &[u8]) -> Option<Vec<Listed>> {
    let mut entries = Vec::new();
    while !bytes.is_empty() {
        if entries.len() == ENTRIES_MAX {
            return None;
        }
        let name = number::take(&mut bytes)?;
        let upper = number::take(&mut bytes)?;
        let lower = number::take(&mut bytes)?;
        let register = REGISTERS[name as usize % REGISTERS.len()];
        entries.push(Listed { author: name / 3, register, rank: u64::from(upper) << 32 | u64::from(lower) });
    }
    Some(entries)
}
