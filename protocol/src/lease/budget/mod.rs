//! The leases that keep the machines on trial within a plan's [budget](crate::trust::unavailable).
//!
//! A budget of k machines has k numbered places. A grantor gives each place to one machine at a time, and a machine
//! needs the same place from a quorum. Two quorums share an honest grantor, so at most k machines hold a lease, however
//! the network is split. Counting alone would not do: each grantor could count k others.
//!
//! The [grantors](crate::committee::Committee::BudgetGrantors) are those of the newest census. A rollout's jury
//! would not do, since the budget covers all rollouts. Where environments have their own voters, each has its own places.
//!
//! `book.rs` is a grantor's side. `node/leasing.rs` is the machine's, and `node/granting.rs` connects the book.
//! In a large fleet, `roll.rs` finds who is down, and `patience.rs` picks the grantor that does so.

pub(crate) mod book;
pub(crate) mod patience;
pub(crate) mod roll;

use wincode::{SchemaRead, SchemaWrite};

#[derive(Clone, Copy, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Place {
    pub number: u32,
    /// The budget.
    pub of: u32,
}

/// What a machine asks for. A place is `None` where its plan sets no budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Claim {
    pub zone: Option<Place>,
    pub fleet: Option<Place>,
    /// After this long without a renewal, its trial has ended or the machine is down.
    pub lasts_s: u32,
}

impl Claim {
    pub(crate) const ENDLESS_S: u32 = u32::MAX;

    /// An upgrade's lease ends only when its machine gives it back, or is retired. If it expired, a bad upgrade could take
    /// one machine after another.
    pub fn is_endless(self) -> bool {
        self.lasts_s == Self::ENDLESS_S
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum Answer {
    Granted,
    /// A place is taken; these numbers are free.
    Taken {
        zone: u32,
        fleet: u32,
    },
    Full,
}
