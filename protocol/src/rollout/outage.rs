//! Tells a zone outage from a release that hangs its machine.
//!
//! Both show as silence. The witnesses are the zone's machines that are not on trial: if most fell silent at the same
//! time, the machine counts as doubtful, which holds the rollout but does not stop it. The doubt lasts for the outage,
//! plus the silence allowed after a switch.
//!
//! To hide a bad release this way an attacker needs most of a zone, and only gets a rollout that is held until it
//! expires.

use std::collections::BTreeMap;

use crate::bounds::{OUTAGE_WITNESSES, SILENCE};
use crate::marks::mark;
use crate::time::{Span, Time};

/// Silent beacon periods before a witness counts as gone. One less than for the machine on trial, since the last
/// beacons before an outage are up to a period apart.
const GONE_PERIODS: u64 = 2;

/// A machine of a zone, and when it was last heard from, on the driver's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LastContact {
    pub zone: u16,
    pub at: Time,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Clocks {
    pub now: Time,
    /// The juror's clock, which can pause.
    pub juror: Span,
    /// The beacon period.
    pub period: Span,
    /// How long a machine that has just switched may be silent.
    pub grace: Span,
}

/// Machines that were silent together with their zone, and until when they stay in doubt.
#[derive(Debug, Default)]
pub(super) struct Outages {
    /// By rank, on the juror's clock.
    doubted_until: BTreeMap<u32, Span>,
}

impl Outages {
    /// How many `silent` ranks are doubtful, and when that next changes on the juror's clock. `witnesses` are the
    /// machines that are not on trial and were ever heard from.
    pub(super) fn doubted(
        &mut self,
        clocks: Clocks,
        silent: &BTreeMap<u32, LastContact>,
        witnesses: impl Iterator<Item = LastContact>,
    ) -> (u32, Option<Span>) {
        self.doubted_until.retain(|rank, until| silent.contains_key(rank) && *until > clocks.juror);
        let zones = Zones::of(clocks, witnesses);
        for (rank, heard) in silent {
            if zones.explains_silence(*heard) {
                mark!(SilentWithItsZone);
                self.doubted_until.insert(*rank, Span(clocks.juror.0.saturating_add(clocks.grace.0)));
            }
        }
        let count = u32::try_from(self.doubted_until.len()).unwrap_or(u32::MAX);
        (count, self.doubted_until.values().min().copied())
    }

    pub(super) fn clear(&mut self) {
        self.doubted_until.clear();
    }
}

/// The witnesses of each zone.
struct Zones {
    alive: BTreeMap<u16, usize>,
    /// When each silent witness was last heard from, sorted.
    gone: BTreeMap<u16, Vec<Time>>,
    /// Silences that begin within this span count as simultaneous.
    together: Span,
}

impl Zones {
    fn of(clocks: Clocks, witnesses: impl Iterator<Item = LastContact>) -> Self {
        let together = SILENCE.max(clocks.period.times(GONE_PERIODS));
        let mut zones = Self { alive: BTreeMap::new(), gone: BTreeMap::new(), together };
        for LastContact { zone, at } in witnesses {
            if clocks.now < at + clocks.period.times(GONE_PERIODS) {
                *zones.alive.entry(zone).or_default() += 1;
            } else {
                zones.gone.entry(zone).or_default().push(at);
            }
        }
        zones.gone.values_mut().for_each(|times| times.sort_unstable());
        zones
    }

    /// Whether enough witnesses fell silent with it, and more than are alive.
    fn explains_silence(&self, silent: LastContact) -> bool {
        let Some(gone) = self.gone.get(&silent.zone) else { return false };
        let from = gone.partition_point(|at| *at + self.together < silent.at);
        let to = gone.partition_point(|at| *at <= silent.at + self.together);
        let with = to.saturating_sub(from);
        with >= OUTAGE_WITNESSES && with > self.alive.get(&silent.zone).copied().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERIOD: Span = Span::seconds(2);
    const GRACE: Span = Span::seconds(360);

    fn clocks(second: u64) -> Clocks {
        Clocks { now: Time(second * 1_000), juror: Span::seconds(second), period: PERIOD, grace: GRACE }
    }

    fn heard(zone: u16, second: u64) -> LastContact {
        LastContact { zone, at: Time(second * 1_000) }
    }

    /// 1 if a machine of zone 1, silent since second 100, is doubtful.
    fn doubted(now: u64, witnesses: &[LastContact]) -> u32 {
        let silent = BTreeMap::from([(0, heard(1, 100))]);
        Outages::default().doubted(clocks(now), &silent, witnesses.iter().copied()).0
    }

    #[test]
    fn a_machine_that_falls_silent_alone_is_not_in_doubt() {
        assert_eq!(doubted(500, &[heard(1, 499), heard(1, 500), heard(1, 498)]), 0);
        assert_eq!(doubted(500, &[]), 0, "nobody bears witness");
        assert_eq!(doubted(500, &[heard(1, 100)]), 0, "one that died with it may be chance");
        assert_eq!(doubted(500, &[heard(2, 100), heard(2, 100)]), 0, "another zone is no witness");
    }

    #[test]
    fn a_machine_that_falls_silent_with_most_of_its_zone_is_in_doubt() {
        assert_eq!(doubted(500, &[heard(1, 101), heard(1, 99)]), 1);
        assert_eq!(doubted(500, &[heard(1, 101), heard(1, 99), heard(1, 500)]), 1);
        assert_eq!(doubted(500, &[heard(1, 101), heard(1, 99), heard(1, 500), heard(1, 499)]), 0);
    }

    #[test]
    fn a_machine_that_fell_silent_before_the_outage_is_not_excused_by_it() {
        assert_eq!(doubted(500, &[heard(1, 400), heard(1, 401), heard(1, 400)]), 0);
    }

    #[test]
    fn machines_that_died_long_before_are_not_witnesses() {
        assert_eq!(doubted(500, &[heard(1, 10), heard(1, 12), heard(1, 500)]), 0);
    }

    #[test]
    fn an_outage_covers_the_machine_with_the_earliest_last_beacon() {
        // All fell silent at second 100; this machine's last beacon was a period earlier.
        let silent = BTreeMap::from([(7, heard(1, 98))]);
        let witnesses = [heard(1, 100), heard(1, 100), heard(1, 99)];
        let at = 98 + PERIOD.times(3).0 / 1_000;
        let (count, _) = Outages::default().doubted(clocks(at), &silent, witnesses.into_iter());
        assert_eq!(count, 1);
    }

    #[test]
    fn doubt_lasts_a_grace_period_after_the_zone_returns() {
        let silent = BTreeMap::from([(0, heard(1, 100))]);
        let mut outages = Outages::default();
        let out = [heard(1, 100), heard(1, 100), heard(1, 101)];
        assert_eq!(outages.doubted(clocks(1_000), &silent, out.into_iter()), (1, Some(Span::seconds(1_360))));
        let back = |second| [heard(1, second), heard(1, second), heard(1, second)].into_iter();
        assert_eq!(outages.doubted(clocks(1_359), &silent, back(1_359)), (1, Some(Span::seconds(1_360))));
        assert_eq!(outages.doubted(clocks(1_360), &silent, back(1_360)), (0, None));
    }

    #[test]
    fn doubt_is_cleared_once_a_machine_is_heard_from() {
        let mut outages = Outages::default();
        let out = || [heard(1, 100), heard(1, 100)].into_iter();
        assert_eq!(outages.doubted(clocks(500), &BTreeMap::from([(0, heard(1, 100))]), out()).0, 1);
        let here = [heard(1, 600), heard(1, 600)].into_iter();
        assert_eq!(outages.doubted(clocks(600), &BTreeMap::new(), here).0, 0);
        let here = [heard(1, 700), heard(1, 700)].into_iter();
        assert_eq!(outages.doubted(clocks(700), &BTreeMap::from([(0, heard(1, 600))]), here).0, 0);
    }
}
