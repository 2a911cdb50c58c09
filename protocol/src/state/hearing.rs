//! How many witnesses a machine must hear from before it starts a service on its data.
//!
//! A machine that takes a dataset over tells a majority of the witnesses other than the former owner. An owner that
//! starts asks at least half of the witnesses other than itself. So it meets one that knows of its successor.

use crate::committee::majority;
use crate::identity::NodeId;
use crate::mutations::swappable;
use crate::time::Span;

/// After this time an owner starts without its witnesses, since a database that is cut off from them may still have
/// its clients.
pub const PATIENCE: Span = Span::seconds(60);

/// What has come of asking the witnesses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hearing {
    Enough,
    Pending,
    /// Some have answered within [`PATIENCE`], but too few.
    TooFew,
    /// None has.
    Nobody,
}

/// The answers that one machine has had since it began to ask.
#[derive(Clone, Copy, Debug)]
pub struct Answers<'a> {
    pub me: NodeId,
    pub witnesses: &'a [NodeId],
    /// The other machines that have answered.
    pub answered: &'a [NodeId],
    pub waited: Span,
}

impl Answers<'_> {
    /// Judges them for a dataset whose last known owner is `owner`. That is this machine if there is none yet.
    pub fn hearing(&self, owner: NodeId) -> Hearing {
        swappable!(hearing());
        let others = || self.witnesses.iter().filter(|witness| **witness != owner);
        let heard =
            others().filter(|witness| **witness == self.me || self.answered.contains(witness)).count();
        let all = others().count();
        let needed = if owner == self.me { all.div_ceil(2) } else { majority(all).min(all) };
        if heard >= needed {
            return Hearing::Enough;
        }
        if self.waited < PATIENCE {
            return Hearing::Pending;
        }
        if self.answered.is_empty() { Hearing::Nobody } else { Hearing::TooFew }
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
        let answers = Answers {
            me: PublicKey([me; 32]),
            witnesses: &nodes(witnesses),
            answered: &nodes(answered),
            waited: Span(0),
        };
        answers.hearing(PublicKey([owner; 32])) == Hearing::Enough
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
}
