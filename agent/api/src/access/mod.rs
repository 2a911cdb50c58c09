//! What `swell run` and `swell forward` speak with a machine, through agents that can neither read nor alter it.
//!
//! 1. The operator's agent opens a [`Wire`] to the machine, and from then on only passes frames on.
//! 2. The two ends shake hands by Noise NK. That proves the machine's key, and gives both the same fresh hash.
//! 3. The operator sends an [`AccessPermit`] with that hash. So the permit binds the keys of this wire, and is worthless
//!    on any other.
//! 4. The machine answers [`Message::Ready`] or [`Message::Failed`].
//! 5. A [`Line`] carries messages and [`Pipe`]s. A command has one pipe for input and output, and a second for errors.
//!    A port has one for each connection.
//!
//! Every clean end is an encrypted frame. The end of the stream beneath is always an error.

mod line;
mod primitives;
#[cfg(test)]
mod tests;
mod wire;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::signed;
use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

pub use self::line::{CHUNK_BYTES, Event, Line, PIPES_MAX, Pipe, PipeReader, PipeWriter, SILENCE_MAX};
pub use self::wire::Wire;

/// The value of the `Upgrade` header with which a client asks its agent for a wire.
pub const UPGRADE_NAME: &str = "groundswell-wire";

/// A person's signed request for one command or port of one machine.
#[derive(Clone, Debug, SchemaRead, SchemaWrite)]
pub struct AccessPermit {
    pub node: NodeId,
    /// The hash of the handshake of the only wire on which it counts.
    pub handshake: Digest,
    pub component: ComponentName,
    pub purpose: Purpose,
    /// The signer's words for the history. It may be empty.
    pub reason: String,
}

impl signed::Message for AccessPermit {
    const KIND: &str = "access permit 1";
}

#[derive(Clone, Debug, SchemaRead, SchemaWrite)]
pub enum Purpose {
    Run(Invocation),
    /// Connections to the port with this name or number.
    Forward(String),
}

/// A command as the operator has typed it. Nothing in its words is expanded.
#[derive(Clone, Debug, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Invocation {
    pub words: Vec<String>,
    pub terminal: Option<Terminal>,
}

#[derive(Clone, Debug, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Terminal {
    /// The value of `TERM`.
    pub name: String,
    pub size: WindowSize,
}

#[derive(Clone, Copy, Debug, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct WindowSize {
    pub rows: u16,
    pub columns: u16,
}

/// What the two ends tell each other beside the pipes.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Message {
    /// The machine waits for pipes. `port` is the number of a forwarded port.
    Ready { port: Option<u16> },
    /// The operator's window has changed.
    Resize(WindowSize),
    /// Ctrl-C for a command without a terminal.
    Interrupt,
    /// Why one connection to a forwarded port has failed.
    NotConnected(String),
    /// The command has ended, and all its output was sent.
    Ended { code: u8 },
    /// The machine gives up.
    Failed(Failure),
}

/// Why a machine does not begin, or does not go on.
#[derive(Debug, Serialize, Deserialize)]
pub struct Failure {
    pub kind: FailureKind,
    pub why: String,
    pub todo: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FailureKind {
    Refused,
    NotFound,
    /// Something went wrong on the machine.
    Local,
}

impl Failure {
    pub fn refused(why: impl Into<String>, todo: impl Into<String>) -> Self {
        Self { kind: FailureKind::Refused, why: why.into(), todo: todo.into() }
    }

    pub fn not_found(why: impl Into<String>, todo: impl Into<String>) -> Self {
        Self { kind: FailureKind::NotFound, why: why.into(), todo: todo.into() }
    }

    pub fn local(why: impl Into<String>) -> Self {
        let todo = "`swell status` shows the component's state there".to_owned();
        Self { kind: FailureKind::Local, why: why.into(), todo }
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        Self::local(error.to_string())
    }
}
