//! `swell release import`: hands an exported file to this machine's agent.

use std::path::PathBuf;

use clap::Args;
use groundswell_operations::context::Context;
use groundswell_operations::operation::Finished;
use groundswell_operations::release::import::{Entry, Import};
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen};
use groundswell_units::formatting::bytes;

use crate::operate::{self, Command, DryRunArgs};
use crate::options::next;

/// Installs an exported file on this machine, with the usual trial and automatic rollback
#[derive(Args, Debug)]
#[command(
    after_help = "The file can be removed once the command has finished. Other offline machines at the same site \
then fetch the release from this one. With `import_from` in agent.toml, the agent imports files automatically.

EXAMPLES:
  swell release import /media/stick/web-1.2.0.swell"
)]
pub struct ImportArgs {
    /// A file that `swell release export` wrote
    file: PathBuf,
    #[command(flatten)]
    preview: DryRunArgs,
}

pub(super) fn run(args: ImportArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    operate::run(Import { file: args.file }, args.preview.consent(), context, screen)
}

impl Command for Import {
    /// The report says all that there is to say.
    const ANNOUNCES: bool = false;

    fn report(finished: Finished<Self>, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
        let imported = finished.outcome;
        let mut lines: Vec<String> = imported.releases.iter().map(Entry::describe).collect();
        lines.push(format!("read {}; the file can be removed", bytes(imported.read_bytes)));
        let text = lines.join("\n") + "\n" + &next("status", context, screen);
        Ok(CommandOutput::new(text, &imported).with_field("summary", &lines.join("; ")))
    }
}
