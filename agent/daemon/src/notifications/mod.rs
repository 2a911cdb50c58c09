//! Tells people what happens in the fleet: the `[[receiver]]` sections of agent.toml.
//!
//! Every machine with a receiver queues every message for it. Before it sends one it asks the fleet's first electors,
//! so that one machine sends and the others stand by.
//!
//! | module | job |
//! |---|---|
//! | [`notice`] | what is worth a message, and its words |
//! | `outbox` | what is open and what waits for each receiver; no clock or IO |
//! | [`claims`] | which machine sends |
//! | `sender` | a task for each receiver, and the file that outlasts a restart |
//! | `formats`, `deliver`, `mail` | the message as each kind of receiver takes it |

pub mod claims;
mod deliver;
mod formats;
mod mail;
pub mod notice;
mod outbox;
mod sender;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};

pub(crate) use deliver::check_secrets;
pub(crate) use sender::Notifier;

/// A receiver as this machine sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReceiverView {
    pub name: String,
    /// `webhook`, `slack`, `pagerduty`, `email` or `command`.
    pub kind: String,
    /// What it gets and when, in words.
    pub rules: String,
    /// Messages that this machine delivered.
    pub sent: u64,
    /// Those that another machine delivered.
    pub sent_by_others: u64,
    /// Those that were given up: too old, or too many.
    pub dropped: u64,
    pub last_sent_unix_ms: Option<u64>,
    pub waiting: u64,
    /// The oldest of those.
    pub messages: Vec<WaitingView>,
    /// Why the last try failed, while messages wait.
    pub problem: Option<String>,
    /// The addresses that the last mail did not reach, although it reached others.
    pub refused: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WaitingView {
    pub title: String,
    pub unix_ms: u64,
    pub tries: u32,
    /// What it waits for.
    pub why: String,
}

impl ReceiverView {
    /// A sentence for people, while messages do not arrive.
    pub fn warning(&self) -> Option<String> {
        let (name, waiting) = (&self.name, self.waiting);
        let Some(problem) = &self.problem else {
            return self
                .refused
                .as_ref()
                .map(|refused| format!("the receiver {name} reaches only some: {refused}"));
        };
        Some(format!(
            "the receiver {name} cannot be told ({problem}); messages that are tried again: {waiting}"
        ))
    }
}
