//! Pure computations about one rollout: its participants, its state, and a juror's judgement.
//!
//! [`roster`] and [`derived`] are the same on every node that holds the same facts. [`view`] is one
//! juror's private judgement; [`gate`] turns it into a number. What a juror *does* with it is in `node`.

pub mod derived;
pub mod freshness;
pub mod gate;
mod outage;
pub mod quorum;
pub mod roster;
pub(crate) mod sampling;
pub mod view;
