//! Whether a version serves its requests worse than the one before it did on the same machine (`judge = 3`).
//!
//! | module | job |
//! |---|---|
//! | `history` | what the old version did, and so what is allowed of the new one |
//! | `tally` | bad requests among all, and how unlikely they are by chance |
//! | `episode` | when a trouble begins, is proven, and is over |
//! | `route` | a route that used to succeed and no longer does |
//! | `repeats` | whether the old version fails the same requests |
//! | `evidence` | all of that for one version, and the verdict |
//! | `crashes` | whether a done release ends again and again |
//! | `fault` | what is wrong, how long it must last, and its words |
//!
//! A verdict only makes a machine go back. The release is blamed if the old version then does better under the same load.

mod crashes;
mod episode;
mod evidence;
mod fault;
mod history;
mod repeats;
mod route;
mod tally;
#[cfg(test)]
mod tests;

pub use crashes::{Crashes, Recurrence};
pub use evidence::{Evidence, Verdict, Watched};
pub use fault::{Fault, Symptom};
pub use history::History;
pub use tally::Tally;
