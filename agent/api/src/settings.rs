//! Settings and feature flags, as the control API shows them.

use std::net::SocketAddr;

use groundswell_protocol::trust::kill::Kill;
use groundswell_protocol::trust::names::ComponentName;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// A version of settings, before a machine has filled anything in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingsView {
    pub version: String,
    pub definition: Option<String>,
    /// It came as an encrypted release.
    pub encrypted: bool,
    pub files: Vec<SettingsFile>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingsFile {
    pub path: String,
    pub base64: String,
    pub executable: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlagList {
    /// Where this agent serves flags.
    pub listen: Option<SocketAddr>,
    pub flags: Vec<FlagView>,
    /// The kill switches in force, also for flags that this machine does not have.
    pub kills: Vec<Kill>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlagView {
    pub flag: String,
    pub component: ComponentName,
    pub version: String,
    pub enabled: bool,
    pub variants: Map<String, Value>,
    pub default_variant: Option<String>,
    pub has_targeting: bool,
}
