//! The driver for what may run only while it holds a lease: an exclusive replica, or a service with failover. It puts
//! the lease's guard, a command of `swell`, in front of its command.

use std::path::{Path, PathBuf};

use async_trait::async_trait;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::Definition;
use groundswell_running::service::lease::LeaseFile;
use groundswell_running::service::runner::Program;
use groundswell_running::service::{OWN_BINARY, own_copy};

use super::{Driver, Observer};
use crate::error::WorkError;
use crate::fence::lease_of;
use crate::version::Version;

pub(super) struct Exclusive {
    pub(super) name: ComponentName,
    pub(super) data: PathBuf,
}

#[async_trait]
impl Driver for Exclusive {
    /// Only the disk tells whether a service has a lease, and this is asked at each look.
    fn handles(&self, definition: &Definition) -> bool {
        definition.has_process()
    }

    async fn program(&self, version: &Version, mut program: Program) -> Result<Program, WorkError> {
        let lease = lease_of(&self.data, &self.name, &version.definition);
        if lease.is_none() && !version.definition.is_exclusive {
            return Ok(program);
        }

        let swell = own_copy(Path::new(OWN_BINARY), &self.data).await?;
        if version.definition.is_exclusive {
            program.command.splice(..0, LeaseFile::of_seat(&self.data, self.name.as_str()).words(&swell));
        }
        if let Some(lease) = lease {
            program.command.splice(..0, lease.words(&swell));
        }
        Ok(program)
    }
}

impl Observer for Exclusive {}
