//! Cost estimates for regions, mismatches and literals, by file type.
//!
//! Measured in November 2026 on consecutive releases of executables, JSON, JavaScript and source archives. A literal
//! costs one or two bits in text and six in machine code. If several sets apply, each is tried and the smallest patch
//! wins.

use crate::matching::Prices;

/// Machine code and everything else that is not text.
const CODE: [Prices; 1] = [Prices { region: 100, wrong: 10, literal: 6 }];
/// For repetitive, rearranged and barely changed text.
const TEXT: [Prices; 3] = [
    Prices { region: 400, wrong: 20, literal: 2 },
    Prices { region: 250, wrong: 10, literal: 2 },
    Prices { region: 40, wrong: 10, literal: 2 },
];

/// Samples taken to detect text.
const SAMPLES: usize = 32;
const SAMPLE_BYTES: usize = 4 << 10;

/// The prices that may suit a file.
pub(super) fn prices(new: &[u8]) -> &'static [Prices] {
    if is_text(new) { &TEXT } else { &CODE }
}

/// Text in any script has few control characters. Zeros are ignored, since archives pad with them.
fn is_text(file: &[u8]) -> bool {
    let step = (file.len() / SAMPLES).max(SAMPLE_BYTES);
    let samples = file.chunks(step).map(|part| part.get(..SAMPLE_BYTES).unwrap_or(part));
    let mut controls = 0_usize;
    let mut all = 0_usize;
    for byte in samples.flatten().filter(|byte| **byte != 0) {
        all += 1;
        controls += usize::from(byte.is_ascii_control() && !byte.is_ascii_whitespace());
    }
    controls <= all / 32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_distinguished_from_code() {
        assert!(is_text(&b"the quick brown fox\n".repeat(1000)));
        assert!(is_text("быстрая лиса\n".repeat(1000).as_bytes()));
        assert!(is_text(b""));
        let mixed: Vec<u8> = (0_u32..100_000).map(|n| n.wrapping_mul(0x9e37_79b9).to_be_bytes()[0]).collect();
        assert!(!is_text(&mixed));
    }
}
