//! Turns an agent's status into what people read. The command line, the console, the web page and notifications all take
//! their facts and their words from here.
//!
//! | start at | for |
//! |---|---|
//! | [`model`] | the data that `swell status`, the console and the page lay out |
//! | [`explain`] | why a rollout is where it is, in sentences; [`past`] does that for one that is only in the history |
//! | [`health`] | what needs attention, what runs where, and the operations that mend something |
//! | [`describe`] | the words for a single state or event |
//! | [`commands`] | what an operator's command will do |
//! | [`Wording`] | the reader's time zone, and the names of machines |
//!
//! Each of the other modules has the words for the topic that it is named for.

mod approval;
pub mod behind;
pub mod canary;
mod check;
pub mod commands;
pub mod conflicts;
pub mod describe;
pub mod devices;
pub mod environments;
mod explanation;
#[cfg(test)]
mod gate_tests;
pub mod gates;
pub mod health;
pub mod hosts;
mod install_errors;
mod measured;
pub mod member_health;
mod members;
pub mod model;
pub mod older_agents;
pub mod outline;
pub mod past;
pub mod replicas;
pub mod rings;
pub mod rules;
pub mod schedules;
mod severity;
pub mod stops;
#[cfg(test)]
mod tests;
pub mod updates;
pub mod watch;
mod wording;

pub use approval::{evidence, remaining};
pub use explanation::{explain, explain_hold_with_advice, explain_with, explain_without_own_stage, headline};
pub use gates::clock_warning;
pub use install_errors::{describe_error, missing_lines};
pub use measured::lacks_comparison;
pub use severity::Severity;
pub use wording::{Wording, unpin_command};

/// How many nodes are named in one sentence.
const NODES_SHOWN: usize = 6;
