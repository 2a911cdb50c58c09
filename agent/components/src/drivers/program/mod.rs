//! The driver for a plain program in the release's tree, or on the machine.

use async_trait::async_trait;
use groundswell_release::definition::{Definition, Runs};
use groundswell_running::service::runner::Program;

use super::{Driver, Observer};
use crate::error::WorkError;
use crate::version::Version;

pub(super) struct PlainProgram;

#[async_trait]
impl Driver for PlainProgram {
    fn handles(&self, definition: &Definition) -> bool {
        matches!(definition.runs, Runs::Program(_))
    }

    async fn program(&self, version: &Version, program: Program) -> Result<Program, WorkError> {
        let Runs::Program(words) = &version.definition.runs else { return Ok(program) };
        Ok(Program { command: version.command(words, &version.service_variables()), ..program })
    }
}

impl Observer for PlainProgram {}
