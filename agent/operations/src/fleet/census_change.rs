//! The last step of `swell fleet enrol` and `retire`: saves a changed census, and reports what has changed.

use std::path::PathBuf;

use groundswell_release::bundle::FleetBundle;
use groundswell_release::census::CensusChange;
use groundswell_release::problem::Problem;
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
    #[serde(skip_serializing_if = "Vec::is_empty")]
    notes: Vec<String>,
}

/// Writes the bundle, and submits it to the agent if there is one.
pub(super) fn save(bundle: &FleetBundle, handover: &Handover, context: &Context) -> Result<(), Problem> {
    bundle.write(&context.directory.bundle_path())?;
    handover.submit(bundle)?;
    Ok(())
}

/// Reports a change that is saved, after the lines in `details` and the notes.
pub(super) fn report(
    bundle: &FleetBundle,
    change: CensusChange,
    details: &str,
    notes: Vec<String>,
    handover: &Handover,
    context: &Context,
) -> CommandOutput {
    let handed_over = handover.daemon.is_some();
    let mut details = details.to_owned();
    details.extend(notes.iter().map(|note| format!("note: {note}\n")));

    let census = bundle.census().expect("BUG: a census was just made");
    let report = CensusReport {
        census: census.version,
        nodes: census.members.len(),
        added: change.added,
        changed: change.changed,
        removed: change.removed,
        bundle: context.directory.bundle_path(),
        handed_over,
        notes,
    };
    let text = format!("{details}{}{}", render(&report, change), handover::describe(handed_over, context));
    CommandOutput::new(text, &report)
}

fn render(report: &CensusReport, change: CensusChange) -> String {
    let nodes = count(report.nodes as u64, "machine");
    let mut text = if change.is_empty() {
        format!("member list {} of {nodes} already matches: no machine was changed in it", report.census)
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
