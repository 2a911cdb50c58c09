//! What can lose or expose data, and so takes a consent of its own. Neither `--force` nor `--yes` gives it.

use std::fmt;

/// A value of `--accept`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Risk {
    /// Current data of a service is given up
    LostData,
    /// Kills, pins and other orders stop holding
    LostOrders,
    /// Settings that somebody else has published are replaced
    LostSettings,
    /// An agent that is cut off takes a release, which undoes those that it has missed
    LostReleases,
    /// A promotion leaves a service without its failover
    LostFailover,
    /// Files that were encrypted, or plain variables, are published in clear
    Unencrypted,
    /// Weights are shorter than their header says
    TruncatedWeights,
    /// Environments share data or clients
    SharedData,
    /// Another application's component or host is taken over
    TakenName,
    /// Another environment's value is in the built files
    BuiltInValues,
    /// Security updates that are held, pinned or otherwise kept back stay uninstalled
    HeldUpdates,
    /// Machines that are off, or allow no upgrades, are not known to be up to date
    SkippedMachines,
}

impl Risk {
    pub const ALL: [Self; 12] = [
        Self::LostData,
        Self::LostOrders,
        Self::LostSettings,
        Self::LostReleases,
        Self::LostFailover,
        Self::Unencrypted,
        Self::TruncatedWeights,
        Self::SharedData,
        Self::TakenName,
        Self::BuiltInValues,
        Self::HeldUpdates,
        Self::SkippedMachines,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::LostData => "lost-data",
            Self::LostOrders => "lost-orders",
            Self::LostSettings => "lost-settings",
            Self::LostReleases => "lost-releases",
            Self::LostFailover => "lost-failover",
            Self::Unencrypted => "unencrypted",
            Self::TruncatedWeights => "truncated-weights",
            Self::SharedData => "shared-data",
            Self::TakenName => "taken-name",
            Self::BuiltInValues => "built-in-values",
            Self::HeldUpdates => "held-updates",
            Self::SkippedMachines => "skipped-machines",
        }
    }
}

/// Shows the option that accepts the risk, for a remedy.
impl fmt::Display for Risk {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "--accept {}", self.name())
    }
}
