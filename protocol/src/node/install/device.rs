//! What differs on a device: jurors consent through its hub, a trial passes only with a check-in, and a bake goes on
//! after the device was off.

use super::{Install, Installer, Node};
use crate::backoff::Backoff;
use crate::bounds::{
    ANNOUNCE_EVERY, ANNOUNCE_TIMEOUT, BAKE_RECHECK, CHECK_IN_AFTER_TRIAL, NEWS_FRESH_FOR, REFUSED_PAUSE,
};
use crate::device::consent::{Announcement, Consent, suffice};
use crate::facts::health::Health;
use crate::facts::{Vote, VoteState};
use crate::measure::reading::Standing;
use crate::node::event::Stage;
use crate::node::outbox::Outbox;
use crate::node::record::Record;
use crate::node::writes::AfterWrite;
use crate::rollout::quorum::Quorum;
use crate::time::{Span, Time};

#[derive(Debug, Default)]
pub(in crate::node) struct OnDevice {
    /// By the last answer.
    may_begin: bool,
    /// Valid ones, to the current announcement.
    consents: Vec<Consent>,
    /// Announcements in a row that got too few.
    refusals: u32,
    /// Since when the trial, or the verdict on the old version, waits for a check-in.
    checks_in_since: Option<Time>,
    /// The trial failed for want of one.
    was_cut_off: bool,
    /// How long it baked before the agent last ended.
    baked_before: Span,
}

impl Install {
    fn on_device(&mut self) -> &mut OnDevice {
        self.device.get_or_insert_default()
    }

    pub(in crate::node) fn has_turn(&self) -> bool {
        self.device.as_ref().is_some_and(|device| device.may_begin)
    }

    pub(in crate::node) fn restore_progress(&mut self, baked: Span, put_off: Span) {
        self.on_device().baked_before = baked;
        self.put_off_before = put_off;
    }

    fn baked_for(&self, now: Time) -> Span {
        let before = self.device.as_ref().map_or(0, |device| device.baked_before.0);
        Span(before + self.healthy_since.map_or(0, |since| now.since(since).0))
    }
}

impl<O: Outbox> Installer<'_, O> {
    /// Whether the jury must hear of this trial through a hub.
    pub(super) fn goes_by_hub(&self) -> bool {
        self.node.is_device() && !self.rollout().needs_no_jury()
    }

    /// A metered device pays for no release that is stopped before its turn.
    pub(super) fn fetches_later(&self) -> bool {
        self.goes_by_hub()
            && !self.state().has_turn()
            && self.node.check_ins.as_ref().is_some_and(|all| all.line.metered)
    }

    fn own_announcement(&self) -> Option<Announcement> {
        let vote = self.my_vote().filter(|vote| vote.is_announcement())?;
        Some(Announcement { rollout: vote.rollout, device: vote.node, vote: vote.rank() })
    }

    pub(in crate::node) fn take_answer(&mut self, may_begin: bool, consents: impl Iterator<Item = Consent>) {
        self.state_mut().on_device().may_begin = may_begin;
        let Some(announcement) = self.own_announcement().filter(|_| self.state().stage == Stage::Announcing)
        else {
            return;
        };
        for consent in consents {
            let is_new =
                self.state_mut().on_device().consents.iter().all(|other| other.juror != consent.juror);
            if is_new && self.rollout().roster.is_juror(&consent.juror) && consent.is_to(&announcement) {
                self.state_mut().on_device().consents.push(consent);
            }
        }
    }

    fn has_answer_since(&mut self, since: Time) -> bool {
        self.node.check_ins.as_mut().is_some_and(|all| all.has_answer_since(since, self.now))
    }

    /// An announcement costs writes and check-ins, so it is made only after a hub has just said that there is room.
    pub(super) fn freshen_by_hub(&mut self) {
        if self.has_answer_since(self.state().freshening_since.unwrap_or(self.now) - NEWS_FRESH_FOR) {
            let device = self.state_mut().on_device();
            device.checks_in_since = None;
            device.was_cut_off = false;
            device.baked_before = Span(0);
            device.consents.clear();
            self.begin_announcing();
        }
    }

    /// Call once the announcement is durable. A device that has no rank, or whose vote says more, goes by its hub's word.
    pub(super) fn await_consents(&mut self) {
        let jurors = self.node.jurors_left(self.rollout());
        let consents = self.state().device.as_ref().map_or(&[][..], |device| &device.consents);
        if self.own_announcement().is_none() || jurors == 0 || suffice(consents, Quorum::of(jurors)) {
            self.state_mut().on_device().refusals = 0;
            return self.switch();
        }
        if self.state().is_waiting(self.now) {
            return;
        }
        let since = self.state().announced_at.unwrap_or(self.now);
        if self.now > since + Span(ANNOUNCE_EVERY.0 / 2) {
            self.has_answer_since(self.now);
        }
        let pause = self.now.since(since).times(2).max(ANNOUNCE_EVERY);
        self.state_mut().deadline = Some((self.now + pause).min(since + ANNOUNCE_TIMEOUT));
    }

    /// Call when an announcement has timed out.
    pub(super) fn pause_after_refusal(&mut self) {
        let Some(every) = self.node.check_ins.as_ref().map(|all| all.line.every()) else { return };
        let now = self.now;
        let device = self.state_mut().on_device();
        let pause = Backoff::new(REFUSED_PAUSE, every.max(REFUSED_PAUSE)).after(device.refusals.min(16));
        device.refusals = device.refusals.saturating_add(1);
        self.state_mut().deadline = Some(now + pause);
        self.state_mut().lacks_news = true;
    }

    /// Jurors can then tell a device that was switched off from one that never came back from its switch.
    pub(super) fn vote_that_it_runs(&mut self) {
        let is_up = self.health_report().is_some_and(|report| report.health == Health::Healthy);
        if self.node.is_device()
            && is_up
            && let Some(beat) = self.announced_beat()
        {
            self.ensure_vote_with(VoteState::Trying, beat.next_multiple_of(2) | Vote::RUNS);
        }
    }

    /// Call when the trial would pass. A release that cuts the device off must go, since no stop could reach it.
    pub(super) fn has_checked_in_on_trial(&mut self) -> bool {
        if !self.goes_by_hub() {
            return true;
        }
        let now = self.now;
        let since = *self.state_mut().on_device().checks_in_since.get_or_insert(now);
        if self.has_answer_since(since) {
            return true;
        }
        if now < since + CHECK_IN_AFTER_TRIAL {
            self.state_mut().deadline = Some(since + CHECK_IN_AFTER_TRIAL);
        } else {
            let device = self.state_mut().on_device();
            device.checks_in_since = None;
            device.was_cut_off = true;
            self.fail(None, "the device could not check in while it ran");
        }
        false
    }

    /// After a revert, whether the old version can check in where the release could not; `None` while that is not known.
    pub(super) fn is_blamed_for_silence(&mut self) -> Option<bool> {
        if !self.state().device.as_ref().is_some_and(|device| device.was_cut_off) {
            return Some(true);
        }
        let now = self.now;
        if self.state_mut().on_device().checks_in_since.is_none() {
            self.state_mut().on_device().checks_in_since = Some(now);
            self.node.check_in_anyway(now);
        }
        let since = self.state_mut().on_device().checks_in_since.unwrap_or(now);
        let has_answer = self.has_answer_since(since);
        (has_answer || self.state().is_due(now)).then_some(has_answer)
    }

    /// Whether jurors have yet to count this device as good. They do that also when the rollout is done.
    pub(super) fn bakes_on_device(&self) -> bool {
        let is_counted = self.goes_by_hub() && self.rollout().my_rank.is_some();
        is_counted && self.my_vote().is_some_and(|vote| vote.state == VoteState::Healthy && !vote.is_baked())
    }

    /// Jurors get no numbers from a device, so it says that it has baked only while its rules are clear.
    pub(super) fn bake_on_device(&mut self) {
        let now = self.now;
        let rollout = self.rollout();
        let readings = self
            .readings(VoteState::Healthy)
            .zip(rollout.panel.as_ref())
            .filter(|_| !rollout.manifest.rolls_back);
        let is_clear = readings
            .is_none_or(|(readings, panel)| readings.standing(panel.rules()) == Standing::Clear)
            && self.health_report().is_some_and(|report| report.health == Health::Healthy);
        let bake = rollout.manifest.plan.bake_time();
        let beat = Vote::baked_beat(rollout.panel.is_some());
        self.state_mut().healthy_since.get_or_insert(now);
        match bake.0.saturating_sub(self.state().baked_for(now).0) {
            0 if is_clear => drop(self.ensure_vote_with(VoteState::Healthy, beat)),
            0 => self.state_mut().deadline = Some(now + BAKE_RECHECK),
            left => self.state_mut().deadline = Some(now + Span(left)),
        }
    }
}

impl Node {
    /// Call at an orderly end. A device may never be on for a whole bake.
    pub(in crate::node) fn save_progress(&mut self, now: Time, out: &mut impl Outbox) {
        for rollout in self.rollouts.iter().filter(|one| self.check_ins.is_some() && !one.is_stopped()) {
            let install = &rollout.install;
            let baked = install.baked_for(now);
            let put_off = install.put_off_for(now);
            if install.stage == Stage::Healthy && baked.0 > 0
                || install.stage == Stage::Staged && put_off.0 > 0
            {
                let record =
                    Record::Progress { rollout: rollout.id, baked_ms: baked.0, put_off_ms: put_off.0 };
                self.writes.write(record, AfterWrite::Nothing, out);
            }
        }
    }
}
