//! What the old version has lately made of the requests that the new one failed.
//!
//! Only failures are repeated, and the old version is idle. So its successes prove nothing: it would also win against
//! random errors, and under overload. Its failures do show a cause that both have.

use super::tally::{Tally, share_of};
use crate::measure::metric::{ONE, Value};
use crate::measure::traffic::Repeats;
use crate::time::{Span, Time};

/// The counts are halved once they cover this many repeats and this time.
const MEMORY_REPEATS: u32 = 32;
const MEMORY_TIME: Span = Span::seconds(5);
const NEARLY_ALL: Value = ONE * 9 / 10;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LatestRepeats {
    repeats: Repeats,
    /// Including those that may not be repeated.
    errors: u64,
    halved_at: Time,
}

impl LatestRepeats {
    pub(super) fn add(&mut self, round: Repeats, errors: u32, now: Time) {
        if self.repeats.asked >= MEMORY_REPEATS && now >= self.halved_at + MEMORY_TIME {
            let Repeats { asked, failed, skipped } = self.repeats;
            self.repeats = Repeats { asked: asked / 2, failed: failed / 2, skipped: skipped / 2 };
            self.errors /= 2;
            self.halved_at = now;
        }
        self.repeats.combine(round, u32::saturating_add);
        self.errors = self.errors.saturating_add(errors.into());
    }

    fn failed_share(&self) -> Value {
        share_of(self.repeats.failed.into(), self.repeats.asked.into())
    }

    /// Whether the old version fails often enough to explain the trouble, apart from the errors that it has always had.
    pub(super) fn explains(&self, trouble: &Tally) -> bool {
        let usual = share_of(trouble.allowed_share().unsigned_abs(), trouble.share().unsigned_abs());
        let beyond_usual = self.failed_share() - usual;
        self.failed_share() >= NEARLY_ALL || beyond_usual > 0 && beyond_usual >= trouble.share() / 4
    }

    /// Whether both versions fail the very same requests, as they do those of a bot.
    pub(super) fn are_alike(&self) -> bool {
        let repeatable = u64::from(self.repeats.asked) + u64::from(self.repeats.skipped);
        self.failed_share() >= NEARLY_ALL && share_of(repeatable, self.errors) >= NEARLY_ALL
    }
}
