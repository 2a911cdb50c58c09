//! `swell completions` and `swell manual`, made from the same definitions as `--help`.

use std::path::PathBuf;

use clap::{Args, Command};
use clap_complete::Shell;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::CommandOutput;
use serde_json::json;

/// Prints the completions for a shell
#[derive(Args, Debug)]
#[command(
    after_help = "EXAMPLES:\n  swell completions bash > ~/.local/share/bash-completion/completions/swell"
)]
pub(crate) struct CompletionsArgs {
    /// The shell
    #[arg(ignore_case = true)]
    shell: Shell,
}

/// Writes a man page for every command
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:\n  swell manual ~/.local/share/man/man1")]
pub(crate) struct ManualArgs {
    /// The directory for the pages
    #[arg(value_name = "DIR")]
    folder: PathBuf,
}

pub(crate) fn completions(args: &CompletionsArgs, root: &Command) -> CommandOutput {
    // The generators would offer hidden commands too.
    let shown = root.get_subcommands().filter(|command| !command.is_hide_set());
    let mut command = Command::new("swell")
        .version(env!("CARGO_PKG_VERSION"))
        .args(root.get_arguments())
        .subcommands(shown);
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut command, "swell", &mut script);
    let script = String::from_utf8_lossy(&script);
    CommandOutput::new(script.to_string(), &json!({ "script": script }))
}

pub(crate) fn write_pages(
    ManualArgs { folder }: &ManualArgs,
    command: Command,
) -> Result<CommandOutput, Problem> {
    std::fs::create_dir_all(folder)
        .and_then(|()| clap_mangen::generate_to(command, folder))
        .map_err(|error| Problem::writing(folder, &error))?;
    Ok(CommandOutput::new(String::new(), &json!({ "directory": folder.to_string_lossy() })))
}
