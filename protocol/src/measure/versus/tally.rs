//! Bad requests among all, and how unlikely they are by chance.

use crate::measure::metric::{ONE, Value};
use crate::measure::sample::saturate;
use crate::measure::statistics::{BIT, Log, log2};

/// Odds of 8:1, at which a trial does not pass yet.
const SUSPECT: Log = 3 * BIT;
/// Odds of 1,000:1.
const PROVEN: Log = 10 * BIT;
/// A trouble is taken to fail at most this share, so that a single success does not end it.
const TROUBLE_MAX: Value = ONE * 9 / 10;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub bad: u64,
    pub count: u64,
    /// How many may be bad, in millionths of a request, if each route is held to its own past.
    allowed_by_route: u64,
    /// The same if all are held to the past of the whole. This one allows for routes that come only once.
    allowed_overall: u64,
}

impl Tally {
    /// `by_route` and `overall` are the shares that may be bad.
    pub fn new(bad: u64, count: u64, by_route: Value, overall: Value) -> Self {
        Self {
            bad: bad.min(count),
            count,
            allowed_by_route: count.saturating_mul(by_route.unsigned_abs()),
            allowed_overall: count.saturating_mul(overall.unsigned_abs()),
        }
    }

    pub fn add(&mut self, more: Self) {
        self.bad = self.bad.saturating_add(more.bad);
        self.count = self.count.saturating_add(more.count);
        self.allowed_by_route = self.allowed_by_route.saturating_add(more.allowed_by_route);
        self.allowed_overall = self.allowed_overall.saturating_add(more.allowed_overall);
    }

    pub fn share(&self) -> Value {
        share_of(self.bad, self.count)
    }

    pub fn allowed_share(&self) -> Value {
        let allowed = self.allowed_by_route.max(self.allowed_overall);
        saturate(i128::from(allowed / self.count.max(1)))
    }

    pub fn exceeds(&self) -> bool {
        self.share() > self.allowed_share()
    }

    pub(super) fn is_suspect(&self) -> bool {
        self.exceeds() && self.surprise(self.allowed_share()) >= SUSPECT
    }

    pub(super) fn is_proven(&self) -> bool {
        self.exceeds() && self.bad >= 2 && self.surprise(self.allowed_share()) >= PROVEN
    }

    /// Whether it has so few bad requests that `trouble` is not at work in it, at odds of 2^`bits` to 1.
    pub fn is_better_than(&self, trouble: &Self, bits: Log) -> bool {
        let share = trouble.share().min(TROUBLE_MAX);
        self.share() < share && self.surprise(share) >= bits * BIT
    }

    /// Whether it is nearer to `trouble` than to what is allowed.
    pub fn is_like(&self, trouble: &Self) -> bool {
        self.bad > 0 && self.share() >= trouble.share().midpoint(trouble.allowed_share())
    }

    /// The logarithm of the odds against these counts, if each request were bad with the probability `share`
    /// (Chernoff's bound).
    fn surprise(&self, share: Value) -> Log {
        let share = share.clamp(1, ONE - 1);
        let part = |seen: u64, share: Value| {
            let found = log2(u128::from(seen) * u128::from(ONE.unsigned_abs()));
            let expected = log2(u128::from(self.count) * u128::from(share.unsigned_abs()));
            i128::from(seen) * i128::from(found - expected)
        };
        saturate(part(self.bad, share) + part(self.count.saturating_sub(self.bad), ONE - share))
    }
}

/// In millionths; 0 if the whole is.
pub(super) fn share_of(part: u64, whole: u64) -> Value {
    saturate(i128::from(part.min(whole)) * i128::from(ONE) / i128::from(whole.max(1)))
}
