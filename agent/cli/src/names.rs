//! The option that says where the names of machines are.

use std::path::PathBuf;

use clap::Args;
use groundswell_explain::Wording;
use groundswell_protocol::node::status::Status;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::joining::admitted::Admitted;

/// Where the names of machines are.
#[derive(Args, Debug)]
pub(crate) struct NamesArgs {
    /// The fleet directory, for the names of machines; it need not exist
    #[arg(long, value_name = "DIR", default_value = "fleet")]
    dir: PathBuf,
}

impl NamesArgs {
    pub(crate) fn wording(&self, status: &Status) -> Wording {
        Wording { names: self.names(), ..Wording::of(status) }
    }

    pub(crate) fn directory(&self) -> FleetDirectory {
        FleetDirectory::at(&self.dir)
    }

    pub(crate) fn names(&self) -> Admitted {
        Admitted::read(&self.directory()).unwrap_or_default()
    }
}
