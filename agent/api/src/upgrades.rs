//! What a machine says of its operating system's packages.

use std::collections::BTreeMap;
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
    /// The packages whose security update `--security` would not install.
    pub withheld: Vec<Withheld>,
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

/// Why an upgrade would not install a package's newer version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Hindrance {
    Held,
    Pinned,
    Phased,
    Dependencies,
    BrokenRepository,
    FullBoot,
}

impl Hindrance {
    /// Whether something is out of order. The others follow from what the machine's owner or its distribution has chosen.
    pub fn is_fault(self) -> bool {
        matches!(self, Self::BrokenRepository | Self::FullBoot)
    }
}

impl fmt::Display for Hindrance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Held => "held, or part of a release",
            Self::Pinned => "pinned",
            Self::Phased => "deferred by phasing",
            Self::Dependencies => "needs a removal, or a package that is kept back",
            Self::BrokenRepository => "its repository fails",
            Self::FullBoot => "/boot is too full",
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Withheld {
    pub name: String,
    pub why: Hindrance,
    /// A security fix stays uninstalled.
    pub is_security: bool,
}

impl fmt::Display for Withheld {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.name, self.why)
    }
}

/// What the package manager would upgrade.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Pending {
    /// The distribution, its version, the architecture, and a digest of the configured sources and pins.
    pub system: String,
    /// What agent 0.5.0 would call the system. That agent itself leaves this out, and all that follows `kept_back`.
    pub former_system: Option<String>,
    pub packages: Vec<PackageUpdate>,
    /// These have newer versions, but are held, belong to a release, or would remove another package.
    pub kept_back: Vec<String>,
    /// All that have newer versions which would not be installed, with the reasons.
    pub withheld: Vec<Withheld>,
    /// Why some of the package lists may be old or missing.
    pub list_errors: Vec<String>,
    /// The packages of old kernels, which are removed if a new one comes or `/boot` is too full.
    pub old_kernels: Vec<String>,
    /// The version of each installed package. That a package is no longer pending does not show that it was upgraded.
    pub installed: BTreeMap<String, String>,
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
