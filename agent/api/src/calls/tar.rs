//! A component's state as a tar stream, between an operator and one machine.
//!
//! A signed order begins a transfer, and carries its secret, sealed for the machine. The stream then travels in
//! encrypted frames, a call each, so the agent that passes them on can neither read nor change it.

use std::time::Duration;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::names::ComponentName;
use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use super::{Call, Request};

#[derive(Clone, Debug, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct TarOrder {
    pub component: ComponentName,
    pub scope: Scope,
    pub sealed_secret: Vec<u8>,
    pub step: TarStep,
}

#[derive(Clone, Copy, Debug, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TarStep {
    /// Offers the frames of a snapshot, by default of a new one. Answered with [`Contents`].
    Export { snapshot: Option<u64> },
    /// Lets frames arrive. Answered with `null`.
    Upload,
    /// Replaces the state with what has arrived. Answered with [`Imported`].
    Import { rules: ImportRules },
}

/// The folder that the top of the tar stream stands for.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Scope {
    /// The component's `$STATE_DIRECTORY`.
    Whole,
    Volume(String),
    /// Below `$STATE_DIRECTORY`, or absolute.
    Folder(String),
}

#[derive(Clone, Copy, Debug, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct ImportRules {
    pub owners: Owners,
    pub allows_outside_links: bool,
}

/// Who gets the imported files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Owners {
    /// The machine decides by who owns the folder now.
    Fitting,
    Kept,
    Given {
        user: u32,
        group: u32,
    },
}

/// What an export holds.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Contents {
    pub files: u64,
    pub bytes: u64,
    /// The folders of the state that it lacks.
    pub lacks: Vec<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Imported {
    pub files: u64,
    pub bytes: u64,
    /// The snapshot of the state before.
    pub replaced: Option<u64>,
}

/// Carries a frame of an import, or is answered with one of an export. The latest may be repeated.
pub struct TarFrame {
    pub transfer: Digest,
    pub number: u64,
    pub bytes: Vec<u8>,
}

impl Request for TarFrame {
    type Answer = ();
    const TIME_LIMIT: Duration = Duration::from_secs(600);
    const RETRY_AFTER: Option<Duration> = Some(Duration::from_secs(3));

    fn to_call(&self) -> Call {
        Call::TarFrame { transfer: self.transfer, number: self.number }
    }

    fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}
