//! Checks slot operations: activation, revert, confirmation and boot.

use groundswell_protocol::bounds::TRIAL_BOOTS_MAX;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::small_map::SmallSet;
use groundswell_protocol::trust::names::ComponentName;

use super::bundles::Runs;
use super::release::ReleaseModel;
use super::{Checkers, Property};
use crate::time::Moment;

impl Checkers {
    /// Called before a machine switches from `current` to `tree`.
    pub fn check_activation(&mut self, now: Moment, machine: u32, current: Option<Digest>, tree: Digest) {
        if self.liars.contains(&machine) || current == Some(tree) {
            return;
        }
        self.began_from.insert((machine, tree), current);
        let Some(rollout) = self.releases.values().find(|model| model.tree == tree).map(|k| k.rollout) else {
            let what = format!("activates {tree:?}, which nobody released");
            return self.record_violation(now, Property::S1, Some(machine), what);
        };
        if let Some(model) = self.releases.get_mut(&rollout).filter(|model| model.plan.later.is_some()) {
            model.first_switches.entry(machine).or_insert(now);
        }
        let mut violations = self.activation_violations(machine, current, rollout);
        let state = self.node_rollout(now, machine, rollout);
        let first = !std::mem::replace(&mut state.tried, true);
        if first {
            violations.extend(self.first_activation_violations(machine, rollout));
        }
        violations.extend(self.wave_overrun(now, machine, rollout));
        self.leave_earlier_waves(machine, rollout);
        self.node_rollout(now, machine, rollout).contact = None;
        let still =
            self.node_rollouts.range(super::machine_range(machine)).any(|(_, state)| state.contact.is_some());
        if !still {
            self.listening[machine as usize] = false;
        }
        for (property, what) in violations {
            self.record_violation(now, property, Some(machine), what);
        }
    }

    /// S2 and S11 to S14, before a machine switches to `tree`. They apply where a trial begins, not where it is resumed.
    pub fn check_gates(&mut self, now: Moment, machine: u32, tree: Digest, runs: Runs<'_>) {
        let Some(model) = self.releases.values().find(|model| model.tree == tree) else { return };
        let trial =
            self.trials.get(&(machine, model.component.clone())).filter(|(on_trial, _)| *on_trial == tree);
        if trial.is_none_or(|(_, boots)| *boots != 1) || self.liars.contains(&machine) {
            return;
        }
        let id = model.rollout;
        let is_first_install = runs(&model.component).is_none() && model.open() > model.members();
        let misplaced =
            self.has_rank_of_other_ring(machine, model).then(|| "has a rank of another ring".to_owned());
        let violations = [
            (Property::S2, self.crossing(machine, model, runs)),
            (Property::S11, self.barred(now, machine, id, is_first_install)),
            (Property::S12, misplaced),
            (Property::S13, self.budget_overrun(now, machine, id).filter(|_| !is_first_install)),
            (Property::S14, self.begins_out_of_order(machine, id, runs)),
        ];
        self.on_trial.extend((!is_first_install).then_some((machine, id)));
        for (property, what) in violations {
            what.into_iter().for_each(|what| self.record_violation(now, property, Some(machine), what));
        }
    }

    /// Checks that apply to every activation, including a resumed trial.
    fn activation_violations(
        &mut self,
        machine: u32,
        current: Option<Digest>,
        id: RolloutId,
    ) -> Vec<(Property, String)> {
        let mut violations = Vec::new();
        let Some(model) = self.releases.get(&id) else { return violations };
        if model.lacks_emergency_role {
            violations
                .push((Property::S1, "activates a critical release without the emergency role".to_owned()));
        } else if !model.signed {
            violations.push((Property::S1, "activates a release that too few keys signed".to_owned()));
        }
        let running = current.and_then(|tree| self.releases.values().find(|model| model.tree == tree));
        let is_left_over = |rollout: RolloutId| {
            self.node_rollouts.get(&(machine, rollout)).is_some_and(|state| state.stopped && state.is_stuck)
        };
        if running.is_some_and(|running| running.order > model.order && !is_left_over(running.rollout)) {
            violations.push((Property::S2, format!("downgrades to sequence {}", model.order.sequence)));
        }
        let needed = model.required_open(&self.nodes[machine as usize]);
        let opened = model.openers(needed);
        if opened < model.quorum && model.promoted < needed {
            let quorum = model.quorum;
            let what = format!(
                "activates rank {} when {opened} of the {quorum} jurors needed had opened it",
                needed - 1
            );
            violations.push((Property::S4, what));
        }
        if self.node_rollouts.get(&(machine, id)).is_some_and(|state| state.stopped) {
            violations.push((Property::S5, "activates a release that it knows to be stopped".to_owned()));
        }
        if !self.labels[machine as usize].is_in(&model.select) {
            violations.push((Property::S2, "activates a release that is not for it".to_owned()));
        }
        let duplicates = || self.releases.values().filter(|other| other.conflicts_with(model));
        let knows = |id| self.node_rollouts.get(&(machine, id)).is_some_and(|state| state.knows_manifest);
        // A release that the newest policy lists as done no longer conflicts with a duplicate sequence.
        let is_settled = self.rotation.done.contains(&id) && self.rotation.informed.contains(&machine);
        if knows(id) && duplicates().any(|other| knows(other.rollout)) && !is_settled {
            violations.push((Property::S8, "activates one of two releases with the same order".to_owned()));
        }
        self.activated.insert(id);
        if let Some(first) =
            duplicates().map(|other| other.rollout).find(|other| self.activated.contains(other))
        {
            let what = format!("activates {id:?}; {first:?} of the same order ran before");
            violations.push((Property::S8, what));
        }
        violations
    }

    /// The machines that are off, and of whose trial no running machine has heard since its own start.
    fn gone_without_trace(&self, id: RolloutId) -> Vec<NodeId> {
        if self.releases.get(&id).is_none_or(|model| model.only_jury_counts) {
            return Vec::new();
        }
        let is_known = |node: &NodeId| {
            self.node_rollouts.iter().any(|((machine, rollout), state)| {
                *rollout == id && !self.off.contains_key(machine) && state.known_trials.contains(node)
            })
        };
        self.off.keys().map(|machine| self.nodes[*machine as usize]).filter(|node| !is_known(node)).collect()
    }

    /// S4: a machine that was replaced while it was away must not activate and overfill the wave.
    fn wave_overrun(&mut self, now: Moment, machine: u32, id: RolloutId) -> Option<(Property, String)> {
        let unknown = self.gone_without_trace(id);
        let nodes = &self.nodes;
        let liars = &self.liars;
        let started = &self.started;
        let lies = |node: &NodeId| !liars.is_empty() && super::is_liar(nodes, liars, node);
        // A node that vanished during its trial is forgotten once this machine and the jurors that it asks have restarted.
        let last_off = |node: &NodeId| {
            if unknown.contains(node) {
                return now;
            }
            let running =
                started.iter().filter(|(other, _)| **other != machine && !self.off.contains_key(other));
            let others = running.filter(|(other, _)| nodes.get(**other as usize) != Some(node));
            let mut starts: Vec<Moment> = others.map(|(_, at)| *at).collect();
            starts.sort_unstable();
            let asked = nodes.len().saturating_sub(1) / 3 + 1;
            let own = started.get(&machine).copied().unwrap_or_default();
            starts.get(starts.len().saturating_sub(asked)).map_or(own, |at| own.min(*at))
        };
        // So is a failure, if its machine is off, has lost its disk, or has been cut off since.
        let cannot_tell = |node: &NodeId| {
            let mut machines = self.off.keys().chain(self.lost_disks.keys());
            machines.any(|other| nodes.get(*other as usize) == Some(node))
                || self.heard.get(&machine).is_none_or(|heard| !heard.contains(node))
        };
        let model = self.releases.get_mut(&id)?;
        let begun = model.record_activation(now, nodes[machine as usize], lies, last_off, cannot_tell)?;
        Some((
            Property::S4,
            format!("switches to the release: {begun} machines have, more than its wave allows"),
        ))
    }

    fn leave_earlier_waves(&mut self, machine: u32, id: RolloutId) {
        let Some(later) = self.releases.get(&id) else { return };
        let component = later.component.clone();
        let order = later.order;
        for earlier in self.releases.values_mut() {
            if earlier.component == component && earlier.order < order {
                earlier.record_later_activation(&self.nodes[machine as usize]);
            }
        }
    }

    /// Where rings have their own voters, a done release needs only the jurors that are in the machine's ring.
    fn confirmers_once_done(&self, machine: u32, model: &ReleaseModel) -> usize {
        let ring = &self.labels[machine as usize].ring;
        let is_own_voter = |other: &usize| self.labels[*other].elector && self.labels[*other].ring == *ring;
        let own_voters: Vec<usize> = (0..self.nodes.len()).filter(is_own_voter).collect();
        if !self.has_own_voters || own_voters.is_empty() {
            return model.confirmers();
        }
        let is_other_juror =
            |other: &&usize| **other != machine as usize && model.seat(&self.nodes[**other]).is_some();
        let others = own_voters.iter().filter(is_other_juror).count();
        others.min(others / 3 + 1).min(model.confirmers())
    }

    /// A first activation also requires no known pause, contact with jurors and a durable trial record.
    fn first_activation_violations(&self, machine: u32, id: RolloutId) -> Vec<(Property, String)> {
        let mut violations = Vec::new();
        let (Some(model), Some(state)) = (self.releases.get(&id), self.node_rollouts.get(&(machine, id)))
        else {
            return violations;
        };
        if state.flow.1 && !state.done {
            violations.push((Property::S5, "activates a release that it knows to be paused".to_owned()));
        }
        let me = self.nodes[machine as usize];
        let contact = state.contact.unwrap_or_default();
        let seat = model.seat(&me);
        let fresh = contact.fresh().count_except(seat);
        let acknowledged = contact.acknowledged.count_except(seat);
        let needed = if state.done { self.confirmers_once_done(machine, model) } else { model.confirmers() };
        if fresh < needed {
            let what = format!("activates with fresh beacons from {fresh} jurors; it needs {needed}");
            violations.push((Property::S5, what));
        }
        if acknowledged < needed && model.required_open(&me) <= model.members() {
            let what = format!(
                "activates when {acknowledged} jurors have acknowledged its trial; it needs {needed}"
            );
            violations.push((Property::L3, what));
        }
        if self
            .trials
            .get(&(machine, model.component.clone()))
            .is_none_or(|(tree, boots)| *tree != model.tree || *boots == 0)
        {
            violations.push((Property::S9, "activates before the trial is durable".to_owned()));
        }
        violations
    }

    /// L4: a trial must be abandoned after too many boots.
    pub(super) fn check_trial_boots(&mut self, now: Moment, machine: u32) {
        let of_machine = self.trials.iter().filter(|((of, _), _)| *of == machine);
        let boots = of_machine.map(|(_, (_, boots))| *boots).max().unwrap_or(0);
        if boots > TRIAL_BOOTS_MAX {
            self.given_up.insert(machine);
        }
        if boots > TRIAL_BOOTS_MAX + 1 && !self.liars.contains(&machine) {
            let what = format!("starts inside a trial for the {boots}th time");
            self.record_violation_once(now, Property::L4, Some(machine), what);
        }
    }

    /// S6: a booting machine must find a slot to run.
    pub fn check_boot(
        &mut self,
        now: Moment,
        machine: u32,
        active: Option<Digest>,
        present: &SmallSet<Digest>,
    ) {
        let ran = self.began_from.keys().any(|(other, tree)| *other == machine && present.contains(tree));
        if active.is_some_and(|active| !present.contains(&active))
            || (active.is_none() && ran && !present.is_empty())
        {
            self.record_violation(
                now,
                Property::S6,
                Some(machine),
                "starts and finds no slot to run".to_owned(),
            );
        }
    }

    /// Called before a machine reverts from `current` to `tree`. `is_present` is whether `tree` is in a slot.
    pub fn check_revert(
        &mut self,
        now: Moment,
        machine: u32,
        component: &ComponentName,
        (current, tree): (Option<Digest>, Option<Digest>),
        is_present: bool,
    ) {
        if self.liars.contains(&machine) || current == tree {
            return;
        }
        if !is_present {
            let what = format!("reverts to {tree:?}, which is no longer stored");
            self.record_violation(now, Property::S6, Some(machine), what);
        }
        let began_from = current.and_then(|current| self.began_from.get(&(machine, current)).copied());
        let anchor = self.anchors.get(&(machine, component.clone())).copied();
        let before_recall = current.and_then(|current| self.recall_targets.get(&(machine, current)).copied());
        if tree.is_some() && tree == before_recall {
            return;
        }
        if began_from != Some(tree) && (tree.is_none() || anchor != tree) {
            let what =
                format!("reverts to {tree:?}; the trial began from {began_from:?}, the anchor is {anchor:?}");
            self.record_violation(now, Property::S2, Some(machine), what);
        }
    }

    /// Records the new anchor and checks that the active tree is kept.
    pub fn check_confirm(
        &mut self,
        now: Moment,
        machine: u32,
        component: &ComponentName,
        active: Option<Digest>,
        (tree, keep): (Digest, &[Digest]),
    ) {
        let before = self.anchors.insert((machine, component.clone()), tree).filter(|before| *before != tree);
        if let Some(before) = before
            && self.releases.values().any(|model| model.tree == tree && model.may_be_recalled)
        {
            self.recall_targets.insert((machine, tree), before);
        }
        if active.is_some_and(|active| !keep.contains(&active)) {
            self.record_violation(now, Property::S6, Some(machine), "drops the active tree".to_owned());
        }
    }
}
