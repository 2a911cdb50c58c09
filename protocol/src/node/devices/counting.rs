//! What a rollout's devices mean for its gate, and whether it has room for one more.

use super::super::Node;
use super::super::event::Hold;
use super::super::rollout::Rollout;
use crate::bounds::{ANNOUNCE_TIMEOUT, COUNT_AT_ONCE_MAX, UNHEARD_MAX};
use crate::device::waves::{DeviceTally, DeviceView};
use crate::facts::{RolloutId, Vote};
use crate::identity::NodeId;
use crate::rollout::view::Tally;
use crate::time::{Span, Time};

#[derive(Debug, Default)]
pub(in crate::node) struct DeviceProgress {
    pub(in crate::node) view: DeviceView,
    /// Of the rings that have devices, as of `counted_at`.
    tallies: Vec<DeviceTally>,
    counted_at: Option<Time>,
    /// When this hub last asked for consents, unless one has come since.
    pub(super) unanswered_at: Option<Time>,
    /// Nothing is under way among the current ring's devices, and none of the others is expected soon.
    is_quiet: bool,
}

impl DeviceProgress {
    pub(super) fn tally_at(&self, rank: u32) -> Option<&DeviceTally> {
        self.tallies.iter().find(|one| (one.first_rank..one.first_rank + one.devices).contains(&rank))
    }

    pub(in crate::node) fn failures_stop(&self) -> bool {
        self.tallies.iter().any(|one| one.bad >= one.stop_at)
    }

    /// Call when ranks were opened or promoted.
    pub(in crate::node) fn note_change(&mut self, now: Time) {
        self.counted_at = None;
        self.view.changed_at = now;
    }
}

impl Rollout {
    /// Returns whether it is a device's, and counts here.
    pub(in crate::node) fn record_device_vote(&mut self, vote: &Vote, now: Time) -> bool {
        let rank =
            self.roster.rank(&vote.node).filter(|rank| self.roster.is_device(*rank) && self.counts_votes());
        rank.inspect(|rank| self.devices.view.record_vote(*rank, vote, now)).is_some()
    }

    /// An announcement is on this node's disk only with its place.
    pub(in crate::node) fn restore_device_vote(&mut self, vote: &Vote) {
        if self.record_device_vote(vote, Time(0)) {
            self.roster.rank(&vote.node).into_iter().for_each(|rank| self.devices.view.give_place(rank));
        }
    }

    pub(super) fn give_place(&mut self, rank: u32) {
        if !self.devices.view.has_place(rank) {
            self.devices.view.give_place(rank);
            let of_rank = self.devices.tallies.iter_mut().rfind(|one| one.first_rank <= rank);
            of_rank.into_iter().for_each(|tally| tally.trying += 1);
        }
    }

    /// Empty where votes are not counted.
    pub(in crate::node) fn count_devices(&self, now: Time) -> Vec<DeviceTally> {
        let of_ring = |(ring, ranks): (u32, std::ops::Range<u32>)| DeviceTally {
            ring,
            is_open: self.derived.open > ranks.start,
            promoted: self.ballots.promoted().min(ranks.end).saturating_sub(ranks.start),
            ..self.devices.view.tally(ranks, &self.manifest.plan, self.is_juror, now)
        };
        self.roster.device_blocks().filter(|_| self.counts_votes()).map(of_ring).collect()
    }

    /// With many devices, a count serves for a while. Places that are given meanwhile are added to it.
    fn recount_devices(&mut self, now: Time) {
        let is_recent = self.devices.counted_at.is_some_and(|at| now < at + self.count_every());
        if !is_recent || self.devices.view.len() <= COUNT_AT_ONCE_MAX as usize {
            self.devices.tallies = self.count_devices(now);
            self.devices.counted_at = Some(now);
        }
    }

    /// Adds the devices to the tally of the other members. Those that are off count as lost once their ring may end.
    /// Returns why they keep it from that.
    pub(in crate::node) fn add_devices_to_tally(&mut self) -> Option<Hold> {
        let current = self.roster.current_ring(self.derived.open);
        let mut hold = None;
        let Tally { good, lost, earlier_good, earlier_lost, .. } = &mut self.tally;
        let has_evidence = *good > *earlier_good;
        for one in self.devices.tallies.iter().filter(|one| one.is_open) {
            let is_earlier = (one.ring as usize) < current;
            let rest = one.devices - one.good;
            // For a device that is blocked it waits as for one that is off.
            let may_end = match has_evidence || one.good > 0 {
                true => one.is_through() || self.devices.is_quiet,
                false => one.is_through() && one.blocked == 0,
            };
            *good += one.good;
            *lost += if is_earlier || may_end { rest } else { 0 };
            if is_earlier {
                *earlier_good += one.good;
                *earlier_lost += rest;
            }
            let own = match () {
                () if one.is_held() && one.bad >= one.hold_at.min(one.stop_at) => Some(Hold::DevicesFailed),
                () if one.is_held() => Some(Hold::DevicesMissing),
                () => (!is_earlier && !may_end).then_some(Hold::Devices),
            };
            hold = hold.max(own);
        }
        hold
    }
}

impl Node {
    /// Call before the rollout's members are counted.
    pub(in crate::node) fn review_devices(&mut self, id: RolloutId, now: Time) {
        let Some(rollout) = self.rollouts.get_mut(id).filter(|one| one.roster.has_devices()) else { return };
        let before = rollout.devices.tallies.iter().filter(|one| one.has_room()).count();
        rollout.recount_devices(now);
        let has_more_room = rollout.devices.tallies.iter().filter(|one| one.has_room()).count() > before;
        let is_quiet = self.rollouts.get(id).is_some_and(|rollout| self.are_devices_quiet(rollout, now));
        self.rollouts.get_mut(id).into_iter().for_each(|rollout| rollout.devices.is_quiet = is_quiet);
        if has_more_room {
            self.note_news(now, false);
        }
    }

    /// A device that is on gets two check-ins and the plan's time to stage. For one that is off nobody waits.
    fn are_devices_quiet(&self, rollout: &Rollout, now: Time) -> bool {
        let Some(tally) = rollout.devices.tallies.iter().rfind(|one| one.is_open) else { return false };
        let stage = Span::seconds(rollout.manifest.plan.stage_s.into());
        let quiet = now.since(rollout.devices.view.changed_at);
        let ranks = tally.first_rank..tally.first_rank + tally.devices;
        let waiting = ranks.filter(|rank| !rollout.devices.view.has_answered(*rank));
        let devices = waiting.filter_map(|rank| rollout.roster.members.get(rank as usize));
        let mut intervals =
            devices.filter_map(|device| self.interval_if_on(device, rollout.timers.since, now));
        tally.trying == 0
            && quiet >= stage.min(UNHEARD_MAX)
            && intervals.all(|every| quiet.0 >= stage.0 + 2 * every.0)
    }

    /// Whether the device may begin, as far as this node knows.
    pub(super) fn has_room_for(&mut self, id: RolloutId, device: &NodeId, now: Time) -> bool {
        let Some(rollout) = self.rollouts.get_mut(id).filter(|one| !one.is_stopped()) else { return false };
        rollout.recount_devices(now);
        rollout.check_policy(&self.trust, &*self.reader);
        let Some(rollout) = self.rollouts.get(id) else { return false };
        let Some(rank) = rollout.roster.rank(device).filter(|rank| rollout.roster.is_device(*rank)) else {
            return rollout.is_done() && !rollout.devices.tallies.iter().any(DeviceTally::is_held);
        };
        let ring = self
            .trust
            .newest_census()
            .and_then(|(_, census)| census.rings.get(usize::from(census.member(device)?.ring)));
        let is_promoted =
            rollout.ballots.promoted() > rollout.roster.device_ranks(rollout.roster.ring_at(rank)).start;
        let goes_on = || {
            !rollout.derived.paused
                && ring.is_some_and(|ring| !rollout.is_ring_ahead(ring))
                && (is_promoted
                    || self
                        .gate_blockers(rollout, now)
                        .hold()
                        .is_none_or(|hold| hold == Hold::CensusOutdated))
        };
        let is_open = rollout.derived.open > rollout.roster.device_ranks(rollout.roster.ring_at(rank)).start;
        let has_room = match rollout.devices.tally_at(rank) {
            Some(tally) => {
                let has_doubted = rollout.vote_of(&self.registers, *device).is_some_and(Vote::is_in_doubt);
                tally.has_room() || rollout.devices.view.has_place(rank) || has_doubted
            }
            // Only jurors count. A hub learns of a full wave by their silence.
            None => rollout.devices.unanswered_at.is_none_or(|at| now >= at + ANNOUNCE_TIMEOUT),
        };
        is_open && has_room && (rollout.is_done() || goes_on())
    }
}
