//! The option that says where the names of machines are.

use std::path::PathBuf;

use clap::Args;
use groundswell_agent::explain::Wording;
use groundswell_protocol::node::status::Status;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::joining::admitted::Admitted;

/// Where the names of machines are.
#[derive(Args, Debug)]
pub(super) struct NamesArgs {
    /// The fleet directory, for the names of machines; it need not exist
    #[arg(long, value_name = "DIR", default_value = "fleet")]
    dir: PathBuf,
}

impl NamesArgs {
    pub(super) fn wording(&self, status: &Status) -> Wording {
        Wording { names: self.names(), ..Wording::of(status) }
    }

    pub(super) fn directory(&self) -> FleetDirectory {
        FleetDirectory::at(&self.dir)
    }

    pub(super) fn names(&self) -> Admitted {
        Admitted::read(&self.directory()).unwrap_or_default()
    }
}
