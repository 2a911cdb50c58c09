//! The receivers of notifications, and what members tell each other of a message.
//!
//! Many machines may notice the same thing, and only one should send it. So each first claims the message from a few
//! members, the *witnesses*.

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
    /// Messages that another machine delivered.
    pub sent_by_others: u64,
    /// Messages that were given up: too old, or too many.
    pub dropped: u64,
    pub last_sent_unix_ms: Option<u64>,
    pub waiting: u64,
    /// The oldest of the messages that wait.
    pub messages: Vec<WaitingView>,
    /// Why the last try failed, while messages wait.
    pub problem: Option<String>,
    /// The addresses that the last mail did not reach, although it reached others.
    pub refused: Option<String>,
}

impl ReceiverView {
    /// Returns a sentence for people, while messages do not arrive.
    pub fn warning(&self) -> Option<String> {
        let Self { name, waiting, .. } = self;
        if let Some(problem) = &self.problem {
            return Some(format!(
                "the receiver {name} cannot be notified ({problem}); messages that are tried again: {waiting}"
            ));
        }
        let refused = self.refused.as_ref()?;
        Some(format!("the receiver {name} reaches only some: {refused}"))
    }
}

/// A message that is not delivered yet.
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
    /// Identifies the receiver, and what the message is about.
    pub matter: Digest,
    /// Changes when there is news of the same matter.
    pub revision: Digest,
}

impl Item {
    pub fn new(receiver: &str, key: &str, revision: &str) -> Self {
        let matter = Digest::of(format!("{receiver}\n{key}").as_bytes());
        Self { matter, revision: Digest::of(revision.as_bytes()) }
    }
}

/// What a sender tells the witnesses about an [`Item`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    /// It wants to send the message.
    Claim,
    /// The try has failed. Another machine may have a better route.
    Release,
    Delivered,
}

/// What a witness knows about an [`Item`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// How many revisions of the matter were delivered.
    pub count: u64,
    /// The last of them is the one that was asked for.
    pub is_delivered: bool,
    /// Another machine is sending.
    pub is_taken: bool,
}
