//! The schedule by which a new version's share of traffic rises over its trial. It does no IO: `processes/traffic.rs`
//! follows it.

use std::time::Duration;

use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::trust::traffic::TrafficBy;
use tokio::time::Instant;

/// The old version outlasts the trial by this much, so that a failure at its very end finds it running.
const TRIAL_MARGIN: Duration = Duration::from_secs(1);
/// How often to look whether the trial has ended, once the last share is over.
const LOOK_AGAIN: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(crate) struct Shares {
    /// The shares, in rising order.
    percents: Vec<u8>,
    by: TrafficBy,
    /// How long each share lasts.
    step: Duration,
    /// How long the old version stays after the last share.
    keep_old: Duration,
    next_at: Instant,
    /// The old version stays for as long as the trial lasts, which its requests decide.
    awaits_verdict: bool,
    /// The plan has no shares, so the old version only stays if that is cheap.
    is_spare: bool,
}

impl Shares {
    /// Returns the plan's shares, if it has any.
    pub(crate) fn of(plan: &Plan) -> Option<Self> {
        if plan.traffic.is_empty() {
            return None;
        }
        Some(Self::after_steps(plan, 0))
    }

    /// Returns a schedule that keeps the old version without traffic, so that going back is a change of route. A
    /// rollback gets none, since it wants that version gone.
    pub(crate) fn keeping_spare(manifest: &Manifest) -> Option<Self> {
        if !manifest.plan.is_judged_by_old() || manifest.rolls_back {
            return None;
        }
        Some(Self { step: Duration::ZERO, is_spare: true, ..Self::after_steps(&manifest.plan, 0) })
    }

    /// Returns the schedule of a trial that begins with this many `steps` of a driver. Without shares in the plan,
    /// all traffic then moves at once.
    pub(crate) fn after_steps(plan: &Plan, steps: usize) -> Self {
        let percents = if plan.traffic.is_empty() { vec![100] } else { plan.traffic.clone() };
        Self {
            step: Duration::from_secs(plan.trial_s.into()).div_f64((steps + percents.len()) as f64),
            percents,
            by: plan.traffic_by,
            keep_old: Duration::from_millis(plan.keep_old_time().0),
            next_at: Instant::now(),
            awaits_verdict: plan.is_judged_by_old(),
            is_spare: false,
        }
    }

    /// Returns a schedule for a release that has passed its trial. It only keeps the old version, if that still runs.
    pub(crate) fn after_trial(plan: &Plan) -> Option<Self> {
        Some(Self { percents: vec![100], step: Duration::ZERO, ..Self::of(plan)? })
    }

    /// Returns how long each step and each share lasts.
    pub(crate) fn step(&self) -> Duration {
        self.step
    }

    pub(crate) fn is_spare(&self) -> bool {
        self.is_spare
    }

    pub(crate) fn awaits_verdict(&self) -> bool {
        self.awaits_verdict
    }

    /// Makes the last share last a moment longer.
    pub(crate) fn extend(&mut self, now: Instant) {
        self.next_at = now + LOOK_AGAIN;
    }

    pub(crate) fn by(&self) -> TrafficBy {
        self.by
    }

    pub(crate) fn next_at(&self) -> Instant {
        self.next_at
    }

    /// Begins the first share that is at least `least`, and returns it. Returns `None` if the shares are over.
    pub(crate) fn advance(&mut self, least: u8, now: Instant) -> Option<u8> {
        let percent = *self.percents.iter().find(|percent| **percent >= least)?;
        self.next_at = now + if percent == 100 { self.last_step() } else { self.step };
        Some(percent)
    }

    /// Returns how long the old version stays at least, once it has no traffic.
    fn last_step(&self) -> Duration {
        if self.awaits_verdict && self.keep_old.is_zero() {
            // It leaves with the verdict, which may come long before the plan's time is up.
            return TRIAL_MARGIN;
        }
        self.step + self.keep_old + TRIAL_MARGIN
    }

    /// Makes the next share due at once.
    pub(crate) fn begin_again(&mut self, now: Instant) {
        self.next_at = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_and_shares_divide_the_trial_and_the_old_version_outlasts_it() {
        let plan = Plan { traffic: vec![10, 100], trial_s: 30, ..Plan::default() };
        let mut shares = Shares::after_steps(&plan, 1);
        let now = Instant::now();
        assert_eq!((shares.advance(0, now), shares.next_at() - now), (Some(10), Duration::from_secs(10)));
        assert_eq!(shares.advance(11, now), Some(100));
        assert!(shares.next_at() - now > Duration::from_secs(10));
        assert_eq!(shares.advance(101, now), None);
    }

    #[test]
    fn an_old_version_that_awaits_the_verdict_does_not_outstay_a_brief_trial() {
        let plan = Plan { trial_s: 60, ..Plan::default() };
        let mut shares = Shares { awaits_verdict: true, ..Shares::after_steps(&plan, 0) };
        let now = Instant::now();
        assert_eq!((shares.advance(0, now), shares.next_at() - now), (Some(100), TRIAL_MARGIN));
    }
}
