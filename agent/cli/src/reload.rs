//! `swell reload`: the agent reads its configuration again.

use std::fmt::Write;

use clap::Args;
use groundswell_operations::context::Context;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen};

/// Reloads the agent's configuration without a restart
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell reload

Bandwidth caps in [transfer], maintenance jobs and component settings take effect immediately; a component whose \
settings changed is restarted, as with a new version. Changes that need an agent restart are listed. A \
configuration with mistakes changes nothing.")]
pub struct ReloadArgs;

pub(crate) fn run(context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let reloaded = context.machine_daemon()?.request(async |client| client.reload().await)?;
    let mut text = String::new();
    if reloaded.changed.is_empty() && reloaded.restart.is_empty() {
        text.push_str("nothing has changed\n");
    }
    for what in &reloaded.changed {
        let _ = writeln!(text, "changed        {what}");
    }
    for what in &reloaded.restart {
        let _ = writeln!(text, "needs restart  {}", screen.warn(what));
    }
    Ok(CommandOutput::new(text, &reloaded))
}
