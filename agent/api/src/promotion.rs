//! Works out what `swell rollout promote` signs: how far it opens a rollout, and whether that needs a waiver.
//!
//! Each member of a rollout has a *rank*, and may begin once that is below the number `open`. Usually the *jurors*, the
//! machines that judge the rollout, raise that number wave by wave. A promotion raises it on an operator's word. While
//! too few jurors are heard, machines also need a *waiver*, which lets them begin without those that are absent.

use groundswell_protocol::device::waves::DeviceTally;
use groundswell_protocol::facts::VoteState;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::{RolloutStatus, Status, VoteStatus};
use groundswell_protocol::trust::command::Waiver;
use groundswell_release::audiences::name_for_commands;
use groundswell_release::problem::Problem;

use crate::rollouts::{canary_ahead, canary_lacks_approval, canary_ranks, next_unapproved};

/// Returns the jurors that this node does not hear, if the others are no quorum. A node outside a drawn jury cannot
/// tell.
pub fn absent_jurors(rollout: &RolloutStatus) -> Vec<NodeId> {
    let silent = rollout.ballots.iter().filter(|ballot| !ballot.fresh);
    let silent: Vec<NodeId> = silent.map(|ballot| ballot.juror).collect();
    let counts_votes = rollout.tally.hold_at > 0 && rollout.ending.is_none();
    let lacks_quorum = rollout.ballots.len() - silent.len() < rollout.quorum.quorum as usize;
    if counts_votes && lacks_quorum { silent } else { Vec::new() }
}

/// Returns the waiver that a promotion to `open` ranks needs beyond the one in force.
pub fn waiver(rollout: &RolloutStatus, open: u32) -> Option<Waiver> {
    let absent = absent_seats(rollout);
    if absent == 0 {
        return None;
    }

    let in_force = rollout.gates.waiver;
    let needed = match in_force {
        // With the same ranks, only one that names more jurors replaces it.
        Some(earlier) if earlier.open >= open => Waiver { absent: earlier.absent | absent, ..earlier },
        _ => Waiver { open, absent },
    };
    if Some(needed) == in_force { None } else { Some(needed) }
}

/// Returns the absent jurors as a waiver names them, with a bit for each seat of the jury.
fn absent_seats(rollout: &RolloutStatus) -> u64 {
    let absent = absent_jurors(rollout);
    let mut seats = 0;
    for (seat, ballot) in (0..u64::BITS).zip(&rollout.ballots) {
        if absent.contains(&ballot.juror) {
            seats |= 1 << seat;
        }
    }
    seats
}

/// Returns the members that have not begun and are not known to be absent, by rank.
pub fn ready(rollout: &RolloutStatus) -> impl Iterator<Item = &VoteStatus> {
    let absent = absent_jurors(rollout);
    let waiting = rollout.votes.iter().filter(|vote| matches!(vote.state, None | Some(VoteState::Staged)));
    waiting.filter(move |vote| !absent.contains(&vote.node))
}

/// Returns a ring's devices whose ranks are open, and that still wait for their wave. A ring that is held comes first.
pub fn waiting_devices(rollout: &RolloutStatus) -> Option<&DeviceTally> {
    let tallies = rollout.gates.devices.iter();
    let mut waiting =
        tallies.filter(|tally| tally.is_open && tally.promoted < tally.devices && !tally.is_through());
    if let Some(held) = waiting.clone().find(|tally| tally.is_held()) {
        return Some(held);
    }
    waiting.find(|tally| {
        let was_opened_last = tally.first_rank + tally.devices == rollout.open;
        was_opened_last && !tally.is_last_wave()
    })
}

/// Returns how many devices a promotion to `open` ranks lets begin, if it opens nothing else.
pub fn promoted_devices(rollout: &RolloutStatus, open: u32) -> Option<u32> {
    if open > rollout.open {
        return None;
    }
    let tally = rollout.gates.devices.iter().rfind(|tally| tally.is_open && tally.first_rank < open)?;
    let devices = (open - tally.first_rank).min(tally.devices);
    (devices > tally.promoted).then_some(devices)
}

/// Returns how many ranks a promotion by one wave opens. Fails if that would go past an approval that is lacking.
pub fn next_step(status: &Status, rollout: &RolloutStatus) -> Result<u32, Problem> {
    let open = rollout.open;
    let lacks_only_waiver = waiver(rollout, open).is_some() && ready(rollout).any(|vote| vote.rank < open);
    if lacks_only_waiver {
        return Ok(open);
    }
    if let Some(tally) = waiting_devices(rollout) {
        let so_far = tally.wave.max(tally.begun()).max(tally.promoted);
        let doubled = (2 * so_far).min(tally.devices);
        return Ok(tally.first_rank + doubled);
    }

    let next = end_of_next_wave(rollout);
    if let Some(ring) = next_unapproved(rollout)
        && ring.first < next
    {
        let name = name_for_commands(status, rollout);
        return Err(Problem::refused(
            "cannot promote the rollout",
            format!("its next wave is in environment {}, which is not approved", ring.plan.name),
            format!("run `swell rollout approve {name}`, or go past the approval with --to {next}"),
        ));
    }
    if canary_ahead(rollout).is_some_and(canary_lacks_approval) && next > canary_ranks(rollout).end {
        let name = name_for_commands(status, rollout);
        let target = if next > rollout.members { "done".to_owned() } else { next.to_string() };
        return Err(Problem::refused(
            "cannot promote the rollout",
            "the machines after its canary are not approved",
            format!(
                "run `swell rollout approve {name}` once the canary has passed, or go past the approval with --to {target}"
            ),
        ));
    }
    Ok(next)
}

/// Returns the rank at which the next wave ends, or its ring if that ends first.
fn end_of_next_wave(rollout: &RolloutStatus) -> u32 {
    let open = rollout.open;
    if open >= rollout.members {
        // One more than all members stands for "done".
        return rollout.members.saturating_add(1);
    }

    // Without a quorum, the next wave is the first that has a machine to move.
    let first_rank = if absent_jurors(rollout).is_empty() {
        open
    } else {
        ready(rollout).map(|vote| vote.rank).find(|rank| *rank >= open).unwrap_or(u32::MAX)
    };
    let ring = rollout.gates.rings.iter().find(|ring| ring.end > open);
    let ring_end = ring.map_or(rollout.members, |ring| ring.end);
    match rollout.targets.iter().find(|wave_end| **wave_end > first_rank) {
        Some(wave_end) => ring_end.min(*wave_end),
        None => ring_end,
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
        assert_eq!(waiver(&without(4), 12), None);
        let mut rollout = without(5);
        let first = Waiver { open: 12, absent: 0b1_1111 };
        assert_eq!(waiver(&rollout, 12), Some(first));
        rollout.gates.waiver = Some(first);
        assert_eq!(waiver(&rollout, 12), None);
        rollout.ballots[0].fresh = true;
        rollout.ballots[6].fresh = false;
        assert_eq!(waiver(&rollout, 12), Some(Waiver { open: 12, absent: 0b101_1111 }));
        assert_eq!(waiver(&rollout, 13), Some(Waiver { open: 13, absent: 0b101_1110 }));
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
        rollout.gates.waiver = waiver(&rollout, 12);
        assert_eq!(next_step(&status, &rollout), Ok(13));
    }
}
