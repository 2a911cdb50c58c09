//! From staged to the switch: waits until the rank is open, gets fresh news from jurors, and announces the trial.

use std::cmp::Ordering;

use super::retry::Retrying;
use super::{Installer, Node};
use crate::bounds::{
    ANNOUNCE_EVERY, ANNOUNCE_STALE, ANNOUNCE_TIMEOUT, FEW_ROLLOUTS_MAX, FRESHEN_EVERY, FRESHEN_PAUSE,
    FRESHEN_TIMEOUT, LANE_WAIT_MAX,
};
use crate::facts::health::HealthNumbers;
use crate::facts::{Beacon, Key, SkipReason, Statement, VoteState};
use crate::identity::NodeId;
use crate::marks::mark;
use crate::mutations::swappable;
use crate::node::event::Stage;
use crate::node::outbox::Outbox;
use crate::node::record::{Installed, SlotRecord};
use crate::node::rollout::Rollout;
use crate::sorted::SortedMultimap;
use crate::time::Time;
use crate::wire::frame::Entry;

impl<O: Outbox> Installer<'_, O> {
    /// Every condition for a trial except a lease and fresh news.
    fn may_activate(&self) -> bool {
        let node = &*self.node;
        let rollout = self.rollout();
        node.is_open_for_me(rollout)
            && node.blocking_trials(rollout).is_none()
            && node.is_ready(rollout, self.now)
            && node.higher_lane(rollout, self.now).is_none()
            && node.awaited_settings(rollout, self.now).is_none()
    }

    pub(super) fn may_still_switch(&self) -> bool {
        self.node.may_switch(self.rollout(), self.now)
            && self.node.busy_time_left(self.rollout(), self.now).is_none()
    }

    /// Jurors must not wait for a machine on which an earlier part of the bundle cannot run.
    fn skip_without_earlier_part(&mut self) {
        let rollout = self.rollout();
        if self.node.is_open_for_me(rollout)
            && let Some((part, true)) = self.node.missing_part(rollout, self.now)
        {
            self.state_mut().note = format!("{} of its bundle does not run here", part.component);
            self.ensure_vote(VoteState::Skip(SkipReason::NoSpace));
        }
    }

    /// Nor for one that has no replica to try it on. Returns whether this is one.
    fn skip_without_place(&mut self) -> bool {
        let rollout = self.rollout();
        if rollout.ended() {
            return false;
        }
        let Some((why, is_at_fault)) = self.node.why_without_place(rollout) else {
            return false;
        };
        why.clone_into(&mut self.state_mut().note);
        self.vote_to_skip(if is_at_fault { SkipReason::NoSpace } else { SkipReason::NoComponent });
        true
    }

    /// A release of a component that is scaled to 0 needs only its files here, and its migration.
    fn take_without_replica(&mut self) {
        let rollout = self.rollout();
        let is_due = self.node.is_open_for_me(rollout)
            && !rollout.pause_blocks_switch()
            && !rollout.install.is_waiting(self.now)
            && self.node.missing_part(rollout, self.now).is_none();
        if !is_due || self.awaits_migration() {
            return;
        }
        self.state_mut().numbers = HealthNumbers::UNSTARTED;
        "it is scaled to 0".clone_into(&mut self.state_mut().note);
        self.vote_to_skip(SkipReason::NoComponent);
    }

    /// Without numbers of the old version, the first machine could not tell that a metric has gone with the new one.
    fn old_version_measured_at(&self) -> Option<Time> {
        let rollout = self.rollout();
        let every = rollout.panel.as_ref()?.measure_every();
        let waits = !rollout.ended() && !rollout.manifest.rolls_back && self.active_slot().is_some();
        let has_numbers = rollout.manifest.weighs_evidence() && self.is_old_version_measured();
        (waits && !has_numbers).then(|| rollout.timers.since + every.times(3))
    }

    pub(super) fn runs_later_release(&self) -> bool {
        let manifest = &self.rollout().manifest;
        self.node.order_reached(&manifest.component).is_some_and(|order| order.supersedes(manifest.order))
    }

    pub(super) fn consider_activation(&mut self) {
        self.ensure_vote(VoteState::Staged);
        self.remember_before_migration();
        self.retract_announcement();
        self.skip_without_earlier_part();
        if self.runs_later_release() {
            return self.skip(SkipReason::Newer, "a later release runs here");
        }
        if self.stand_aside() {
            return;
        }
        if !self.rollout().ended() && self.node.is_scaled_to_zero(self.rollout()) {
            return self.take_without_replica();
        }
        if self.skip_without_place() {
            return;
        }
        if self.is_put_off() {
            return;
        }
        // An upgrade drains the machine only once it has its lease.
        let reboots = self.rollout().manifest.reboots() && !self.rollout().manifest.is_upgrade();
        if self.state().is_waiting(self.now) && !self.state().drains || !self.may_activate() {
            return;
        }
        let drains_until = reboots.then(|| self.node.drain_for_reboot(self.now)).flatten();
        self.state_mut().drains = drains_until.is_some();
        if drains_until.is_some() {
            self.state_mut().deadline = drains_until;
            return;
        }
        if self.awaits_migration() {
            return;
        }
        let rollout = self.rollout();
        if let Some(at) = self.old_version_measured_at().filter(|at| self.now < *at) {
            self.state_mut().deadline = Some(at);
            return;
        }
        if !self.node.has_lease_for(rollout, self.now) {
            let id = rollout.id;
            return self.node.leasing.wanted.push(id);
        }
        self.state_mut().canvass = self.new_canvass();
        self.state_mut().baseline = self.new_baseline();
        self.state_mut().freshening_since = Some(self.now);
        self.enter(Stage::Freshening, Some(self.now), "its rank is open");
    }

    fn new_baseline(&self) -> SortedMultimap<NodeId, Option<u64>> {
        let mut baseline = SortedMultimap::default();
        if self.state().canvass.is_none() {
            for juror in self.rollout().roster.jury.iter().filter(|juror| **juror != self.node.me) {
                baseline.put(*juror, self.node.last_beacon_rank(juror), |_| Ordering::Equal);
            }
        }
        baseline
    }

    /// Waits until enough jurors' beacons have risen since the rank opened, none naming a stop, a rank or a document that
    /// this node lacks. A replayed beacon does not rise, so no clock or nonce is needed. Without a full mesh it waits
    /// for the answers to a [canvass](super::canvass) instead.
    pub(super) fn freshen(&mut self) {
        if !self.may_activate() || !self.node.has_lease_for(self.rollout(), self.now) {
            mark!(NewsComesTooLate);
            return self.enter(Stage::Staged, None, "may not go on now");
        }
        if self.rollout().needs_no_jury() {
            return self.begin_announcing();
        }
        if self.goes_by_hub() {
            return self.freshen_by_hub();
        }
        self.record_first_beacons();
        let now = self.now;
        let rollout = self.rollout();
        let mut fresh = rollout.install.canvass.as_ref().map_or(0, |canvass| canvass.agreed());
        let mut missing = Vec::new();
        for (juror, base) in rollout.install.baseline.iter() {
            match base {
                Some(base) if self.node.has_fresh_beacon(juror, *base, rollout) => fresh += 1,
                _ => missing.push(*juror),
            }
        }
        if rollout.has_fresh_news(fresh + self.node.excused_jurors(rollout)) {
            return self.begin_announcing();
        }
        if rollout.install.is_waiting(now) {
            return;
        }
        let canvasses = rollout.install.canvass.is_some();
        let needed = rollout.roster.quorum.confirmers() as usize;
        let waited = now.since(rollout.install.freshening_since.unwrap_or(now));
        self.state_mut().lacks_news |= waited >= LANE_WAIT_MAX;
        if canvasses && waited >= FRESHEN_TIMEOUT {
            return self.enter(Stage::Staged, Some(now + FRESHEN_PAUSE), "jurors give no news");
        }
        if canvasses && !self.needs_canvass() {
            return self.enter(Stage::Staged, None, "its jurors are asked in another way now");
        }
        if canvasses {
            return self.ask_for_news(now - waited);
        }
        // Linked jurors answer fastest. Start at a random one to spread the load.
        missing.sort_by_key(|juror| !self.node.links.contains(juror));
        let linked = missing.iter().filter(|juror| self.node.links.contains(juror)).count();
        if linked > 1 {
            missing[..linked].rotate_left(self.node.draw(linked));
        }
        for juror in missing.into_iter().take(needed + 2) {
            self.node.begin_sync(now, juror, self.out);
        }
        self.state_mut().deadline = Some(now + FRESHEN_EVERY);
    }

    /// The first beacon from a juror may be a replay, so it only sets the baseline.
    fn record_first_beacons(&mut self) {
        let unheard = self.state().baseline.iter().filter(|(_, base)| base.is_none());
        let ranks = unheard.map(|(juror, _)| (*juror, self.node.freshness.rank(juror)));
        for (juror, rank) in ranks.filter(|(_, rank)| *rank > 0).collect::<Vec<_>>() {
            self.state_mut().baseline.put(juror, Some(rank), |_| Ordering::Equal);
        }
    }

    pub(super) fn begin_announcing(&mut self) {
        let now = self.now;
        let slot = self.rollout().slot();
        let attempt = self.state().attempt;
        self.save_slots(|slots| (slots.trial, slots.trial_boots, slots.attempts) = (Some(slot), 0, attempt));
        self.forget_failed_rule();
        self.forget_complaint();
        let state = self.state_mut();
        state.retrying = Retrying::default();
        state.announced_at = Some(now);
        state.lacks_news = false;
        state.check = None;
        state.lease_refused = None;
        state.baseline = SortedMultimap::default();
        state.acknowledged.clear();
        state.old_version_failed = false;
        state.numbers = HealthNumbers::default();
        state.note.clear();
        self.enter(Stage::Announcing, Some(now), "news is fresh");
    }

    /// `Trying` must be durable and acknowledged before the switch, so that jurors can tell a machine that the release
    /// hung from one that never tried it.
    pub(super) fn announce(&mut self) {
        let timed_out = self.state().announced_at.is_some_and(|since| self.now >= since + ANNOUNCE_TIMEOUT);
        if !self.may_still_switch() || self.successor_is_done() || timed_out {
            self.abandon_trial();
            return if timed_out {
                self.pause_after_refusal();
            };
        }
        let beat = self.announced_beat().map_or(0, |beat| beat.next_multiple_of(2));
        if !self.ensure_vote_with(VoteState::Trying, beat) {
            return;
        }
        if self.goes_by_hub() {
            return self.await_consents();
        }
        let me = self.node.me;
        let rollout = self.node.rollouts.at(self.position);
        if rollout.is_acknowledged(self.node.excused_jurors(rollout)) {
            // Another node may have announced a trial at the same moment.
            let may_switch = rollout.wave_admits_me() && !self.may_have_been_replaced();
            return if may_switch { self.switch() } else { self.abandon_trial() };
        }
        if rollout.install.is_waiting(self.now) {
            return;
        }
        let jury = if rollout.install.canvass.is_some() {
            self.next_round(self.state().announced_at.unwrap_or(self.now))
        } else {
            self.state_mut().deadline = Some(self.next_announcement());
            self.rollout().roster.jury.clone()
        };
        let rollout = self.node.rollouts.at(self.position);
        let acknowledged = &rollout.install.acknowledged;
        mark!(AnnouncementRepeated if !acknowledged.is_empty());
        if let Some(vote) = self.node.registers.get(&Key::Vote(rollout.id, me)) {
            for juror in jury.iter().filter(|juror| **juror != me && !acknowledged.contains(juror)) {
                self.node.send_for(rollout, *juror, std::slice::from_ref(vote), true, self.out);
            }
        }
    }

    /// A liar could vote before its rank is open, so such a vote only makes old news count as too old.
    fn may_have_been_replaced(&self) -> bool {
        let rollout = self.rollout();
        let is_stale = self.state().announced_at.is_some_and(|since| self.now >= since + ANNOUNCE_STALE);
        is_stale && !rollout.only_jury_counts() && rollout.view.has_begun_from(rollout.derived.open)
    }

    /// With many rollouts the pause doubles, or repeats would keep slow jurors from ever answering in time.
    fn next_announcement(&self) -> Time {
        let since = self.state().announced_at.filter(|_| self.node.rollouts.len() > FEW_ROLLOUTS_MAX);
        let doubled = since.map(|since| (self.now + self.now.since(since)).min(since + ANNOUNCE_TIMEOUT));
        doubled.unwrap_or(self.now).max(self.now + ANNOUNCE_EVERY)
    }

    /// The beat of this attempt's `Trying` vote: even while announced, odd once retracted.
    pub(super) fn announced_beat(&self) -> Option<u32> {
        let vote = self.my_vote()?;
        (vote.state == VoteState::Trying && vote.attempt == self.state().attempt_in_votes())
            .then_some(vote.beat)
    }

    /// Two nodes that announce at once both back off; unless retracted, their votes would block each other.
    fn retract_announcement(&mut self) {
        // An announcement known only from peers may not be this node's latest vote.
        let trial = self.component().and_then(|component| component.installed.trial.as_ref());
        let is_known_here = self.state().announced_at.is_some()
            || trial.is_some_and(|slot| slot.rollout == self.rollout().id);
        if is_known_here && let Some(beat) = self.announced_beat().filter(|beat| beat % 2 == 0) {
            mark!(AnnouncementTakenBack);
            self.ensure_vote_with(VoteState::Trying, beat.saturating_add(1));
        }
    }

    /// For this machine. Jurors may then retire this rollout and no longer acknowledge its votes.
    pub(super) fn successor_is_done(&self) -> bool {
        let manifest = &self.rollout().manifest;
        self.node.own_done_order(&manifest.component).is_some_and(|done| done > manifest.order)
    }

    pub(super) fn abandon_trial(&mut self) {
        self.save_slots(Installed::clear_trial);
        let stopped = self.rollout().is_stopped();
        mark!(StopBeforeSwitch if stopped);
        mark!(PauseBeforeSwitch if !stopped && self.rollout().derived.paused);
        mark!(OvertakenBeforeSwitch if self.successor_is_done());
        self.enter(if stopped { Stage::Reverted } else { Stage::Staged }, None, "held before the switch");
    }
}

impl Rollout {
    pub(super) fn stop_blocks_switch(&self) -> bool {
        swappable!(stop_blocks_switch());
        self.is_stopped()
    }

    fn pause_blocks_switch(&self) -> bool {
        swappable!(pause_blocks_switch());
        self.derived.paused && !self.is_done()
    }

    pub(super) fn admits_late_joiners(&self) -> bool {
        swappable!(admits_late_joiners());
        self.is_done()
    }

    fn has_fresh_news(&self, fresh_jurors: u32) -> bool {
        swappable!(has_fresh_news());
        fresh_jurors >= self.roster.quorum.confirmers()
    }

    /// Such a rank may have been opened to replace this member. A jury that counts alone sees to that itself.
    fn lacks_ranks_of(&self, beacon: &Beacon) -> bool {
        if self.only_jury_counts() {
            return false;
        }
        beacon.active.iter().any(|active| active.rollout == self.id && active.open > self.derived.open)
    }

    /// A late joiner casts no vote, so it needs no acknowledgement.
    fn is_acknowledged(&self, excused: u32) -> bool {
        swappable!(is_acknowledged());
        self.my_rank.is_none()
            || self.needs_no_jury()
            || self.install.acknowledged.len() + excused as usize >= self.roster.quorum.confirmers() as usize
    }

    /// True on a node that counts no votes: the jurors decide for it.
    fn wave_admits_me(&self) -> bool {
        let admits = !self.counts_votes() || self.my_rank.is_none_or(|rank| self.wave_admits(rank));
        mark!(WaveIsFull if !admits);
        admits
    }

    fn slot(&self) -> SlotRecord {
        SlotRecord {
            rollout: self.id,
            order: self.manifest.order,
            version: self.manifest.version.clone(),
            tree: self.manifest.tree,
            probes: self.manifest.plan.probes.clone(),
        }
    }
}

impl Node {
    /// The conditions for a trial that do not depend on other trials here.
    pub(super) fn is_ready(&self, rollout: &Rollout, now: Time) -> bool {
        self.is_ready_but_for_busy(rollout, now) && self.busy_time_left(rollout, now).is_none()
    }

    pub(super) fn is_ready_but_for_busy(&self, rollout: &Rollout, now: Time) -> bool {
        let manifest = &rollout.manifest;
        self.components.get(&manifest.component).is_some()
            && self.is_open_for_me(rollout)
            && self
                .order_reached(&manifest.component)
                .is_none_or(|order| manifest.order.is_upgrade_from(order))
            && rollout.wave_admits_me()
            && self.may_switch(rollout, now)
            && self.unconfirmed_requirement(rollout, now).is_none()
            && self.missing_part(rollout, now).is_none()
            && self.own_done_order(&manifest.component).is_none_or(|done| !done.supersedes(manifest.order))
    }

    /// Checked until the last moment before the switch.
    fn may_switch(&self, rollout: &Rollout, now: Time) -> bool {
        (self.may_sign() || self.guest_labels().is_some() || rollout.needs_no_jury())
            && !rollout.stop_blocks_switch()
            && !rollout.pause_blocks_switch()
            && !self.is_outside_own_window(rollout, now)
            && self.own_pin(rollout, now).is_none()
            && self.has_place_for(rollout, now)
            && !self.waits_for_eviction(&rollout.manifest.component)
    }

    fn last_beacon_rank(&self, juror: &NodeId) -> Option<u64> {
        let held = self.newest_beacon(juror, |_| true).map_or(0, |fact| fact.rank);
        Some(held.max(self.freshness.rank(juror))).filter(|rank| *rank > 0)
    }

    /// Whether a juror's beacon that covers the rollout rose above `base`, and shows nothing that this node lacks.
    fn has_fresh_beacon(&self, juror: &NodeId, base: u64, rollout: &Rollout) -> bool {
        // Fast path: every rise is also recorded in `freshness`.
        if self.freshness.rank(juror) <= base {
            return false;
        }
        let newest = self.newest_beacon(juror, |agents| agents >= rollout.needs);
        match newest.map(|fact| (&fact.statement, fact.rank)) {
            Some((Statement::Beacon(beacon), rank)) => {
                let heads = self.heads(beacon.needs_agent);
                mark!(NewsShowsStop if rank > base && self.shows_new_stop(beacon));
                rank > base
                    && beacon.heads.policy <= heads.policy
                    && beacon.heads.census <= heads.census
                    && !self.shows_new_stop(beacon)
                    && !rollout.lacks_ranks_of(beacon)
            }
            _ => false,
        }
    }

    pub(in crate::node) fn handle_acknowledgement(&mut self, now: Time, from: NodeId, entries: &[Entry]) {
        let me = self.me;
        self.schedule.mark_changed();
        for rollout in self.rollouts.iter_mut() {
            if rollout.install.stage != Stage::Announcing
                || rollout.install.acknowledged.contains(&from)
                || !rollout.roster.is_juror(&from)
            {
                continue;
            }
            let Some(vote) = self.registers.get(&Key::Vote(rollout.id, me)) else { continue };
            if entries.iter().any(|entry| entry.key == vote.short && entry.rank >= vote.rank) {
                rollout.install.acknowledged.insert(from);
                rollout.install.put_off_next_round(now);
            }
        }
    }
}
