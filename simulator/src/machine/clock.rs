//! A machine's monotonic clock, which drives the core, and its wall clock.
//!
//! The monotonic clock has an arbitrary origin and may drift or jump forward (as after a suspend), but never goes back.
//! The wall clock may show any time.

use crate::scenario::calendar::WALL_START;
use crate::time::Moment;

const MILLION: u64 = 1_000_000;

#[derive(Clone, Debug)]
pub struct SimClock {
    /// The moment at which the monotonic clock read `anchor_ms`.
    anchor: Moment,
    anchor_ms: u64,
    /// Microseconds that it counts in a second of virtual time.
    rate: u64,
    /// Wall clock offset in milliseconds.
    wall_ahead: i64,
    /// What a right wall clock showed at virtual time 0, in Unix seconds. Skipping a wait raises it.
    pub wall_start: u64,
}

impl Default for SimClock {
    fn default() -> Self {
        Self { anchor: Moment::default(), anchor_ms: 0, rate: MILLION, wall_ahead: 0, wall_start: WALL_START }
    }
}

impl SimClock {
    /// Gives the monotonic clock a new origin, in milliseconds.
    pub fn restart(&mut self, origin: u64) {
        self.anchor = Moment::default();
        self.anchor_ms = origin;
    }

    pub fn monotonic_ms(&self, now: Moment) -> u64 {
        let micros = u128::from(now.0.saturating_sub(self.anchor.0)) * u128::from(self.rate);
        let milliseconds = u64::try_from(micros / u128::from(MILLION * 1000)).unwrap_or(u64::MAX);
        self.anchor_ms.saturating_add(milliseconds)
    }

    /// The first moment at which the monotonic clock reads `milliseconds`.
    pub fn reaches(&self, milliseconds: u64) -> Moment {
        let missing = u128::from(milliseconds.saturating_sub(self.anchor_ms)) * u128::from(MILLION * 1000);
        let micros = u64::try_from(missing.div_ceil(u128::from(self.rate))).unwrap_or(u64::MAX);
        self.anchor.after_micros(micros)
    }

    /// Sets the monotonic clock's drift in microseconds per second; negative is slow.
    pub fn drift(&mut self, now: Moment, gained: i32) {
        self.anchor_ms = self.monotonic_ms(now);
        self.anchor = now;
        self.rate = MILLION.saturating_add_signed(i64::from(gained)).max(1);
    }

    /// The monotonic clock leaps forward.
    pub fn leap(&mut self, milliseconds: u64) {
        self.anchor_ms = self.anchor_ms.saturating_add(milliseconds);
    }

    /// Sets the wall clock's offset in milliseconds; negative is behind.
    pub fn set_wall(&mut self, ahead: i64) {
        self.wall_ahead = ahead;
    }

    /// Wall clock time in Unix seconds.
    pub fn wall(&self, now: Moment) -> u64 {
        let right = (self.wall_start * 1000).saturating_add(now.as_milliseconds());
        right.saturating_add_signed(self.wall_ahead) / 1000
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clock_is_monotonic_and_invertible_under_drift() {
        let mut clock = SimClock::default();
        clock.restart(1_000);
        assert_eq!(clock.monotonic_ms(Moment::seconds(5)), 6_000);
        assert_eq!(clock.reaches(6_000), Moment::seconds(5));
        let mut last = 0;
        for (second, drift) in [(10, 50_000), (20, -50_000), (30, 333), (40, -100_000), (50, 0)] {
            let now = Moment(second * 1_000_000 + 777);
            clock.drift(now, drift);
            for ahead in [0, 1, 999, 1_000, 123_457, 9_000_000] {
                let shows = clock.monotonic_ms(now.after_micros(ahead));
                assert!(shows >= last);
                let at = clock.reaches(shows + 3);
                assert!(
                    clock.monotonic_ms(at) >= shows + 3 && clock.monotonic_ms(Moment(at.0 - 1)) < shows + 3
                );
            }
            last = clock.monotonic_ms(now.after_micros(9_000_000));
        }
        clock.leap(3_600_000);
        assert!(clock.monotonic_ms(Moment::seconds(60)) >= last + 3_600_000);
    }

    #[test]
    fn drift_accumulates_at_the_given_rate() {
        let mut clock = SimClock::default();
        clock.drift(Moment::default(), 100);
        assert_eq!(clock.monotonic_ms(Moment::seconds(10_000)), 10_001_000);
        clock.drift(Moment::seconds(10_000), -100);
        assert_eq!(clock.monotonic_ms(Moment::seconds(20_000)), 20_000_000);
    }

    #[test]
    fn the_wall_clock_applies_its_offset() {
        let mut clock = SimClock::default();
        clock.set_wall(-3_000);
        assert_eq!(clock.wall(Moment::seconds(10)), WALL_START + 7);
        clock.set_wall(0);
        assert_eq!(clock.wall(Moment::seconds(10)), WALL_START + 10);
    }
}
