//! The receivers of notifications, and what members tell each other of a message.

use groundswell_protocol::digest::Digest;
use serde::{Deserialize, Serialize};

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

impl ReceiverView {
    /// A sentence for people, while messages do not arrive.
    pub fn warning(&self) -> Option<String> {
        let name = &self.name;
        let waiting = self.waiting;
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

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WaitingView {
    pub title: String,
    pub unix_ms: u64,
    pub tries: u32,
    /// What it waits for.
    pub why: String,
}

/// A message to one receiver, as witnesses know it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    pub matter: Digest,
    pub revision: Digest,
}

impl Item {
    pub fn new(receiver: &str, key: &str, revision: &str) -> Self {
        let matter = Digest::of(format!("{receiver}\n{key}").as_bytes());
        Self { matter, revision: Digest::of(revision.as_bytes()) }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    Claim,
    /// The try has failed. Another machine may have a better route.
    Release,
    Delivered,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// How many revisions of the matter were delivered.
    pub count: u64,
    /// The last of them is the one that was asked for.
    pub is_delivered: bool,
    /// Another machine is sending.
    pub is_taken: bool,
}
