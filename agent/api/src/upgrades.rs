//! What a machine says of its operating system's packages.

use std::fmt;

use groundswell_protocol::identity::NodeId;
use serde::{Deserialize, Serialize};

/// What status, page and metrics show.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SystemUpdates {
    pub pending: usize,
    /// The names of the pending packages that `--security` would install.
    pub security: Vec<String>,
    /// Why the machine needs a reboot.
    pub reboot: Option<String>,
    /// Why more may be pending.
    pub problem: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PackageUpdate {
    pub name: String,
    /// This is `None` for a new package that another needs.
    pub from: Option<String>,
    pub to: String,
    /// It has a security fix, or a package with one needs it.
    pub is_security: bool,
}

impl fmt::Display for PackageUpdate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.name, self.to)
    }
}

/// What the package manager would upgrade.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pending {
    /// The distribution, its version, the architecture, and a digest of the repositories and pins.
    pub system: String,
    pub packages: Vec<PackageUpdate>,
    /// These have newer versions, but are held, belong to a release, or would remove another package.
    pub kept_back: Vec<String>,
}

/// A machine's answer to the command that prepares an upgrade.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UpgradeOffer {
    pub is_allowed: bool,
    /// Why it cannot take part.
    pub obstacle: Option<String>,
    pub pending: Pending,
    pub boot_id: String,
    pub needs_reboot: bool,
    /// It has not been healthy since an earlier upgrade.
    pub is_harmed: bool,
    /// The machines to which it has granted a place for an upgrade.
    pub places: Vec<NodeId>,
}
