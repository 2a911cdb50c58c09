//! Encodes the hints in a patch that describe how a module's indices and addresses shifted.
//!
//! | encoding | meaning |
//! |---|---|
//! | 2 numbers | start and length of the range of data word values that may be addresses |
//! | number | for each of the six spaces: the count of runs, each encoded as below |
//! | number, signed number | the run's start and shift, each relative to the previous run |

use std::ops::Range;

use super::spaces::{SPACES, ShiftMap, ShiftRun};
use crate::error::Reason;
use crate::numbers;

/// Maximum runs per space.
pub(super) const RUNS_MAX: usize = 1 << 16;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Hints {
    pub(super) shifts: [ShiftMap; SPACES],
    pub(super) words: Range<u32>,
}

impl Hints {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        numbers::put(out, u64::from(self.words.start));
        numbers::put(out, u64::from(self.words.end.saturating_sub(self.words.start)));
        for shifts in &self.shifts {
            numbers::put(out, shifts.runs.len() as u64);
            let mut from = 0;
            let mut shift = 0;
            for run in &shifts.runs {
                numbers::put(out, u64::from(run.from - from));
                numbers::put_signed(out, i64::from(run.shift.wrapping_sub(shift).cast_signed()));
                from = run.from;
                shift = run.shift;
            }
        }
    }

    /// Decodes untrusted hints and advances `bytes` past them.
    pub(crate) fn decode(bytes: &mut &[u8]) -> Result<Self, Reason> {
        let take_u32 = |bytes: &mut &[u8], max: u32| {
            let number =
                numbers::take_at_most(bytes, u64::from(max), "units in a module's renumbering hint")?;
            Ok::<_, Reason>(u32::try_from(number).unwrap_or(max))
        };
        let start = take_u32(bytes, u32::MAX)?;
        let count = take_u32(bytes, u32::MAX - start)?;
        let mut hints = Self { words: start..start + count, ..Self::default() };
        for shifts in &mut hints.shifts {
            let runs = numbers::take_at_most(bytes, RUNS_MAX as u64, "runs in a module's renumbering hints")?;
            let mut from = 0;
            let mut shift = 0_u32;
            for _ in 0..runs {
                from += take_u32(bytes, u32::MAX - from)?;
                let more = i32::try_from(numbers::take_signed(bytes)?);
                let more = more.map_err(|_| Reason::Malformed("a module's index shift is out of range"))?;
                shift = shift.wrapping_add(more.cast_unsigned());
                shifts.runs.push(ShiftRun { from, shift });
            }
        }
        Ok(hints)
    }
}
