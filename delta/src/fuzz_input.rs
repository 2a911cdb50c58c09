//! Interprets fuzzer input as a choice of sample and a script of edits.

use std::sync::OnceLock;

use pairs::{KINDS, Pair, pair};

#[path = "../tests/support/pairs.rs"]
pub(crate) mod pairs;

/// Two of each kind of pair.
pub(crate) const SAMPLES: usize = 2 * KINDS.len();

/// One of a few samples; all kinds of pairs are among them.
pub(crate) fn sample(which: u8) -> &'static Pair {
    static PAIRS: [OnceLock<Pair>; SAMPLES] = [const { OnceLock::new() }; SAMPLES];
    let which = usize::from(which) % SAMPLES;
    PAIRS[which].get_or_init(|| pair(&choices(which)))
}

/// Input for the pair generator. The first byte selects the kind.
pub(crate) fn choices(which: usize) -> Vec<u8> {
    let mut choices = vec![0; 400];
    blake3::Hasher::new().update(&which.to_le_bytes()).finalize_xof().fill(&mut choices);
    choices[0] = u8::try_from(which % KINDS.len()).expect("BUG: more kinds than a byte can name");
    choices
}

/// No new file is larger: a fuzzer should not wait for gigabytes of zeros.
pub(crate) const NEW_BYTES_MAX: u64 = 1 << 20;

/// Takes the first byte, or zero.
pub(crate) fn take(data: &mut &[u8]) -> u8 {
    let Some((byte, rest)) = data.split_first() else { return 0 };
    *data = rest;
    *byte
}

/// Takes a length-prefixed slice.
pub(crate) fn take_part<'a>(data: &mut &'a [u8]) -> &'a [u8] {
    let length = u16::from_le_bytes([take(data), take(data)]);
    let (part, rest) = data.split_at(usize::from(length).min(data.len()));
    *data = rest;
    part
}

/// Bytes per step of a script.
const STEP_BYTES: usize = 4;

/// Each step of the script is an offset (two bytes), an operation and a value.
pub(crate) fn edit(bytes: &mut Vec<u8>, script: &[u8]) {
    for step in script.as_chunks::<STEP_BYTES>().0 {
        let what = step[2];
        let value = step[3];
        let at = usize::from(u16::from_le_bytes([step[0], step[1]])) % (bytes.len() + 1);
        let rest = &mut bytes[at..];
        match what % 8 {
            0 => rest.iter_mut().take(1).for_each(|byte| *byte = value),
            1 => rest.iter_mut().take(1).for_each(|byte| *byte ^= 1 << (value % 8)),
            2 => rest.iter_mut().take(1).for_each(|byte| *byte = byte.wrapping_add(value)),
            3 => rest.iter_mut().take(4).for_each(|byte| *byte = value),
            4 => rest.iter_mut().take(8).for_each(|byte| *byte = 0xff),
            5 => bytes.truncate(at),
            6 => drop(bytes.drain(at..(at + usize::from(value)).min(bytes.len()))),
            _ => drop(bytes.splice(at..at, std::iter::repeat_n(value, usize::from(what >> 3)))),
        }
    }
}
