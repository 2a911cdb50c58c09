//! From known to staged: picks a recipe and holders, and retries after errors.

use super::recipes::recipes;
use super::{Installer, Node, Participation};
use crate::backoff::Backoff;
use crate::bounds::{
    COMPONENTS_MAX, HOLDERS_MAX, NO_HOLDER_TIMEOUT, REFUSED_RETRY_MAX, STAGE_RETRY, STAGE_RETRY_MAX,
    SUCCESSOR_STALL,
};
use crate::digest::Digest;
use crate::facts::health::HealthNumbers;
use crate::facts::{SkipReason, Statement, Vote, VoteState};
use crate::identity::NodeId;
use crate::marks::mark;
use crate::node::event::{Event, Stage};
use crate::node::input::DriverError;
use crate::node::outbox::{Outbox, Recipe, Work};
use crate::node::replicas::ReplicaStep;
use crate::node::rollout::Rollout;
use crate::time::Span;

const MAKES_WAY: &str = "a later release goes first";

impl<O: Outbox> Installer<'_, O> {
    pub(super) fn begin_staging(&mut self) {
        let rollout = self.rollout();
        // What is being stopped, or has yet to be resumed, does not show what runs.
        if self.component().is_some_and(|component| component.replica_step != ReplicaStep::None) {
            return;
        }
        // The driver would check the release against what the former environment has left.
        if self.node.is_changing_environment() {
            return;
        }
        let awaits_part = self.awaits_earlier_part();
        let has_part_come = rollout.install.awaited_part && !awaits_part;
        if rollout.is_stopped() || rollout.install.is_waiting(self.now) && !has_part_come {
            return;
        }
        if !self.is_active() && self.stand_aside() {
            return;
        }
        let rollout = self.rollout();
        match self.node.participation(rollout) {
            Participation::Member(_) => {}
            Participation::Late if rollout.admits_late_joiners() => {
                mark!(LateJoinerTakes);
            }
            Participation::Late | Participation::None => {
                mark!(LateJoinerWaits if self.node.participation(rollout) == Participation::Late && rollout.derived.open > 0);
                return self.enter(Stage::NotMine, None, "not for this node, or not yet");
            }
        }
        if !self.node.needs_files_of(rollout) {
            return self.enter(Stage::NotMine, None, "its replicas are on other machines");
        }
        self.take_component();
        let rollout = self.rollout();
        let Some(component) = self.component() else {
            return self.skip(SkipReason::NoComponent, "the component is not configured here");
        };
        if rollout.install.is_unneeded {
            self.state_mut().numbers = HealthNumbers::UNSTARTED;
            return self.skip(SkipReason::NoComponent, "it has nothing to do here");
        }
        if self.is_active() {
            // The manifest came back to a machine that runs its release.
            return self.enter(Stage::Healthy, None, "runs here already");
        }
        let manifest = &rollout.manifest;
        let reached = self.node.order_reached(&manifest.component);
        if reached.is_some_and(|order| !manifest.order.is_upgrade_from(order)) {
            mark!(SkipsOlder);
            return self.skip(SkipReason::Newer, "what runs here is not older");
        }
        if let Some(builds) = manifest.builds.as_ref().filter(|builds| builds.first != self.node.platform) {
            let all: Vec<&str> = builds.platforms().map(String::as_str).collect();
            let why = format!("it has no build for {}, only for {}", self.node.platform, all.join(", "));
            return self.retry_staging_later(&DriverError::Refused(why));
        }
        if self.fetches_later() {
            return self.enter(Stage::Known, None, "it is fetched when its turn has come");
        }
        let slots: Vec<Digest> = component.slots().map(|slot| slot.tree).collect();
        let choices = recipes(manifest, &slots);
        let Some(recipe) = choices.get(rollout.install.recipe_index % choices.len()).cloned() else { return };
        if recipe != Recipe::Present && self.makes_way() {
            return self.enter(Stage::Known, None, MAKES_WAY);
        }
        let work = Work::new(rollout.id, manifest, recipe);
        if work.recipe == Recipe::Present {
            self.out.stage(&work);
            self.enter(Stage::Staging, None, "the tree is here already");
        } else if self.node.searches_sources() {
            self.begin_search(&work);
        } else {
            let holders = self.node.holders_for(rollout, &work.recipe);
            self.out.fetch(&work, &holders);
            let deadline = self.may_lack_source(&holders).then(|| self.now + NO_HOLDER_TIMEOUT);
            self.enter(Stage::Fetching, deadline, "");
        }
        self.state_mut().work = Some(work);
        self.state_mut().holders_grew = false;
        self.state_mut().awaited_part = awaits_part;
    }

    /// The driver learns of it with the first effect that names it.
    fn take_component(&mut self) {
        // Upgrades need a permission of their own.
        if self.rollout().manifest.component.is_os() {
            return;
        }
        if self.node.takes_all && self.node.components.len() < COMPONENTS_MAX {
            let name = &self.node.rollouts.at(self.position).manifest.component;
            self.node.components.get_or_insert_with(name, Box::default);
        }
    }

    /// Leaves a release alone if it is not for this machine, or a later one that is has completed. Returns whether
    /// it did.
    pub(super) fn stand_aside(&mut self) -> bool {
        let rollout = self.rollout();
        let (reason, note) = if !self.node.is_for_me(rollout) {
            (SkipReason::NoComponent, "its labels have changed since the release was built")
        } else if self.successor_is_done() {
            (SkipReason::Newer, "a later release is for this machine")
        } else {
            return false;
        };
        if rollout.install.stage == Stage::Fetching {
            self.out.cancel(self.rollout().id);
        }
        if self.rollout().my_rank.is_some() && !self.rollout().ended() {
            // Jurors would wait for it.
            self.skip(reason, note);
        } else {
            self.enter(Stage::NotMine, None, "not for this node, or not yet");
        }
        true
    }

    /// Whether a later release needs the link more. What has arrived of this one stays.
    fn makes_way(&self) -> bool {
        let rollout = self.rollout();
        // Jurors open no more of it, and do not wait for this machine.
        if !rollout.is_done() && self.node.superseded(rollout) {
            return true;
        }
        // A machine that runs nothing needs the version that it may start.
        if self.active_slot().is_none() {
            return false;
        }
        self.node.successors_here(rollout).any(|later| match later.install.stage {
            Stage::Fetching => {
                self.now < later.timers.received_at.unwrap_or(later.timers.since) + SUCCESSOR_STALL
            }
            Stage::Staging | Stage::Freshening | Stage::Healthy | Stage::Confirmed => true,
            _ => later.install.is_in_progress(),
        })
    }

    /// Whether an earlier part of its bundle is still to come here.
    fn awaits_earlier_part(&self) -> bool {
        matches!(self.node.missing_part(self.rollout(), self.now), Some((_, false)))
    }

    pub(super) fn skip(&mut self, reason: SkipReason, note: &str) {
        note.clone_into(&mut self.state_mut().note);
        self.state_mut().last_error = None;
        self.state_mut().awaited_part = false;
        self.vote_to_skip(reason);
        self.enter(Stage::Skipped, None, note);
    }

    pub(super) fn vote_to_skip(&mut self, reason: SkipReason) {
        // A crash may have lost how an announced trial ended. Once a later release runs here it is over for certain, and
        // its announcement would otherwise take a place in every budget.
        // The same goes for a trial that an eviction has ended.
        let is_overtaken = self.runs_later_release() || !self.node.is_in(&self.rollout().manifest.select);
        match self.announced_beat() {
            Some(beat) if beat % 2 == 1 || is_overtaken => {
                let retracted = beat | 1;
                self.ensure_vote_with(VoteState::Trying, retracted | Vote::SKIPS)
            }
            _ => self.ensure_vote(VoteState::Skip(reason)),
        };
    }

    /// Passes new holders to the fetch. If none turns up in time it tries the other members: the release may have been
    /// published to a node that takes no part in it.
    pub(super) fn update_holders(&mut self) {
        if self.stand_aside() {
            return;
        }
        if self.makes_way() {
            self.out.cancel(self.rollout().id);
            self.state_mut().search = None;
            return self.enter(Stage::Known, None, MAKES_WAY);
        }
        if self.node.searches_sources()
            && let Some(work) = self.state().work.clone()
        {
            return self.search_sources(&work);
        }
        let grew = std::mem::take(&mut self.state_mut().holders_grew);
        let timed_out = self.state().is_due(self.now);
        if !grew && !timed_out {
            return;
        }
        let Some(work) = self.state().work.clone() else { return };
        let mut holders = self.node.holders_for(self.rollout(), &work.recipe);
        if timed_out && self.may_lack_source(&holders) {
            if holders.is_empty() {
                let linked = self.node.links.iter().filter(|peer| !self.node.members.is_device(peer));
                holders = linked.take(HOLDERS_MAX).copied().collect();
            }
            for member in self.node.unlinked_in_turn(self.now) {
                if !holders.contains(&member) {
                    holders.push(member);
                }
            }
            holders.truncate(HOLDERS_MAX);
            self.state_mut().deadline = Some(self.now + NO_HOLDER_TIMEOUT);
        }
        if grew || !holders.is_empty() {
            mark!(HoldersGrew);
            self.out.fetch(&work, &holders);
        }
    }

    /// Whether the files may be with none of `holders`. A vote does not say which build its author has.
    fn may_lack_source(&self, holders: &[NodeId]) -> bool {
        if holders.is_empty() {
            return true;
        }
        let has_other_builds = !self.rollout().manifest.other_builds().is_empty();
        has_other_builds && !self.node.unlinked_in_turn(self.now).is_empty()
    }

    pub(in crate::node) fn handle_stored(&mut self, outcome: Result<(), DriverError>) {
        if self.state().stage != Stage::Fetching {
            return;
        }
        self.state_mut().search = None;
        if let Err(error) = outcome {
            self.retry_staging_later(&error);
        } else if let Some(work) = self.state().work.clone() {
            self.out.stage(&work);
            self.enter(Stage::Staging, None, "");
        }
    }

    pub(in crate::node) fn handle_staged(&mut self, outcome: Result<(), DriverError>) {
        if self.state().stage != Stage::Staging {
            return;
        }
        if let Err(error) = outcome {
            return self.retry_staging_later(&error);
        }
        let state = self.state_mut();
        state.note.clear();
        state.retries = 0;
        state.failing_since = None;
        state.last_error = None;
        self.enter(Stage::Staged, None, "");
    }

    pub(in crate::node) fn handle_unneeded(&mut self) {
        if self.state().stage == Stage::Staging {
            self.state_mut().is_unneeded = true;
            self.enter(Stage::Skipped, None, "it has nothing to do here");
        }
    }

    /// Tries the next recipe: at once after deltas, and with a backoff after the last. A node that refuses the release, is out of space, or has kept failing for the
    /// plan's `stage_s`, votes to skip, so that others are opened instead.
    fn retry_staging_later(&mut self, error: &DriverError) {
        let now = self.now;
        let message = error.words();
        if matches!(error, DriverError::Dearer(_)) {
            self.state_mut().recipe_index = self.state().recipe_index.wrapping_add(1);
            return self.enter(Stage::Known, None, message);
        }
        let is_refused = matches!(error, DriverError::Refused(_));
        if !is_refused || self.state().last_error.as_deref() != Some(message) {
            self.out.report(Event::Trouble { rollout: self.rollout().id, what: message.to_owned() });
        }
        let timeout = Span::seconds(u64::from(self.rollout().manifest.plan.stage_s));
        let state = self.state_mut();
        message.clone_into(&mut state.note);
        state.last_error = Some(message.into());
        let pause_max = if is_refused { REFUSED_RETRY_MAX } else { STAGE_RETRY_MAX };
        let is_by_deltas =
            state.work.as_ref().is_some_and(|work| matches!(work.recipe, Recipe::Deltas { .. }));
        let retry_at = match error {
            DriverError::Unreachable(_) | DriverError::BadBytes(_) if is_by_deltas => now,
            _ => now + Backoff::new(STAGE_RETRY, pause_max).after(state.retries),
        };
        state.retries = state.retries.saturating_add(1);
        // The earlier part may bring what is missing, and a vote to skip cannot be taken back before the trial.
        if is_refused && state.awaited_part {
            return self.enter(Stage::Known, Some(retry_at), message);
        }
        let timed_out = now >= *state.failing_since.get_or_insert(now) + timeout;
        let is_blocked = matches!(error, DriverError::NoSpace(_) | DriverError::Refused(_));
        state.is_refused = is_blocked;
        if !is_blocked {
            mark!(DeltaFallsBack);
            state.recipe_index = state.recipe_index.wrapping_add(1);
        }
        if is_blocked || timed_out {
            self.ensure_vote(VoteState::Skip(SkipReason::NoSpace));
        }
        self.enter(if is_blocked { Stage::Skipped } else { Stage::Known }, Some(retry_at), message);
    }
}

impl Node {
    /// Where votes name no holders, every new link is a possible holder.
    pub(in crate::node) fn note_possible_holder(&mut self) {
        for rollout in self.rollouts.iter_mut().filter(|rollout| rollout.only_jury_counts()) {
            rollout.install.holders_grew = true;
        }
    }

    /// Earlier deltas may be with machines that take no part in this release, or have not voted yet.
    fn holders_for(&self, rollout: &Rollout, recipe: &Recipe) -> Vec<NodeId> {
        let mut holders = self.holders(rollout);
        if recipe.has_earlier_deltas() && !self.is_device() {
            self.add_linked(&mut holders);
        }
        holders
    }

    fn add_linked(&self, holders: &mut Vec<NodeId>) {
        let is_new = |peer: &&NodeId| !self.members.is_device(peer) && !holders.contains(peer);
        let others: Vec<NodeId> = self.links.iter().filter(is_new).copied().collect();
        holders.extend(others);
        holders.truncate(HOLDERS_MAX);
    }

    /// Members whose votes show that they hold the tree; where only the jury counts, the linked peers.
    /// An audience's members may all be out of reach, so after a failure the linked peers follow them: the publisher may
    /// be among those. With several builds they follow at once, since a vote does not say which one its author has.
    pub(in crate::node) fn holders(&self, rollout: &Rollout) -> Vec<NodeId> {
        if let Some(check_ins) = &self.check_ins {
            return check_ins.holders();
        }
        if rollout.only_jury_counts() {
            let linked = self.links.iter().filter(|peer| !self.members.is_device(peer));
            return linked.take(HOLDERS_MAX).copied().collect();
        }
        let mut holders: Vec<NodeId> = self
            .registers
            .votes(rollout.id)
            .into_iter()
            .filter_map(|fact| match &fact.statement {
                Statement::Vote(vote) if !matches!(vote.state, VoteState::Skip(_)) => Some(vote.node),
                _ => None,
            })
            .filter(|node| *node != self.me && !self.members.is_device(node))
            .take(HOLDERS_MAX)
            .collect();
        let has_failed = rollout.install.retries > 0 && !rollout.manifest.select.is_everybody();
        if has_failed || !rollout.manifest.other_builds().is_empty() {
            self.add_linked(&mut holders);
        }
        holders
    }
}
