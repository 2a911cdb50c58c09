//! `swell component new`: writes a first definition.

use std::path::PathBuf;

use clap::Args;
use groundswell_release::definition::template;
use groundswell_release::disk::write_new;
use groundswell_release::problem::Problem;
use groundswell_release::tree_files::DEFINITION_FILE;

use crate::failure::{CliError, Code};
use crate::screen::{CommandOutput, Screen};

/// Writes a commented component.toml from what a tree holds
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:\n  swell component new ./build")]
pub struct NewArgs {
    /// The directory with the component's files
    #[arg(default_value = ".")]
    tree: PathBuf,
}

pub(super) fn run(args: &NewArgs, screen: Screen) -> Result<CommandOutput, CliError> {
    let file = args.tree.join(DEFINITION_FILE);
    if file.symlink_metadata().is_ok() {
        return Err(CliError::new(
            Code::Refused,
            format!("cannot write {}", file.display()),
            "it exists",
            "edit it, or remove it first",
        ));
    }
    let text = template::for_tree(&args.tree).map_err(|error| Problem::reading(&args.tree, &error))?;
    write_new(&file, text.as_bytes(), 0o644)?;
    let found = text.lines().find(|line| !line.is_empty() && !line.starts_with('#')).unwrap_or_default();
    let next = screen.faint(&format!("next: edit it, then swell component check {}", args.tree.display()));
    Ok(CommandOutput::new(
        format!("wrote   {}\nwith    {found}\n{next}\n", file.display()),
        &serde_json::json!({ "file": file.to_string_lossy(), "text": text }),
    ))
}
