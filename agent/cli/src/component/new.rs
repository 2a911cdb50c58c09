//! `swell component new`: `swell init` for files that are built already. It stays for scripts, which expect no
//! port and no user in what it writes.

use std::path::PathBuf;

use clap::Args;
use groundswell_terminal::failure::CliError;
use groundswell_terminal::screen::{CommandOutput, Screen};

use crate::init::{template_for, write_definition};

/// Writes a commented component.toml from what a tree holds
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:\n  swell component new ./build")]
pub struct NewArgs {
    /// The directory with the component's files
    #[arg(default_value = ".")]
    tree: PathBuf,
}

pub(super) fn run(args: &NewArgs, screen: Screen) -> Result<CommandOutput, CliError> {
    let text = template_for(&args.tree)?;
    let file = write_definition(&args.tree, &text)?;
    let first_setting =
        text.lines().find(|line| !line.is_empty() && !line.starts_with('#')).unwrap_or_default();
    let next = screen.faint(&format!("next: edit it, then swell component check {}", args.tree.display()));
    Ok(CommandOutput::new(
        format!("wrote   {}\nwith    {first_setting}\n{next}\n", file.display()),
        &serde_json::json!({ "file": file.to_string_lossy(), "text": text }),
    ))
}
