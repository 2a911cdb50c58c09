//! `swell reload`: the agent reads its configuration again.

use std::fmt::Write;

use clap::Args;

use crate::daemon::SocketArgs;
use crate::failure::CliError;
use crate::screen::{CommandOutput, Screen};

/// Reloads the agent's configuration without a restart
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell reload
  swell reload --socket data/agent.sock

Caps of [transfer], maintenance jobs and the settings of components change at once; a component whose settings changed is restarted, \
as with a new version. Changes that need an agent restart are listed. A configuration with mistakes changes nothing.")]
pub struct ReloadArgs {
    #[command(flatten)]
    socket: SocketArgs,
}

pub(crate) fn run(args: &ReloadArgs, screen: Screen) -> Result<CommandOutput, CliError> {
    let reloaded = args.socket.daemon()?.reload()?;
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
