//! Which data of a component is current, and who may write it.
//!
//! The data that one machine keeps for a component is a *dataset*. Its owner signs a [`Claim`] whenever it starts the
//! service or takes a snapshot, and gives that to the fleet's *witnesses*. Claims merge by maximum, and name no release,
//! audience or operator's key, so they outlast all of those.
//!
//! Signed placement says where a service is to run. These rules say whether the data there is fit for that.
//!
//! | module | job |
//! |---|---|
//! | `claim` | a dataset's identity, and the ledger of the newest claims |
//! | [`hearing`] | how many witnesses a machine must hear from |
//! | [`ownership`] | whether a service may start, and under which claim |
//! | [`history`] | which snapshots and copies are kept |
//! | [`retirement`] | how a machine finds out that it was retired |

mod claim;
pub mod hearing;
pub mod history;
pub mod ownership;
pub mod retirement;

pub use claim::{Claim, DatasetId, Ledger, Position};
