//! The replicated state: signed facts in registers that merge by maximum.
//!
//! A [`Fact`] is a signed [`Statement`]. [`Registers`] keep the highest-ranked fact for each [`Key`].

pub mod body;
mod extending;
pub mod extension;
pub mod fact;
pub mod health;
pub mod key;
pub mod registers;
pub mod relayed;
pub mod statements;
pub mod trial;

pub use body::{Body, Signatures};
pub use fact::{BadFact, Fact, KeySignature, SignedFact, Statement};
pub use key::Key;
pub use registers::Registers;
pub use relayed::RelayWindow;
pub use statements::{
    Ballot, BallotKind, BallotValue, Beacon, BeaconActive, BeaconBehind, BeaconInstalled, BehindReason,
    Failure, Heads, Propose, RolloutId, SkipReason, StopReason, Vote, VoteState,
};
pub use trial::{TrialReport, WatchState};

pub(crate) use statements::{are_valid_addresses, valid_addresses};
