//! L16: keeps a run going while the watch over the goal's release has work left, and judges what it has done.
//!
//! Whether a release is clearly worse is taken from the scenario, never from what the cores make of it.

use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::trust::pin::Keeps;

use super::World;
use super::settled::active;
use crate::checkers::Property;
use crate::fleet::Release;
use crate::machine::Machine;
use crate::scenario::load::Share;
use crate::scenario::releases::HealthModel;
use crate::scenario::{Act, Fault};

/// Time for two trials, the old version's answers, and the longest pause between them.
const WATCHED_MILLISECONDS: u64 = 480_000;
/// No plan's tolerance explains so many errors.
const CLEARLY_WORSE: Share = Share::per_cent(40);
/// A process that ends at this age has done so twice, and the old version has outlasted it, within the time above.
const LIFE_MAX_MILLISECONDS: u64 = 100_000;

impl World {
    /// Whether the run must go on although the fleet has settled.
    pub(super) fn awaits_watch(&self) -> bool {
        let goal = self.goal();
        if goal.plan.watch.is_none() || self.ending() != Some(Ending::Done) || self.has_been_watched() {
            return false;
        }
        let is_back = |node: u32| self.checkers.watch_of(node, goal.rollout).went_back;
        self.is_clearly_worse(goal)
            || goal.spec.worse.after.is_some()
            || (0..self.scenario.nodes).any(is_back)
    }

    /// Whether a machine still waits for the old version to outlast the crashes of a recalled release, and will vote then.
    pub(super) fn awaits_verdict_after_recall(&self) -> bool {
        let mut recalled = self.releases.iter().filter(|release| self.checkers.is_recalled(release.rollout));
        recalled.any(|release| {
            let running = self.machines.iter().filter(|machine| machine.is_on());
            running
                .filter_map(|machine| machine.progress(release.rollout))
                .any(|own| own.stage == Stage::Reprobing)
        })
    }

    fn has_been_watched(&self) -> bool {
        let ended_at = self.ended_at.get(&self.goal().rollout).copied().unwrap_or(self.now);
        self.now.milliseconds_since(ended_at.max(self.calm_since).max(self.last_step()))
            >= WATCHED_MILLISECONDS
    }

    fn is_clearly_worse(&self, release: &Release) -> bool {
        let worse = release.spec.worse;
        let fails = worse.errors >= Some(CLEARLY_WORSE) || worse.breaks_callers;
        fails && worse.after.is_none()
            || matches!(release.spec.health, HealthModel::CrashesEvery(life) if life <= LIFE_MAX_MILLISECONDS)
    }

    /// Call when the fleet has settled.
    pub(super) fn check_watch(&mut self) {
        if self.goal().plan.watch.is_none() {
            return;
        }
        let fault = self.recalls_good_release().or_else(|| self.leaves_work_undone());
        if let Some((machine, what)) = fault {
            self.checkers.record_violation(self.now, Property::L16, machine, what);
        }
    }

    fn outages(&self) -> usize {
        let is_outage = |act: &Act| matches!(act, Act::Fault(Fault::Degrade { errors, .. }) if errors.0 > 0);
        self.scenario.steps.iter().filter(|step| is_outage(&step.act)).count()
    }

    fn recalls_good_release(&self) -> Option<(Option<u32>, String)> {
        let goal = self.goal();
        let is_fair = self.liars.is_empty() && self.outages() < 2;
        (goal.spec.is_good() && is_fair && self.checkers.is_recalled(goal.rollout))
            .then(|| (None, "a good release was recalled".to_owned()))
    }

    fn leaves_work_undone(&self) -> Option<(Option<u32>, String)> {
        let goal = self.goal();
        if self.ending() != Some(Ending::Done) || !self.has_been_watched() || !self.is_watch_undisturbed() {
            return None;
        }
        let watch = |node: u32| self.checkers.watch_of(node, goal.rollout);
        let watchers: Vec<u32> = (0..self.scenario.nodes).filter(|node| self.must_watch(*node)).collect();
        if goal.spec.is_good() {
            let node =
                watchers.into_iter().find(|node| watch(*node).went_back && !watch(*node).has_blamed)?;
            return Some((Some(node), "has not returned to a good release".to_owned()));
        }
        // The errors of an outage are in the old version's history, and excuse as many.
        if !self.is_clearly_worse(goal) || self.outages() > 0 {
            return None;
        }
        // After a restart, a machine no longer knows how its callers did before.
        let can_tell =
            |node: &&u32| !goal.spec.worse.breaks_callers || self.machines[**node as usize].boot == 1;
        for &node in watchers.iter().filter(can_tell) {
            let runs_it = active(&self.machines[node as usize], goal) == Some(goal.tree);
            if runs_it && !watch(node).has_alarm {
                return Some((
                    Some(node),
                    "runs a release that is clearly worse, without an alarm".to_owned(),
                ));
            }
            if runs_it && goal.may_be_recalled() && self.pins.is_empty() && !watch(node).has_spent_trials {
                return Some((Some(node), "only raises an alarm, although it may go back".to_owned()));
            }
            if watch(node).went_back && !watch(node).has_blamed {
                return Some((Some(node), "has gone back, and does not blame the release".to_owned()));
            }
        }
        let blamed = watchers.iter().filter(|node| watch(**node).has_blamed).count();
        let share = (goal.roster.members.len() * usize::from(goal.plan.stop_permille)).div_ceil(1000);
        (blamed >= share.max(2) && self.scenario.gossip && self.why_impossible().is_none())
            .then(|| (None, format!("{blamed} machines blame the release, and it is not recalled")))
    }

    /// Whether the goal's watch is still open, and nothing but a pin may keep a machine from going back and trying again.
    fn is_watch_undisturbed(&self) -> bool {
        let goal = self.goal();
        let is_open =
            goal.plan.watch.is_some_and(|watch| u64::from(watch.for_s) * 1000 > self.now.as_milliseconds());
        let has_rival = self.releases.iter().any(|other| {
            other.spec.signed && other.spec.component == goal.spec.component && other.order > goal.order
        });
        let has_gates = !goal.schedule.is_empty() || !goal.plan.unavailable.is_empty();
        is_open && !has_rival && !has_gates && self.scenario.installed && self.fleet.policy_version() == 1
    }

    fn must_watch(&self, node: u32) -> bool {
        let is_member = self.goal().roster.rank(&self.fleet.nodes[node as usize]).is_some();
        is_member
            && self.must_settle(node)
            && self.machines[node as usize].is_on()
            && self.has_clients(node)
            && !self.checkers.has_lost_disk(node)
    }

    /// Whether a pin keeps the machine on a recalled release until after the scenario's limit.
    pub(super) fn stays_in_spite_of_recall(&self, machine: &Machine, release: &Release) -> bool {
        let end = self.wall_start + self.scenario.limit_seconds;
        let is_pinned = self.pins.iter().any(|pin| {
            let names_it = matches!(pin.keeps, Keeps::AtMost { order, .. } if order == release.order);
            pin.until > end
                && self.is_under(pin, machine.index)
                && pin.component.as_ref().is_none_or(|name| *name == release.spec.component)
                && (names_it || pin.keeps == Keeps::Running)
        });
        let mut parts = self
            .releases
            .iter()
            .filter(|part| part.rollout == release.rollout || part.is_bundled_with(release));
        is_pinned
            && active(machine, release) == Some(release.tree)
            && parts.any(|part| self.checkers.is_recalled(part.rollout))
    }
}
