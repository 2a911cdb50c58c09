//! What `promote` signs: how far it opens, and the waiver that it needs while too few jurors are heard.

use groundswell_protocol::device::waves::DeviceTally;
use groundswell_protocol::facts::VoteState;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::{RolloutStatus, Status, VoteStatus};
use groundswell_protocol::trust::command::{Instruction, Waiver};
use groundswell_protocol::version::AgentVersion;
use groundswell_release::audiences::name_for_commands;
use groundswell_release::problem::Problem;

use crate::rollouts::next_unapproved;

/// The jurors that this node does not hear, if the others are no quorum. A node outside a drawn jury cannot tell.
pub fn absent_jurors(rollout: &RolloutStatus) -> Vec<NodeId> {
    let silent = rollout.ballots.iter().filter(|ballot| !ballot.fresh);
    let silent: Vec<NodeId> = silent.map(|ballot| ballot.juror).collect();
    let counts_votes = rollout.tally.hold_at > 0 && rollout.ending.is_none();
    let lacks_quorum = rollout.ballots.len() - silent.len() < rollout.quorum.quorum as usize;
    if counts_votes && lacks_quorum { silent } else { Vec::new() }
}

/// The members whose agents are known to be too old for a waiver.
pub fn too_old(status: &Status) -> impl Iterator<Item = NodeId> {
    let old =
        status.members.iter().filter(|one| one.agent.is_some_and(|agent| agent < AgentVersion::WAIVERS));
    old.map(|one| one.enrolment.node)
}

/// The waiver that a promotion to `open` ranks needs beyond the one in force. `None` too if the agent would refuse it.
pub fn waiver(status: &Status, rollout: &RolloutStatus, open: u32) -> Option<Waiver> {
    let silent = absent_jurors(rollout);
    let seats = rollout.ballots.iter().take(u64::BITS as usize).enumerate();
    let absent = seats.filter(|(_, ballot)| silent.contains(&ballot.juror)).map(|(seat, _)| 1 << seat).sum();
    let waiver = match rollout.gates.waiver.filter(|held| held.open >= open) {
        // With the same ranks, only one that names more jurors replaces it.
        Some(held) => Waiver { absent: held.absent | absent, ..held },
        None => Waiver { open, absent },
    };
    let is_read = too_old(status).all(|node| node != status.node);
    (absent != 0 && is_read && Some(waiver) != rollout.gates.waiver).then_some(waiver)
}

/// In the order in which to submit them.
pub fn instructions(status: &Status, rollout: &RolloutStatus, open: u32) -> Vec<Instruction> {
    waiver(status, rollout, open)
        .map(Instruction::Waive)
        .into_iter()
        .chain([Instruction::Promote(open)])
        .collect()
}

/// The members that have not begun and are not known to be absent, by rank.
pub fn ready(rollout: &RolloutStatus) -> impl Iterator<Item = &VoteStatus> {
    let absent = absent_jurors(rollout);
    let waiting = rollout.votes.iter().filter(|vote| matches!(vote.state, None | Some(VoteState::Staged)));
    waiting.filter(move |vote| !absent.contains(&vote.node))
}

/// The devices whose ranks are open, and that still wait for their wave: those of a ring that is held come first.
pub fn waiting_devices(rollout: &RolloutStatus) -> Option<&DeviceTally> {
    let mut open = rollout
        .gates
        .devices
        .iter()
        .filter(|one| one.is_open && one.promoted < one.devices && !one.is_through());
    let is_current = |one: &&DeviceTally| one.first_rank + one.devices == rollout.open && !one.is_last_wave();
    open.clone().find(|one| one.is_held()).or_else(|| open.find(is_current))
}

/// The devices that a promotion to `open` ranks lets begin, if it opens nothing else.
pub fn promoted_devices(rollout: &RolloutStatus, open: u32) -> Option<u32> {
    let mut all = rollout.gates.devices.iter().filter(|one| one.is_open && open <= rollout.open);
    let of_rank = all.rfind(|one| one.first_rank < open)?;
    Some((open - of_rank.first_rank).min(of_rank.devices)).filter(|devices| *devices > of_rank.promoted)
}

/// The next wave. It ends with its ring, and enters no ring that lacks an approval. Without a quorum it is the first
/// that has a machine to move, which may be open already.
pub fn next_step(status: &Status, rollout: &RolloutStatus) -> Result<u32, Problem> {
    let open = rollout.open;
    let rings = &rollout.gates.rings;
    if waiver(status, rollout, open).is_some() && ready(rollout).any(|vote| vote.rank < open) {
        return Ok(open);
    }
    if let Some(one) = waiting_devices(rollout) {
        return Ok(one.first_rank + (2 * one.wave.max(one.begun()).max(one.promoted)).min(one.devices));
    }
    let ring_end = rings.iter().map(|ring| ring.end).find(|end| *end > open).unwrap_or(rollout.members);
    let first = match absent_jurors(rollout).is_empty() {
        true => open,
        false => ready(rollout).map(|vote| vote.rank).find(|rank| *rank >= open).unwrap_or(u32::MAX),
    };
    let next = match rollout.targets.iter().find(|end| **end > first) {
        _ if open >= rollout.members => rollout.members.saturating_add(1),
        end => end.map_or(ring_end, |end| ring_end.min(*end)),
    };
    match next_unapproved(rollout).filter(|ring| ring.first < next) {
        None => Ok(next),
        Some(ring) => Err(Problem::refused(
            "cannot promote the rollout",
            format!("its next wave is in ring {}, which is not approved", ring.plan.name),
            format!(
                "run `swell rollout approve {}`, or go past the approval with --to {next}",
                name_for_commands(status, rollout)
            ),
        )),
    }
}

/// Whether devices cannot go on without an operator, which may also be so once it is done.
pub fn are_devices_held(rollout: &RolloutStatus) -> bool {
    matches!(rollout.ending, None | Some(Ending::Done))
        && waiting_devices(rollout).is_some_and(DeviceTally::is_held)
}

#[cfg(test)]
mod tests {
    use groundswell_release::sample::{rollout, status};

    use super::*;

    /// Ranks and seats below `silent` are not heard.
    fn without(silent: usize) -> RolloutStatus {
        let mut rollout = rollout("web", 2);
        rollout.ballots[..silent].iter_mut().for_each(|ballot| ballot.fresh = false);
        rollout
    }

    #[test]
    fn a_waiver_is_signed_only_without_a_quorum_and_only_if_it_adds_something() {
        let mut status = status(Vec::new());
        assert_eq!(instructions(&status, &without(4), 12), [Instruction::Promote(12)]);
        let mut rollout = without(5);
        let first = Waiver { open: 12, absent: 0b1_1111 };
        assert_eq!(
            instructions(&status, &rollout, 12),
            [Instruction::Waive(first), Instruction::Promote(12)]
        );
        rollout.gates.waiver = Some(first);
        assert_eq!(waiver(&status, &rollout, 12), None);
        rollout.ballots[0].fresh = true;
        rollout.ballots[6].fresh = false;
        assert_eq!(waiver(&status, &rollout, 12), Some(Waiver { open: 12, absent: 0b101_1111 }));
        assert_eq!(waiver(&status, &rollout, 13), Some(Waiver { open: 13, absent: 0b101_1110 }));
        status.members.iter_mut().for_each(|member| member.agent = Some(AgentVersion::EXTENSIBLE));
        assert_eq!(waiver(&status, &rollout, 13), None, "the agent would refuse it");
        rollout.tally.hold_at = 0;
        assert!(absent_jurors(&rollout).is_empty(), "outside a drawn jury nobody is heard");
    }

    #[test]
    fn the_next_step_without_a_quorum_reaches_a_machine_that_is_on() {
        let status = status(Vec::new());
        let mut rollout = without(5);
        assert_eq!((next_step(&status, &without(4)), next_step(&status, &rollout)), (Ok(1), Ok(12)));
        rollout.open = 12;
        assert_eq!(next_step(&status, &rollout), Ok(12), "they are open, and lack the waiver");
        rollout.gates.waiver = waiver(&status, &rollout, 12);
        assert_eq!(next_step(&status, &rollout), Ok(13));
    }
}
