//! A container, from an image archive in the release's tree. The engine is reached through [`image`].

use std::path::PathBuf;

use async_trait::async_trait;
use groundswell_measuring::Subject;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Definition, Runs};
use groundswell_running::service::runner::Program;
use groundswell_running::service::{expand, image};
use groundswell_storage::slots::Slot;

use super::{Driver, Observer, Site};
use crate::decryption::plain_files;
use crate::error::WorkError;
use crate::version::Version;

pub(super) struct Container {
    component: ComponentName,
    data: PathBuf,
}

impl Container {
    pub(super) fn new(component: ComponentName, data: PathBuf) -> Self {
        Self { component, data }
    }
}

#[async_trait]
impl Driver for Container {
    fn handles(&self, definition: &Definition) -> bool {
        matches!(definition.runs, Runs::Container { .. })
    }

    /// Loads the image, unless the engine has it.
    async fn program(&self, version: &Version, program: Program) -> Result<Program, WorkError> {
        let Runs::Container { image: archive, arguments } = &version.definition.runs else {
            return Ok(program);
        };
        let loaded = image::load(&program.slot.join(archive), self.component.as_str(), &self.data).await;
        let command = arguments.iter().map(|word| expand(word, version.variables())).collect();
        Ok(loaded.map_err(WorkError::Failed)?.wrap(Program { command, ..program }))
    }

    async fn clean_up(&mut self, site: &Site<'_>) {
        let archive_in = |slot: &Slot| match site.installed().record().released(slot.tree)?.runs {
            Runs::Container { image, .. } => Some(plain_files(slot)?.join(image)),
            _ => None,
        };
        let archives: Vec<PathBuf> = site.installed().slots().slots().iter().filter_map(archive_in).collect();
        image::prune(self.component.as_str(), &self.data, &archives).await;
    }
}

impl Observer for Container {
    fn measure(&self, site: &Site<'_>, _: &Version, subject: Subject) -> Option<Subject> {
        Some(Subject {
            container: site.supervisor().current().map(|service| service.program.clone()),
            ..subject
        })
    }
}
