//! The driver for an existing systemd unit, which the agent starts and stops in place of a program.

use async_trait::async_trait;
use groundswell_release::definition::{Definition, Runs};
use groundswell_running::service::runner::Program;

use super::{Driver, Flow, Observer, Site};
use crate::error::WorkError;
use crate::permission::Permitted;
use crate::version::Version;

pub(super) struct Unit;

#[async_trait]
impl Driver for Unit {
    fn handles(&self, definition: &Definition) -> bool {
        matches!(definition.runs, Runs::Unit(_))
    }

    /// Remembers a unit that ran before the first release.
    async fn prepare(
        &mut self,
        site: &mut Site<'_>,
        version: &Version,
        _: Permitted<'_>,
    ) -> Result<Flow, WorkError> {
        let is_first_release = site.installed().current().is_none();
        if is_first_release && let Runs::Unit(unit) = &version.definition.runs {
            let is_up = site.supervisor().systemd().is_unit_up(unit).await;
            site.records_mut().unit_taken_over = is_up.then(|| unit.clone());
        }
        Ok(Flow::Continue)
    }

    async fn program(&self, version: &Version, program: Program) -> Result<Program, WorkError> {
        Ok(Program { unit: version.definition.runs.existing_unit().map(str::to_owned), ..program })
    }

    /// Lets the unit run again as it did before the first release.
    async fn stop(&mut self, site: &mut Site<'_>) -> Result<(), WorkError> {
        if let Some(unit) = site.records_mut().unit_taken_over.take() {
            site.supervisor().systemd().hand_back(&unit).await?;
        }
        Ok(())
    }
}

impl Observer for Unit {}
