//! Remembers the agent through which a change of the fleet went.

use crate::context::Context;

/// Calls `remember`, unless an agent is remembered already.
pub fn remember_first(context: &Context) -> String {
    if context.remembered_agent() == Ok(None) { remember(context) } else { String::new() }
}

/// Remembers the agent of `--agent` or `--socket`, which has proved to be a member's. Returns a line that says so, or
/// nothing: the command has done its work also where the directory cannot be written.
pub(crate) fn remember(context: &Context) -> String {
    let Some(agent) = context.agent_of_options() else { return String::new() };
    if context.remember_agent(&agent).is_err() {
        return String::new();
    }
    let directory = context.directory.path().display();
    format!("{directory} remembers the agent {agent}: see `swell fleet agent --help`\n")
}
