//! The last step of `swell fleet enrol` and `retire`: saves a changed census, and reports what has changed.

use std::path::PathBuf;

use groundswell_release::bundle::FleetBundle;
use groundswell_release::census::CensusChange;
use groundswell_terminal::failure::CliError;
use groundswell_terminal::screen::CommandOutput;
use groundswell_units::formatting::count;
use serde::Serialize;

use super::handover::{self, Handover};
use crate::context::Context;

#[derive(Serialize)]
struct CensusReport {
    census: u32,
    nodes: usize,
    added: usize,
    changed: usize,
    removed: usize,
    bundle: PathBuf,
    handed_over: bool,
}

/// Writes the bundle, submits it to the agent and reports the changes, after the lines in `details`.
pub(super) fn save_and_report(
    bundle: &FleetBundle,
    change: CensusChange,
    details: &str,
    handover: &Handover,
    context: &Context,
) -> Result<CommandOutput, CliError> {
    let directory = &context.directory;
    bundle.write(&directory.bundle_path())?;
    let handed_over = handover.submit(bundle)?;

    let census = bundle.census().expect("BUG: a census was just made");
    let report = CensusReport {
        census: census.version,
        nodes: census.members.len(),
        added: change.added,
        changed: change.changed,
        removed: change.removed,
        bundle: directory.bundle_path(),
        handed_over,
    };
    let text = format!("{details}{}{}", render(&report, change), handover::describe(handed_over, context));
    Ok(CommandOutput::new(text, &report))
}

fn render(report: &CensusReport, change: CensusChange) -> String {
    let nodes = count(report.nodes as u64, "machine");
    let mut text = if change.is_empty() {
        format!("member list {} of {nodes} already matches: nothing was changed in it", report.census)
    } else {
        format!(
            "member list {} has {nodes}: {} new, {} with other labels, {} gone",
            report.census, change.added, change.changed, change.removed
        )
    };
    text.push('\n');
    if change.changed > 0 {
        text += "with other labels, a machine gets its new overlays and secrets at the next `swell config publish`\n";
    }
    text
}
