//! `join.json` in the data folder: what `swell join` was told.

use std::path::Path;

use groundswell_protocol::trust::census::Labels;
use groundswell_protocol::trust::names::is_label;
use groundswell_release::disk::{read_json, write_json};
use groundswell_release::joining::Token;
use groundswell_release::problem::Problem;
use serde::{Deserialize, Serialize};

const FILE: &str = "join.json";

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct JoinRecord {
    pub token: Token,
    /// The machine's name. `None` stands for the host name, which differs between clones.
    pub name: Option<String>,
    pub labels: Labels,
    pub elector: bool,
    #[serde(default)]
    pub device: bool,
    /// Addresses of members, besides those in the token.
    pub peers: Vec<String>,
    /// `HTTPS_PROXY` and `NO_PROXY` as they were set, since a unit does not inherit them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proxy: Option<(String, String)>,
}

impl JoinRecord {
    pub fn read(data: &Path) -> Result<Option<Self>, Problem> {
        read_json(&data.join(FILE))
    }

    pub fn write(&self, data: &Path) -> Result<(), Problem> {
        crate::access::ensure_data_folder(data).map_err(|error| Problem::writing(data, &error))?;
        write_json(&data.join(FILE), self, 0o600)
    }

    pub fn is_device(&self) -> bool {
        self.device || self.token.invitation.device
    }

    pub fn name(&self) -> String {
        self.name.clone().unwrap_or_else(host_name)
    }
}

/// Returns the host name, or `unnamed` if that is no valid name for a member.
pub fn host_name() -> String {
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    if is_label(&name) { name } else { "unnamed".to_owned() }
}
