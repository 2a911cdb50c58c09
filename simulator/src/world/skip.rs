//! Jumps over long waits, if the scenario asks for it: all wall clocks are set forward together.
//!
//! Monotonic clocks run on, so no machine seems silent. A soak is timed by those, so only [`SOAK_PLAYED_S`] of it is
//! played and the rest is jumped.

use std::collections::BTreeSet;

use groundswell_protocol::bounds::CLOCKS_COMPARED_WITHIN;
use groundswell_protocol::node::Event;
use groundswell_protocol::node::event::Hold;
use groundswell_protocol::trust::rings::is_any_time;

use super::World;
use super::settled::active;
use crate::fleet::SOAK_PLAYED_S;
use crate::machine::Machine;
use crate::time::Moment;

/// Beacon periods that are played before and after a jump, so that all agree on the time again.
const MARGIN_PERIODS: u64 = 5;

#[derive(Default)]
pub(super) struct Skips {
    /// When a machine last changed its stage, a rank was opened, or the clocks jumped.
    moved_at: Moment,
    /// The rings whose soak was jumped.
    soaked: BTreeSet<usize>,
}

impl Skips {
    pub(super) fn on_event(&mut self, now: Moment, event: &Event) {
        if matches!(event, Event::Stage { .. } | Event::Opened { .. }) {
            self.moved_at = now;
        }
    }
}

impl World {
    pub(super) fn skip_wait(&mut self) {
        if !self.scenario.calendar.skip_waits || self.narrator.publisher(self.goal().rollout).is_none() {
            return;
        }
        let Some(seconds) =
            self.rest_of_soak().or_else(|| self.until_window()).filter(|seconds| *seconds > 0)
        else {
            return;
        };
        self.narrator.jumped(self.now, seconds, self.wall_time() + seconds);
        self.skips.moved_at = self.now;
        self.wall_start += seconds;
        self.checkers.on_wall_jump(self.now, seconds);
        for node in 0..self.scenario.nodes {
            self.machines[node as usize].clock.wall_start = self.wall_start;
            self.clock_changed(node);
        }
    }

    fn rest_of_soak(&mut self) -> Option<u64> {
        let goal = self.goal();
        let ring = self
            .checkers
            .open_ring(goal.rollout)
            .filter(|_| self.checkers.is_held(goal.rollout, Hold::Soak))?;
        let whole = self.scenario.plan_of(&goal.spec).rings.get(ring)?.soak_s;
        self.skips.soaked.insert(ring).then(|| whole.saturating_sub(SOAK_PLAYED_S).into())
    }

    /// Seconds until shortly before the next window of a machine that lacks the release, if nothing else is under way.
    fn until_window(&self) -> Option<u64> {
        let goal = self.goal();
        let now = self.wall_time();
        let margin = MARGIN_PERIODS * goal.roster.juror_period(&goal.plan).0.div_ceil(1000);
        let soak = goal.plan.rings.iter().map(|ring| ring.soak_s).max().unwrap_or(0);
        let timers = u64::from(goal.plan.bake_s) + u64::from(soak) + margin;
        let is_busy = |machine: &Machine| {
            !machine.fetching.is_empty() || self.checkers.is_on_trial(machine.index, goal.rollout)
        };
        // No bake or soak runs before the first machine has begun.
        let quiet = if self.ran.contains_key(&goal.tree) { timers } else { margin };
        let is_waiting = match self.ending() {
            None => self.checkers.is_held(goal.rollout, Hold::Window),
            Some(_) => !self.is_settled(goal),
        };
        if !is_waiting
            || self.now.milliseconds_since(self.skips.moved_at) < quiet * 1000
            || self.machines.iter().any(is_busy)
        {
            return None;
        }
        let lacking = self.machines.iter().filter(|machine| active(machine, goal) != Some(goal.tree));
        let labels = lacking.map(|machine| &self.fleet.labels[machine.index as usize]);
        let zones: BTreeSet<(bool, &str)> = labels
            .map(|labels| (is_any_time(&goal.plan.rings, &labels.ring), labels.zone.as_str()))
            .collect();
        let schedules = [&goal.schedule, &goal.schedule.only_start()];
        let zones = zones.into_iter().map(|(any_time, zone)| (schedules[usize::from(any_time)], zone));
        let expired = self.scenario.calendar.expires_at();
        let closed = zones.filter(|(schedule, zone)| !schedule.is_open(now, zone));
        let opens =
            closed.map(|(schedule, zone)| schedule.next_opening(now, zone).unwrap_or(expired)).min()?;
        let opens = if self.ending().is_none() { opens.min(expired) } else { opens };
        // In a large fleet most machines hear few clocks, and the readings from before the jump must first age.
        let ageing = if goal.roster.only_jury_counts() { CLOCKS_COMPARED_WITHIN.0 / 1000 } else { 0 };
        opens.checked_sub(now + margin + ageing)
    }
}
