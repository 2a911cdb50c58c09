//! Installs a release on this machine. [`Installer::step`] dispatches on the stage:
//!
//! | file | stages |
//! |---|---|
//! | `staging`, `recipes` | `Known → Fetching → Staging → Staged` |
//! | `announce` | `Staged → Freshening → Announcing` |
//! | `trial` | `Activating → Trial → Healthy → Confirmed` |
//! | `revert` | `Reverting → Reprobing → Failed`, or `Reverted` or `Stuck` |
//!
//! | file | job |
//! |---|---|
//! | `resume` | restores the stage after a restart |
//! | `readings`, `judging` | applies rules and reports numbers; has the old version judge the new one |
//! | `callers` | has the components that use the release judge it too |
//! | `brief`, `watch` | shortens a trial after the canary's; goes on judging once the release is done |
//! | `check`, `migration` | runs a ring's check; waits for a release's migration |
//! | `sharing`, `pairing` | decides which trials may run at once; ties a service to its settings |
//! | `busy`, `retry` | puts a switch off; times further trials |
//! | `eviction` | stops what does not belong in this machine's new environment |
//! | `supervising` | spares a done release its trial where there is nothing to go back to |
//! | `keeping` | leaves such a release, or a part of a rollback, in place while it fails |
//! | `device` | what differs on one |
//! | `upcoming` | what may be fetched before a release is published |

mod announce;
mod brief;
mod busy;
mod callers;
mod canvass;
mod check;
mod device;
mod eviction;
mod judging;
mod keeping;
mod migration;
mod pairing;
mod readings;
mod recipes;
mod resume;
mod retry;
mod revert;
mod sharing;
mod sources;
mod staging;
mod supervising;
mod trial;
mod upcoming;
mod watch;

use self::canvass::Canvass;
use self::check::CheckRun;
use self::device::OnDevice;
use self::judging::Judging;
use self::readings::Reported;
use self::retry::Retrying;
use self::sources::SourceSearch;
use self::watch::Reminder;
use super::Node;
use super::event::{Event, Stage};
use super::measured::Measured;
use super::outbox::{Outbox, Work};
use super::record::{Installed, Record, SlotRecord};
use super::replicas::ReplicaStep;
use super::rollout::Rollout;
use super::rollouts::Position;
use super::status::LocalError;
use super::writes::AfterWrite;
use crate::digest::Digest;
use crate::facts::health::{HealthNumbers, HealthReport};
use crate::facts::{Failure, RolloutId, Statement, TrialReport, Vote, VoteState};
use crate::identity::NodeId;
use crate::marks::mark;
use crate::mutations::swappable;
use crate::small_map::SmallSet;
use crate::sorted::SortedMultimap;
use crate::time::{Span, Time};
use crate::trust::names::{ComponentName, to_note};
use crate::trust::plan::Plan;

/// A component on this machine.
#[derive(Debug, Default)]
pub(super) struct Component {
    pub(super) installed: Installed,
    /// As last reported by the driver.
    pub(super) running_tree: Option<Digest>,
    pub(super) report: Option<HealthReport>,
    pub(super) measured: Option<Box<Measured>>,
    /// The write queue was full when `installed` last changed.
    unsaved: bool,
    pub(super) restart_at: Option<Time>,
    /// It is the agent itself. Without any release, the installed program runs.
    pub(super) is_agent: bool,
    pub(super) replica_step: ReplicaStep,
}

impl Component {
    pub(super) fn running(&self) -> Option<&SlotRecord> {
        let slots = &self.installed;
        let all = [&slots.trial, &slots.active, &slots.previous, &slots.anchor];
        all.into_iter().flatten().find(|slot| Some(slot.tree) == self.running_tree)
    }

    fn slots(&self) -> impl Iterator<Item = &SlotRecord> {
        let slots = &self.installed;
        [&slots.active, &slots.previous, &slots.anchor].into_iter().flatten()
    }
}

/// This node's progress with one rollout.
#[derive(Debug)]
pub(super) struct Install {
    pub(super) stage: Stage,
    /// The current stage's timer; see `timers`.
    pub(super) deadline: Option<Time>,
    /// There is a new holder since the last `fetch`.
    pub(super) holders_grew: bool,
    /// Without a full mesh, whom the fetch asks.
    search: Option<Box<SourceSearch>>,
    work: Option<Work>,
    /// An earlier part of its bundle was still to come when `work` began.
    awaited_part: bool,
    recipe_index: usize,
    retries: u32,
    /// When fetching or building first failed.
    failing_since: Option<Time>,
    last_error: Option<Box<str>>,
    /// `last_error` was a refusal, or a lack of space.
    is_refused: bool,
    /// It is an upgrade that has nothing to do here.
    pub(super) is_unneeded: bool,
    /// Which trial this is, from 1.
    attempt: u8,
    /// Each juror's beacon rank when this node learnt that it is open; `None` if it had no beacon.
    baseline: SortedMultimap<NodeId, Option<u64>>,
    /// Without a full mesh, it takes the place of `baseline`.
    canvass: Option<Box<Canvass>>,
    freshening_since: Option<Time>,
    /// Jurors have given no news for `LANE_WAIT_MAX`.
    pub(super) lacks_news: bool,
    announced_at: Option<Time>,
    /// Jurors that have seen the `Trying` vote.
    acknowledged: SmallSet<NodeId>,
    /// Cached lower bound on this node's vote rank, which every pass checks.
    voted: u64,
    /// Sent with the next vote, like `note`.
    numbers: HealthNumbers,
    note: String,
    /// Whether the revert follows a local failure rather than a stop.
    failed_here: bool,
    /// The old version failed to start during the revert.
    old_version_failed: bool,
    failure: Failure,
    /// When the stop was learnt.
    stopped_at: Option<Time>,
    trial_ends: Option<Time>,
    /// Extended deadline for probes that had no verdict when the trial ended.
    verdict_by: Option<Time>,
    healthy_since: Option<Time>,
    /// When its latest trial began, unless the agent has started since.
    switched_at: Option<Time>,
    /// It had passed its trial before the agent started.
    is_resumed: bool,
    /// The same for the end of the first trial that it passed.
    passed_at: Option<Time>,
    report: TrialReport,
    reminder: Reminder,
    revert_to: Option<SlotRecord>,
    reported: Option<Box<Reported>>,
    pub(super) judging: Option<Box<Judging>>,
    retrying: Retrying,
    check: Option<Box<CheckRun>>,
    is_migrated: bool,
    /// `deadline` only limits a wait that may end sooner: for the machine's replicas to leave, or while it is busy.
    drains: bool,
    put_off_since: Option<Time>,
    put_off_before: Span,
    device: Option<Box<OnDevice>>,
    /// Set while it waits for a lease: whether the last request was refused, rather than unanswered.
    pub(super) lease_refused: Option<bool>,
}

impl Default for Install {
    fn default() -> Self {
        Self {
            stage: Stage::Known,
            deadline: None,
            holders_grew: false,
            search: None,
            work: None,
            awaited_part: false,
            recipe_index: 0,
            retries: 0,
            failing_since: None,
            last_error: None,
            is_refused: false,
            is_unneeded: false,
            attempt: 1,
            baseline: SortedMultimap::default(),
            canvass: None,
            freshening_since: None,
            lacks_news: false,
            announced_at: None,
            acknowledged: SmallSet::default(),
            voted: 0,
            numbers: HealthNumbers::default(),
            note: String::new(),
            failed_here: false,
            old_version_failed: false,
            failure: Failure::Unknown,
            stopped_at: None,
            trial_ends: None,
            verdict_by: None,
            healthy_since: None,
            switched_at: None,
            is_resumed: false,
            passed_at: None,
            report: TrialReport::default(),
            reminder: Reminder::default(),
            revert_to: None,
            reported: None,
            judging: None,
            retrying: Retrying::default(),
            check: None,
            is_migrated: false,
            drains: false,
            put_off_since: None,
            put_off_before: Span(0),
            device: None,
            lease_refused: None,
        }
    }
}

impl Install {
    /// While true it counts towards the limit on concurrent trials, and the rollout is not retired.
    pub(super) fn is_in_progress(&self) -> bool {
        matches!(
            self.stage,
            Stage::Announcing | Stage::Activating | Stage::Trial | Stage::Reverting | Stage::Reprobing
        )
    }

    /// This machine refuses the release, or has no space for it.
    pub(super) fn is_blocked(&self) -> bool {
        self.is_refused && self.last_error.is_some()
    }

    /// Also during a further trial.
    pub(super) fn has_failed(&self) -> bool {
        self.stage == Stage::Failed || self.failed_here && self.attempt > 1
    }

    /// For a component that no longer runs here: the release is staged again, as if it had never been tried.
    pub(super) fn forget_trial(&mut self) {
        if matches!(
            self.stage,
            Stage::Healthy | Stage::Confirmed | Stage::Stuck | Stage::Skipped | Stage::Freshening
        ) {
            *self = Self { attempt: self.attempt, voted: self.voted, ..Self::default() };
        }
    }

    pub(super) fn end_staging_pause(&mut self) {
        self.deadline.take_if(|_| matches!(self.stage, Stage::Known | Stage::Skipped | Stage::Staged));
    }

    pub(super) fn cannot_revert(&self) -> bool {
        self.stage == Stage::Reverting && self.old_version_failed
    }

    /// Whether jurors must notice silence quickly: from the trial until just after the bake. After a restart the bake
    /// counts from `since`, as it does on restarted jurors.
    pub(super) fn is_on_trial(&self, plan: &Plan, since: Time, now: Time) -> bool {
        let bake = plan.bake_time();
        let bakes_until = self.trial_ends.unwrap_or(since) + bake + plan.beacon_period();
        self.is_in_progress() || self.stage == Stage::Healthy && now < bakes_until
    }

    /// For a rollout that has ended: nobody needs quick news of this machine.
    fn is_settled(&self, stopped: bool) -> bool {
        match self.stage {
            Stage::NotMine | Stage::Reverted | Stage::Confirmed | Stage::Stuck => true,
            // A machine that fails, refuses or is pinned for months must not keep its beacons fast.
            Stage::Failed | Stage::Skipped | Stage::Staged => true,
            Stage::Known | Stage::Fetching | Stage::Staging => stopped || self.last_error.is_some(),
            _ => false,
        }
    }

    /// Still reported during the retry, which may be slow and fail the same way.
    pub(super) fn local_error(&self, stopped: bool, now: Time) -> Option<LocalError> {
        let pause = match self.stage {
            Stage::Known | Stage::Skipped => self.deadline.map_or(0, |at| at.since(now).0),
            Stage::Fetching | Stage::Staging => 0,
            _ => return None,
        };
        let what = self.last_error.as_deref()?.to_owned();
        Some(LocalError { what, retry_in_ms: (!stopped).then_some(pause) })
    }

    pub(super) fn trial_ends(&self) -> Option<Time> {
        self.trial_ends.filter(|_| self.stage == Stage::Trial)
    }

    fn is_due(&self, now: Time) -> bool {
        self.deadline.is_some_and(|at| at <= now)
    }

    fn is_waiting(&self, now: Time) -> bool {
        self.deadline.is_some_and(|at| now < at)
    }

    /// Its work is done or waits for an input; asking to be woken for it again would spin.
    fn clear_expired_deadline(&mut self, now: Time) {
        swappable!(clear_expired_deadline());
        self.deadline.take_if(|at| *at <= now);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Participation {
    /// With its rank.
    Member(u32),
    /// A guest, or in the audience only since the manifest's census: takes the release when it is done.
    Late,
    None,
}

/// Drives one rollout on this machine during one input. It never adds or removes a rollout, so `position` stays valid.
pub(crate) struct Installer<'a, O> {
    node: &'a mut Node,
    position: Position,
    now: Time,
    out: &'a mut O,
}

impl<O: Outbox> Installer<'_, O> {
    /// Steps through the stages until one has to wait.
    pub(super) fn advance(&mut self) {
        if self.rollout().is_reserve {
            return;
        }
        // No path through the stages is longer than their number.
        for _ in 0..16 {
            let stage = self.state().stage;
            self.step(stage);
            if self.state().stage == stage {
                break;
            }
        }
        self.report_readings();
        let rollout = self.node.rollouts.at_mut(self.position);
        rollout.install.clear_expired_deadline(self.now);
        let is_settled = rollout.ended() && rollout.install.is_settled(rollout.is_stopped())
            || rollout.has_lost_members && !rollout.install.is_in_progress();
        rollout.settled_at = is_settled.then(|| rollout.settled_at.unwrap_or(self.now));
    }

    fn step(&mut self, stage: Stage) {
        let rollout = self.node.rollouts.at_mut(self.position);
        if matches!(stage, Stage::Staged | Stage::Freshening) {
            // Its rank may have been opened before the policy set limits.
            rollout.check_policy(&self.node.trust, &*self.node.reader);
        }
        match stage {
            Stage::Known | Stage::NotMine | Stage::Skipped => self.begin_staging(),
            Stage::Fetching | Stage::Staging if rollout.is_stopped() => {
                mark!(StopWhileFetching);
                self.out.cancel(rollout.id);
                self.enter(Stage::Known, None, "the rollout was stopped");
            }
            Stage::Fetching => self.update_holders(),
            Stage::Staged => self.consider_activation(),
            Stage::Freshening => self.freshen(),
            Stage::Announcing => self.announce(),
            Stage::Activating if rollout.install.is_due(self.now) => {
                self.fail(None, "the switch did not end in time");
            }
            Stage::Trial => self.watch_trial(),
            Stage::Healthy | Stage::Confirmed => self.watch_healthy(),
            Stage::Reverting => self.retry_revert(),
            Stage::Reprobing => self.watch_reprobe(),
            Stage::Failed => self.consider_another_trial(),
            // It made way for a critical release, or a policy voided a stop that a removed key had signed.
            Stage::Reverted if !rollout.is_stopped() => {
                self.enter(Stage::Known, None, "it is not stopped");
            }
            Stage::Stuck => self.leave_stuck_if_proven(),
            Stage::Staging | Stage::Activating | Stage::Reverted => {}
        }
    }

    fn enter(&mut self, to: Stage, deadline: Option<Time>, note: &str) {
        let from = std::mem::replace(&mut self.state_mut().stage, to);
        self.state_mut().deadline = deadline;
        if from != to {
            self.out.report(Event::Stage { rollout: self.rollout().id, from, to, note: to_note(note) });
        }
    }

    fn rollout(&self) -> &Rollout {
        self.node.rollouts.at(self.position)
    }

    fn state(&self) -> &Install {
        &self.rollout().install
    }

    fn state_mut(&mut self) -> &mut Install {
        &mut self.node.rollouts.at_mut(self.position).install
    }

    /// `None` if the component is not configured on this machine.
    fn component(&self) -> Option<&Component> {
        self.node.components.get(&self.rollout().manifest.component).map(|component| &**component)
    }

    fn component_mut(&mut self) -> Option<&mut Component> {
        let name = &self.node.rollouts.at(self.position).manifest.component;
        self.node.components.get_mut(name).map(|component| &mut **component)
    }

    fn is_agent(&self) -> bool {
        self.node.is_agent(&self.rollout().manifest.component)
    }

    fn active_slot(&self) -> Option<&SlotRecord> {
        self.component()?.installed.active.as_ref()
    }

    /// Whether this release has passed its trial here and has not been replaced.
    fn is_active(&self) -> bool {
        self.active_slot().is_some_and(|slot| slot.rollout == self.rollout().id)
    }

    pub(crate) fn save_slots(&mut self, change: impl FnOnce(&mut Installed)) {
        self.save_slots_then(AfterWrite::Nothing, change);
    }

    /// Changes the component's slots and persists them. Returns whether the write was queued.
    fn save_slots_then(&mut self, then: AfterWrite, change: impl FnOnce(&mut Installed)) -> bool {
        let Some(component) = self.component_mut() else { return false };
        change(&mut component.installed);
        let name = self.rollout().manifest.component.clone();
        self.node.persist_installed_then(&name, then, self.out)
    }

    fn my_vote(&self) -> Option<&Vote> {
        self.rollout().vote_of(&self.node.registers, self.node.me)
    }

    /// Raises this node's vote to at least `state`. Returns true once that is durable, or if no vote is needed.
    fn ensure_vote(&mut self, state: VoteState) -> bool {
        self.ensure_vote_with(state, 0)
    }

    fn ensure_vote_with(&mut self, state: VoteState, beat: u32) -> bool {
        let rollout = self.rollout();
        // Where only the jury counts, `Staged` is like no vote. So only a control's is worth a signature, and that of a
        // machine that must not be replaced while it waits for a lease.
        let is_needed =
            rollout.panel.is_some() && rollout.is_ever_in_sample() || rollout.install.lease_refused.is_some();
        let is_unheard = rollout.only_jury_counts() && !is_needed || rollout.is_on_device;
        let is_cut_off =
            rollout.needs_no_jury() && !(self.node.may_sign() && self.node.has_recovered_for(rollout));
        if rollout.my_rank.is_none() || state == VoteState::Staged && is_unheard || is_cut_off {
            return true;
        }
        let Install { voted, numbers, .. } = rollout.install;
        let attempt = rollout.install.attempt_in_votes();
        let rank = Vote::rank_of(attempt, state, beat);
        if voted >= rank {
            return true;
        }
        if self.my_vote().is_some_and(|held| held.rank() >= rank) {
            self.state_mut().voted = rank;
            return true;
        }
        if self.node.has_recovered_for(rollout) {
            let note = to_note(&rollout.install.note);
            let is_retracted = state == VoteState::Trying && beat % 2 == 1;
            let effective_state = if is_retracted { VoteState::Staged } else { state };
            let readings = self.readings(effective_state);
            let vote = Vote {
                rollout: rollout.id,
                node: self.node.me,
                state,
                attempt,
                beat,
                numbers,
                note,
                readings,
                check: self.check_result().filter(|_| state == VoteState::Healthy),
                trial: self.trial_report(effective_state),
            };
            self.node.sign_if_new(Statement::Vote(vote), self.out);
        }
        false
    }
}

impl Node {
    pub(super) fn installer<'a, O>(
        &'a mut self,
        position: Position,
        now: Time,
        out: &'a mut O,
    ) -> Installer<'a, O> {
        Installer { node: self, position, now, out }
    }

    /// Does nothing if the rollout has been retired meanwhile.
    pub(super) fn with_installer<'a, O>(
        &'a mut self,
        id: RolloutId,
        now: Time,
        out: &'a mut O,
        act: impl FnOnce(&mut Installer<'a, O>),
    ) {
        if let Some(position) = self.rollouts.position(id) {
            act(&mut self.installer(position, now, out));
        }
    }

    pub(super) fn is_agent(&self, name: &ComponentName) -> bool {
        self.components.get(name).is_some_and(|component| component.is_agent)
    }

    pub(super) fn is_for_me(&self, rollout: &Rollout) -> bool {
        self.participation(rollout) != Participation::None
    }

    pub(super) fn is_open_for_me(&self, rollout: &Rollout) -> bool {
        match self.participation(rollout) {
            Participation::None => false,
            _ if self.is_device() && !rollout.needs_no_jury() && !rollout.install.has_turn() => false,
            // It is sent no ballots until the end, and goes by the jurors' consents.
            Participation::Member(_) if self.is_device() => true,
            Participation::Member(rank) => {
                let is_moved =
                    !rollout.manifest.plan.rings.is_empty() && rollout.is_ring_ahead(self.own_labels().1);
                rank < rollout.derived.open && !rollout.is_limited_at(rank) && !is_moved
            }
            Participation::Late => rollout.admits_late_joiners(),
        }
    }

    fn participation(&self, rollout: &Rollout) -> Participation {
        if !self.is_in(&rollout.manifest.select) {
            return Participation::None;
        }
        match (rollout.my_rank, self.guest_labels()) {
            (Some(rank), None) => Participation::Member(rank),
            (None, Some(_)) => Participation::Late,
            // It was enrolled or got these labels or a replica later, or it was left out and has since upgraded its agent.
            (None, None) if self.enrolled => Participation::Late,
            _ => Participation::None,
        }
    }

    pub(super) fn persist_installed(&mut self, name: &ComponentName, out: &mut impl Outbox) {
        self.persist_installed_then(name, AfterWrite::Nothing, out);
    }

    /// Returns whether the write was queued. If not, it is retried later, without `then`.
    fn persist_installed_then(
        &mut self,
        name: &ComponentName,
        then: AfterWrite,
        out: &mut impl Outbox,
    ) -> bool {
        let Some(component) = self.components.get_mut(name) else { return false };
        let installed = Box::new(component.installed.clone());
        let record = Record::Installed { component: name.clone(), installed };
        component.unsaved = !self.writes.write(record, then, out);
        !component.unsaved
    }

    pub(super) fn persist_unsaved(&mut self, out: &mut impl Outbox) {
        let unsaved = self.components.iter().filter(|(_, component)| component.unsaved);
        let names: Vec<ComponentName> = unsaved.map(|(name, _)| name.clone()).collect();
        for name in names {
            self.persist_installed(&name, out);
        }
    }
}
