//! How many witnesses a machine must hear from before it starts a service on its data.
//!
//! A machine that takes a dataset over tells a majority of the witnesses other than the former owner. An owner that
//! starts asks at least half of the witnesses other than itself. So it meets one that knows of its successor.
//!
//! No time limit ends the wait. An owner that hears too few cannot tell a lost network from having been replaced.

use crate::committee::majority;
use crate::identity::NodeId;
use crate::mutations::swappable;

/// The answers that one machine has had since it began to ask.
#[derive(Clone, Copy, Debug)]
pub struct Answers<'a> {
    pub me: NodeId,
    pub witnesses: &'a [NodeId],
    /// The other machines that have answered.
    pub answered: &'a [NodeId],
}

impl Answers<'_> {
    /// Judges them for a dataset whose last known owner is `owner`. That is this machine if there is none yet.
    pub fn are_enough(&self, owner: NodeId) -> bool {
        swappable!(are_answers_enough());
        let others = || self.witnesses.iter().filter(|witness| **witness != owner);
        let heard = others().filter(|witness| self.has_heard(witness)).count();
        let all = others().count();
        if owner == self.me {
            return heard >= all.div_ceil(2);
        }
        // An owner that has answered knows of its successor, so a move between two voters needs no third.
        let has_told_owner = self.witnesses.contains(&owner) && self.has_heard(&owner);
        let needed = if has_told_owner { majority(all + 1) - 1 } else { majority(all).min(all) };
        heard >= needed
    }

    /// Returns the witnesses that have not answered.
    pub fn silent(&self) -> impl Iterator<Item = &NodeId> {
        self.witnesses.iter().filter(|witness| !self.has_heard(witness))
    }

    fn has_heard(&self, witness: &NodeId) -> bool {
        *witness == self.me || self.answered.contains(witness)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::PublicKey;

    fn nodes(set: u8) -> Vec<NodeId> {
        (0..6).filter(|bit| set >> bit & 1 == 1).map(|number| PublicKey([number; 32])).collect()
    }

    fn is_enough(me: u8, owner: u8, witnesses: u8, answered: u8) -> bool {
        let answers =
            Answers { me: PublicKey([me; 32]), witnesses: &nodes(witnesses), answered: &nodes(answered) };
        answers.are_enough(PublicKey([owner; 32]))
    }

    #[test]
    fn an_owner_that_has_heard_enough_has_met_a_machine_that_knows_its_successor() {
        for witnesses in 2..64 {
            for told in (0..64).filter(|told| told & 1 == 0 && is_enough(1, 0, witnesses, *told)) {
                for asked in (0..64).filter(|asked| is_enough(0, 0, witnesses, *asked)) {
                    assert_ne!((told | 0b10) & asked, 0, "{witnesses:b} {told:b} {asked:b}");
                }
            }
        }
    }

    #[test]
    fn small_fleets_do_not_wait_for_a_lost_machine() {
        assert!(is_enough(0, 0, 0b1, 0));
        assert!(is_enough(1, 0, 0b11, 0));
        assert!(is_enough(0, 0, 0b111, 0b100));
        assert!(!is_enough(0, 0, 0b11, 0));
    }

    #[test]
    fn a_move_between_two_voters_needs_no_tie_breaker() {
        assert!(is_enough(1, 0, 0b111, 0b001));
        assert!(!is_enough(1, 0, 0b111, 0));
    }
}
