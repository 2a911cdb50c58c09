//! What a vote says of the evidence behind it.

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use crate::time::UnixSeconds;

/// In the votes of a release that [weighs evidence](crate::trust::manifest::Manifest::weighs_evidence), from the trial on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct TrialReport {
    /// The requests that speak for the release here, or against it if it fails.
    pub requests: u32,
    /// It relies on the canary's evidence, and has only shown that it starts and serves.
    pub is_brief: bool,
    /// When it first passed, on the machine's wall clock. The watch counts from then, also across restarts.
    pub passed_at: Option<UnixSeconds>,
    pub watch: WatchState,
}

/// How one machine's watch over a done release stands.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Hash, SchemaRead, SchemaWrite, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
#[wincode(tag_encoding = "u8")]
pub enum WatchState {
    /// It has not passed yet, or the plan has no watch.
    #[default]
    Off,
    On,
    /// The release is clearly worse, and the machine may not go back. The vote's note says what is wrong.
    Alarm,
    /// The machine has gone back to the version before, and has not passed another trial since.
    WentBack,
    Over,
}

impl WatchState {
    pub fn is_watching(self) -> bool {
        matches!(self, Self::On | Self::Alarm)
    }

    /// Whether an operator should know of it.
    pub fn is_trouble(self) -> bool {
        matches!(self, Self::Alarm | Self::WentBack)
    }
}
