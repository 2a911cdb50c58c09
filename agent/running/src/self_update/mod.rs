//! Lets the agent update itself, as one of its own components.
//!
//! The installed program becomes a [`launcher`], and runs the agent as its child. To switch, the agent names the next
//! program in its `record`, and ends with [`SWITCH_EXIT`], leaving its services running. The next one adopts them and
//! continues the trial from the journal. If it fails, the launcher starts the one before, and tells it why.
//!
//! A launcher may be years older than its agent. The record, the `channel`, [`Description`], the two flags and the exit
//! code are all that they share: these may gain fields, and must not change.
//!
//! A rollback to the installed program is a release like any other: see [`groundswell_release::rollback::installed`].

pub mod channel;
pub mod launcher;
pub mod preflight;
pub mod record;

use groundswell_protocol::version::AgentVersion;
use serde::{Deserialize, Serialize};

/// Tells `swell agent` that a launcher is on its standard input.
const LAUNCHED_FLAG: &str = "--launched";
/// Makes `swell agent` read the configuration, print a [`Description`] and end.
const DESCRIBE_FLAG: &str = "--describe";
/// The exit code by which an agent asks its launcher to start the program that the record names.
pub const SWITCH_EXIT: u8 = 75;

/// What a program tells the agent that it is to replace.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Description {
    pub version: AgentVersion,
    /// The oldest agent that reads all that this one writes until it is confirmed.
    pub readable_by: AgentVersion,
}

impl Description {
    /// Describes this program. A new stored format must not be written while `Launched::fallback_version` names an
    /// agent that lacks it.
    pub const OWN: Self = Self { version: AgentVersion::OWN, readable_by: AgentVersion::PREVIOUS };
}
