//! Requests from one member to another, outside the rollout protocol. A tool makes them through any agent's socket.
//!
//! A call has a stream to itself: one message there, and one back, or for output many. Every member may make most
//! calls. Those that reveal or replace private data need a [`permit`], or must come from the machine's own socket.
//!
//! | item | job |
//! |---|---|
//! | [`request`] | a type for each request, with the type of its answer and its limits |
//! | [`Caller`] | asks one member or many; every [`Transport`] is one |
//! | [`CallError`] | says why there is no answer |
//! | [`Call`], [`message`] | a request as JSON, and the bytes around it |
//! | [`permit`] | what signed orders put into their requests |
//! | `memory` | a transport for tests, with the feature `testing` |
//!
//! # Rules
//! - **Time.** A call ends after its [`Request::TIME_LIMIT`], which includes connecting.
//! - **Retries.** A request is sent once, since a lost answer does not show whether it took effect. One that is safe
//!   to repeat may name a [`Request::RETRY_AFTER`], and is then sent once more if it fails.
//! - **Commands.** An operator's call outlasts a restart of the member's agent (L15). The agent that passes it on waits
//!   for the link, and [`Caller`] repeats a call whose connection is lost. An order needs a new permit for that, which it
//!   gets only if it [is repeatable](permit::Order::is_repeatable).
//! - **Lost relays.** Within one attempt, a tunnel repeats any request for up to [`REACH_WITHIN`], and the member
//!   executes it once. So no caller needs a second try for that.
//! - **Versions.** Nobody checks a version before a call. An agent that does not know it fails it, and says so.
//!
//! # Adding a call
//! Add a variant to [`Call`], a type to [`request`], a line to the test that pins the wire, and an arm to the daemon's
//! `calls` module.

mod caller;
mod certificate;
mod error;
pub mod firewall;
#[cfg(any(test, feature = "testing"))]
pub mod memory;
pub mod message;
pub mod packs;
pub mod permit;
pub mod plain_values;
pub mod request;
pub mod space;
pub mod tar;
#[cfg(test)]
mod tests;
pub mod upcoming;
mod wire;

pub use self::caller::{AnswerStream, Answers, Caller, Reply, Transport};
pub use self::error::{CallError, CallErrorKind};
pub use self::request::{REACH_WITHIN, Request};
pub use self::wire::{BATCH_BYTES, BATCH_ITEMS, Call, CopyStep, Platform};
pub use crate::snapshots::CopyView;
