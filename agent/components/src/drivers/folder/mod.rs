//! The driver for a static site: `swell` itself serves a folder of the tree.

use std::path::{Path, PathBuf};

use async_trait::async_trait;
use groundswell_proxy::folder::{FALLBACK_VARIABLE, FOLDER_COMMAND};
use groundswell_release::definition::{Definition, Runs};
use groundswell_running::service::runner::Program;
use groundswell_running::service::{OWN_BINARY, own_copy};

use super::{Driver, Observer};
use crate::error::WorkError;
use crate::version::Version;

pub(super) struct FolderServer {
    pub(super) data: PathBuf,
}

#[async_trait]
impl Driver for FolderServer {
    fn handles(&self, definition: &Definition) -> bool {
        matches!(definition.runs, Runs::Folder(_))
    }

    async fn program(&self, version: &Version, mut program: Program) -> Result<Program, WorkError> {
        let Runs::Folder(folder) = &version.definition.runs else { return Ok(program) };
        let swell = own_copy(Path::new(OWN_BINARY), &self.data).await?;
        let root = program.slot.join(folder);
        let command =
            vec![swell.display().to_string(), FOLDER_COMMAND.to_owned(), root.display().to_string()];
        if let Some(page) = &version.definition.fallback {
            program.environment.insert(FALLBACK_VARIABLE.to_owned(), page.display().to_string());
        }
        Ok(Program { command, ..program })
    }
}

impl Observer for FolderServer {}
