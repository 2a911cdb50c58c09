//! What can lose or expose data, and so takes a consent of its own. Neither `--force` nor `--yes` gives it.

use std::fmt;

use clap::ValueEnum;

/// A value of `--accept`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Risk {
    /// Current data of a service is given up
    LostData,
    /// Kills, pins and other orders stop holding
    LostOrders,
    /// Settings that somebody else has published are replaced
    LostSettings,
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

/// Shows the option that accepts the risk, for a remedy.
impl fmt::Display for Risk {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.to_possible_value().ok_or(fmt::Error)?;
        write!(formatter, "--accept {}", value.get_name())
    }
}
