//! One juror follows a release through 200 machines in staging and 800 in production.

use super::*;
use crate::measure::{Metric, ONE, Test};

const PERIOD: Span = Span::seconds(5);
const STAGING: u32 = 200;

struct Juror {
    roster: Roster,
    panel: Panel,
    now: Time,
    period: u32,
}

impl Juror {
    fn after_first_wave() -> Self {
        let test = Test::Compare { lower_is_worse: false, tolerance: ONE / 10 };
        let rule = Rule { metric: Metric::LatencyMean, test, for_s: 0, then: Action::Stop, optional: false };
        let mut juror = Self {
            roster: Roster::large(&[STAGING, 1_000], &[STAGING, 1_000]),
            panel: Panel::new(vec![rule], PERIOD, Time(0)),
            now: Time(0),
            period: 0,
        };
        juror.play_wave(8, ONE);
        juror
    }

    /// Canaries report this latency for some rounds, and controls one second.
    fn play_wave(&mut self, open: u32, latency: Value) {
        for _ in 0..8 {
            self.period += 1;
            self.now = Time(PERIOD.0 * u64::from(self.period));
            for rank in self.roster.sample(open) {
                let state = if rank < open { VoteState::Healthy } else { VoteState::Staged };
                let value = if rank < open { latency } else { ONE };
                let reading = Reading { state: RuleState::Ok, value, count: 100, before: None };
                let readings = Readings { period: self.period, rules: vec![reading], ..Readings::default() };
                self.panel.record(rank, state, Some(&readings), self.now);
            }
            self.panel.look(&self.roster, open, 0, self.now);
        }
    }

    fn finding(&self) -> (Verdict, u32, u32) {
        let comparison = self.panel.tracks[0].comparison;
        (comparison.verdict, comparison.canaries, comparison.controls)
    }
}

#[test]
fn a_release_that_is_slow_only_in_production_is_stopped_in_its_first_wave_there() {
    let mut juror = Juror::after_first_wave();
    juror.play_wave(STAGING, ONE);
    juror.play_wave(STAGING + 8, 2 * ONE);
    assert_eq!(juror.finding(), (Verdict::Worse, 8, 88));
    assert!(juror.panel.says_stop());
}

#[test]
fn a_ring_borrows_controls_once_its_own_have_switched() {
    let mut juror = Juror::after_first_wave();
    assert_eq!(juror.finding(), (Verdict::NotWorse, 8, 88));
    juror.play_wave(STAGING, ONE);
    assert_eq!(juror.finding(), (Verdict::NotWorse, 96, 32));
}

#[test]
fn a_good_verdict_does_not_carry_over_to_the_next_ring() {
    let mut juror = Juror::after_first_wave();
    juror.panel.look(&juror.roster, STAGING + 8, 0, juror.now);
    assert_eq!(juror.panel.holding_verdict(juror.now), Some(Verdict::NotKnown));
    assert_eq!(juror.panel.tracks[0].canaries, Group::default());
    assert_eq!(juror.panel.overdue(&juror.roster, juror.now).count(), 0);
    juror.play_wave(STAGING + 8, ONE);
    assert_eq!(juror.panel.holding_verdict(juror.now), None);
}

#[test]
fn a_stop_outlasts_its_ring() {
    let mut juror = Juror::after_first_wave();
    juror.play_wave(STAGING, 2 * ONE);
    juror.play_wave(STAGING + 8, ONE);
    assert!(juror.panel.says_stop());
}
