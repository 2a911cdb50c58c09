//! The driver for an exclusive replica, which may run only while it holds a lease. It puts the lease's guard, a
//! command of `swell`, in front of the replica's command.

use std::path::{Path, PathBuf};

use async_trait::async_trait;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::Definition;
use groundswell_running::service::runner::Program;
use groundswell_running::service::{OWN_BINARY, lease, own_copy};

use super::{Driver, Observer};
use crate::error::WorkError;
use crate::version::Version;

pub(super) struct Exclusive {
    pub(super) name: ComponentName,
    pub(super) data: PathBuf,
}

#[async_trait]
impl Driver for Exclusive {
    fn handles(&self, definition: &Definition) -> bool {
        definition.is_exclusive
    }

    async fn program(&self, _: &Version, mut program: Program) -> Result<Program, WorkError> {
        let swell = own_copy(Path::new(OWN_BINARY), &self.data).await?;
        let guard = lease::words(&swell, &self.data, self.name.as_str())
            .map_err(|error| WorkError::Failed(error.to_string()))?;
        program.command.splice(..0, guard);
        Ok(program)
    }
}

impl Observer for Exclusive {}
