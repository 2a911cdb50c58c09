//! An agent that ends in order, which is no evidence against the releases that it is trying.
//!
//! Its next start does not count against a trial, and it sends a [last beacon](Beacon::is_last), so that jurors replace
//! it without blame. Neither holds for a release whose own switch restarts the agent or the machine: if that does not
//! come back, it is at fault.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Node;
use super::event::Stage;
use super::outbox::Outbox;
use super::rollout::Rollout;
use super::syncing::send_facts;
use crate::bounds::{BEACON_ACTIVE_MAX, BEACON_COPIES};
use crate::facts::{Beacon, BeaconActive, Fact, Statement};
use crate::identity::NodeId;
use crate::time::Time;
use crate::version::AgentVersion;

impl Node {
    pub(super) fn handle_leaving(&mut self, now: Time, out: &mut impl Outbox) {
        let mut jurors = BTreeSet::new();
        for position in self.rollouts.positions() {
            let rollout = self.rollouts.at(position);
            if self.causes_restart(rollout) {
                continue;
            }
            let stage = rollout.install.stage;
            let is_trying = matches!(stage, Stage::Activating | Stage::Trial);
            if !rollout.ended() && (is_trying || matches!(stage, Stage::Announcing | Stage::Healthy)) {
                jurors.extend(rollout.roster.jury.iter().copied().filter(|juror| *juror != self.me));
            }
            if is_trying {
                // The next start adds one. Zero would mean that the switch never began.
                self.installer(position, now, out).save_slots(|slots| {
                    slots.trial_boots -= u8::from(slots.trial_boots > 1);
                });
            }
        }
        if self.is_device() {
            self.save_progress(now, out);
            if !self.rollouts.iter().any(|rollout| self.causes_restart(rollout)) {
                self.check_in(now, true, out);
            }
        } else if self.may_sign() && !jurors.is_empty() {
            // A tunnel may take longer to open than this agent has left, so neighbours pass it on.
            let receivers = if self.is_routed() { self.neighbours().into_iter().collect() } else { jurors };
            self.send_last_beacon(&receivers, now, out);
        }
        self.send_last_heartbeat(now, out);
        self.signer.end();
    }

    fn causes_restart(&self, rollout: &Rollout) -> bool {
        matches!(rollout.install.stage, Stage::Activating | Stage::Reverting)
            && self.replaces_own_software(&rollout.manifest)
    }

    fn send_last_beacon(&mut self, receivers: &BTreeSet<NodeId>, now: Time, out: &mut impl Outbox) {
        let usual = self.compose_beacon(AgentVersion::FIRST, now);
        let causes = self.rollouts.iter().filter(|rollout| self.causes_restart(rollout));
        let causes = causes.map(|rollout| BeaconActive {
            rollout: rollout.id,
            open: rollout.derived.open,
            stop: false,
        });
        // It replaces this node's usual beacon, so it must hide no stop.
        let stops = usual.active.iter().filter(|active| active.stop).copied();
        let active = causes.chain(stops).take(BEACON_ACTIVE_MAX).collect();
        let fact = self.sign(Statement::Beacon(Beacon { count: Beacon::LAST, active, ..usual }), out);
        for receiver in receivers {
            send_facts(*receiver, std::slice::from_ref(&fact), false, false, out);
        }
    }

    /// If the new fact is a neighbour's last beacon, hands it to the juries that watch that neighbour.
    pub(super) fn forward_last_beacon(
        &mut self,
        now: Time,
        from: NodeId,
        fact: &Arc<Fact>,
        out: &mut impl Outbox,
    ) {
        let Statement::Beacon(beacon) = &fact.statement else { return };
        if !beacon.is_last() || beacon.node != from || !self.is_routed() {
            return;
        }
        let watching = self.rollouts.unfinished().filter(|rollout| rollout.roster.rank(&from).is_some());
        for rollout in Vec::from_iter(watching.map(|rollout| rollout.id)) {
            self.send_to_jury(now, rollout, std::slice::from_ref(fact), BEACON_COPIES, out);
        }
    }

    /// It is no sign of life, so jurors may pass it on at any time.
    pub(super) fn handle_last_beacon(&mut self, beacon: &Beacon, now: Time) {
        for rollout in self.rollouts.iter_mut().filter(|rollout| rollout.counts_votes()) {
            let is_cause = beacon.active.iter().any(|active| active.rollout == rollout.id);
            if let Some(rank) = rollout.roster.rank(&beacon.node).filter(|_| !is_cause) {
                rollout.view.record_leaving(rank);
                rollout.review_at = rollout.review_at.min(now);
            }
        }
    }
}
