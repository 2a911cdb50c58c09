//! `swell incident`: one archive with all that somebody else needs to understand a rollout.

use std::path::PathBuf;

use clap::{Args, value_parser};
use groundswell_api::logs::LINES_MAX;
use groundswell_operations::context::Context;
use groundswell_operations::incident::{IncidentRequest, Written};
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen};
use groundswell_units::formatting::{count, literal};
use serde_json::json;

use crate::rollout::WhichArgs;

/// Writes an archive for investigating a rollout: timeline, votes, measurements, logs and versions
#[derive(Args, Debug)]
#[command(
    after_help = "Each machine removes secrets from its logs. Review them before you share the archive.

EXAMPLES:
  swell incident web                               # its newest rollout
  swell incident 1.2.0 --machine web-7 --out web.tar.gz
  swell incident web --agent ssh://web-1"
)]
pub struct IncidentArgs {
    #[command(flatten)]
    which: WhichArgs,
    /// The archive [default: incident-COMPONENT-ID.tar.gz]
    #[arg(long, short, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Replace an existing archive
    #[arg(long)]
    force: bool,
    /// Also include this machine's logs, by name or id
    #[arg(long, value_name = "MACHINE")]
    machine: Vec<String>,
    /// Include the logs of this many machines that tried the release, the failed ones first
    #[arg(long, value_name = "N", default_value_t = 20)]
    machines: usize,
    /// How many lines to include from the end of each log
    #[arg(short = 'n', long, value_name = "N", default_value_t = 2_000)]
    #[arg(value_parser = value_parser!(u32).range(..=i64::from(LINES_MAX)))]
    lines: u32,
}

pub(crate) fn run(args: IncidentArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let request = IncidentRequest {
        which: args.which.selector(),
        out: args.out,
        replaces: args.force,
        named_machines: args.machine,
        tried_machines: args.machines,
        lines: args.lines,
    };
    let Written { path, record, contents, stopped } = request.write(context)?;

    let path = path.display().to_string();
    let logs = count(contents.logs, "machine");
    let mut text = format!(
        "{} {} is in {}, with the logs of {logs}\n",
        record.component,
        record.version,
        screen.strong(&path)
    );
    text.extend(contents.missing.iter().map(|what| format!("missing  {}\n", screen.warn(&literal(what)))));
    if let Some(stopped) = stopped {
        let id = stopped.rollout.0.short();
        text += &format!("It is done. For {}, which was stopped: swell incident {id}\n", stopped.version);
    }
    let report = json!({ "path": path, "rollout": record.rollout, "files": contents.files, "missing": contents.missing });
    Ok(CommandOutput::new(text, &report))
}
