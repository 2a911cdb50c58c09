//! Finds out before a build whether the release says what it keeps in `$STATE_DIRECTORY`.

use groundswell_release::contents::file_with_state_variable;
use groundswell_release::definition::{Definition, StateTable};
use groundswell_release::problem::Problem;

use super::UNBUILT;
use super::inputs::Inputs;
use crate::catalog::Agent;
use crate::publishing::state::check_declared;

/// Refuses a release that does not say what the machines' files are. Returns a warning if its program may want some.
pub(super) fn check(inputs: &Inputs<'_>) -> Result<Option<String>, Problem> {
    let draft = inputs.draft;
    if draft.end_service {
        return Ok(None);
    }
    let empty = Definition::default();
    let definition = inputs.definition().unwrap_or(&empty);
    if let Some(agent) = Agent::if_any(inputs.daemon, inputs.node.as_ref()) {
        check_declared(&draft.component, definition, &inputs.select, agent, UNBUILT)?;
    }

    // All processes have the same files, so those do not show which of them uses the directory.
    let is_only_process = definition.application.is_none() && definition.processes.is_empty();
    if !definition.closes_state_directory || definition.runs.command().is_none() || !is_only_process {
        return Ok(None);
    }
    let Some(file) = file_with_state_variable(draft.to_search()) else { return Ok(None) };
    let choices = StateTable::of(&draft.component, None).choices();
    Ok(Some(format!("{file} names STATE_DIRECTORY, where {} cannot write: {choices}", draft.component)))
}
