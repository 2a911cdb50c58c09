//! How a release reaches the machines that are left when too many jurors are gone.
//!
//! An operator's [`Waiver`] names the absent jurors. A machine then needs fresh news, acknowledgements and its own earlier
//! facts from as many jurors as a jury of the rest would give (S5, S10), and no lease while no quorum could grant one
//! (S13). Stops, pauses, pins, windows and trials hold as ever.

use super::Node;
use super::event::Stage;
use super::rollout::Rollout;
use crate::identity::NodeId;
use crate::rollout::quorum::Quorum;
use crate::time::Time;
use crate::trust::command::Waiver;

impl Rollout {
    /// The waiver, if it covers this machine's rank. One who joined later comes after all members.
    fn own_waiver(&self) -> Option<Waiver> {
        self.ballots.waiver().filter(|waiver| self.my_rank.unwrap_or(self.roster.count()) < waiver.open)
    }
}

impl Node {
    /// How many fewer jurors must answer before this machine switches.
    pub(super) fn excused_jurors(&self, rollout: &Rollout) -> u32 {
        rollout.roster.quorum.confirmers() - self.jurors_needed(rollout, rollout.own_waiver())
    }

    /// How many jurors must have returned this node's facts before it signs in a rollout. Whatever its own rank, the
    /// machines that a waiver covers need its beacons.
    pub(super) fn jurors_needed_to_recover(&self, rollout: &Rollout) -> u32 {
        self.jurors_needed(rollout, rollout.ballots.waiver())
    }

    /// The fewest syncs that a waiver asks for before this node signs anything.
    pub(super) fn syncs_needed_by_waivers(&self) -> Option<u32> {
        let is_waived = |rollout: &&Rollout| {
            let is_under_way = rollout.settled_at.is_none() || rollout.install.stage == Stage::Staged;
            rollout.ballots.waiver().is_some() && is_under_way && !rollout.is_stopped()
        };
        self.rollouts.iter().filter(is_waived).map(|rollout| self.jurors_needed_to_recover(rollout)).min()
    }

    /// A done release must outlive its jury, or no new machine could ever take it. So jurors that are no voters of this
    /// machine's environment count as absent there.
    fn jurors_needed(&self, rollout: &Rollout, waiver: Option<Waiver>) -> u32 {
        let usual = rollout.roster.quorum.confirmers();
        if waiver.is_none() && !rollout.is_done() {
            return usual;
        }
        Quorum::of(self.other_jurors_left(rollout, waiver) + 1).confirmers().min(usual)
    }

    /// The size of the jury that a device asks for consent.
    pub(super) fn jurors_left(&self, rollout: &Rollout) -> u32 {
        self.other_jurors_left(rollout, rollout.own_waiver())
    }

    fn other_jurors_left(&self, rollout: &Rollout, waiver: Option<Waiver>) -> u32 {
        let voters = self.voters_of(&self.me);
        let is_left = |(seat, juror): &(usize, &NodeId)| {
            **juror != self.me
                && waiver.is_none_or(|waiver| !waiver.names(*seat))
                && (!rollout.is_done() || voters.binary_search(juror).is_ok())
        };
        let others = rollout.roster.jury.iter().enumerate().filter(is_left).count();
        u32::try_from(others).unwrap_or(0)
    }

    /// A machine asks for a lease once, so that one which has just started hears the others first.
    pub(super) fn is_lease_waived(&self, rollout: &Rollout, now: Time) -> bool {
        let Some(waiver) = rollout.own_waiver() else { return false };
        if rollout.install.lease_refused.is_none() {
            return false;
        }
        // With few links and no beacons, silence says nothing. Only those whom the operator has named are absent then.
        let cannot_hear = self.is_routed() && (!rollout.counts_votes() || rollout.is_done());
        let period = rollout.roster.juror_period(&rollout.manifest.plan);
        // Beacons are rare once a rollout is done.
        let is_heard = |(seat, juror): &(usize, &NodeId)| {
            **juror == self.me
                || cannot_hear && !waiver.names(*seat) && self.is_member(juror)
                || self.freshness.is_fresh(juror, now, period)
                || rollout.is_done() && self.links.contains(juror)
        };
        rollout.roster.jury.iter().enumerate().filter(is_heard).count()
            < rollout.roster.quorum.quorum as usize
    }
}
