//! What a build shows: its progress, and afterwards its result in words and as JSON.

use std::fmt::Write;
use std::path::PathBuf;

use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::trust::lane::Lane;
use groundswell_protocol::trust::manifest::{Manifest, Requirement};
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::build::{BuildProgress, BuildStep};
use groundswell_release::contents::name_some;
use groundswell_release::directory::ReleaseDirectory;
use groundswell_terminal::progress::ProgressDisplay;
use groundswell_terminal::screen::{CommandOutput, render_warnings};
use groundswell_units::formatting::{bytes, count, seconds};
use serde::Serialize;

use super::Built;
use super::participants::describe_min_agent;
use crate::catalog::envelopes::seals_of;
use crate::catalog::title_of;
use crate::context::{Context, path_word};
use crate::release::build_args::BuildArgs;

#[derive(Serialize)]
struct BuildReport {
    directory: PathBuf,
    rollout: RolloutId,
    sequence: u64,
    full_bytes: u64,
    chunks: usize,
    deltas: Vec<DeltaReport>,
    needs_agent: AgentVersion,
    left_out: usize,
    lane: Lane,
    expires: u64,
    /// What stayed out of the tree.
    ignored: Vec<String>,
    warnings: Vec<String>,
}

#[derive(Serialize)]
struct DeltaReport {
    from: PathBuf,
    bytes: Option<u64>,
    why_none: Option<String>,
}

impl BuildReport {
    fn of(built: &Built) -> Self {
        let output = &built.output;
        let manifest = output.release.manifest();
        let deltas = output.deltas.iter().map(|delta| DeltaReport {
            from: delta.from.clone(),
            bytes: delta.bytes,
            why_none: delta.why_none.clone(),
        });
        Self {
            directory: output.release.path().to_owned(),
            rollout: output.rollout(),
            sequence: manifest.order.sequence,
            full_bytes: manifest.bytes,
            chunks: output.chunks,
            deltas: deltas.collect(),
            needs_agent: manifest.needs_agent,
            left_out: manifest.left_out.indexes().count(),
            lane: manifest.plan.lane,
            expires: manifest.expires,
            ignored: built.ignored.clone(),
            warnings: built.warnings.clone(),
        }
    }

    fn describe_files(&self, manifest: &Manifest) -> String {
        let mut text =
            format!("full    {} in {}\n", bytes(self.full_bytes), count(self.chunks as u64, "chunk"));
        if let Some(builds) = &manifest.builds {
            let _ = writeln!(text, "for     {}", builds.platforms().cloned().collect::<Vec<_>>().join(", "));
        }
        if !self.ignored.is_empty() {
            let _ = writeln!(text, "without {}", name_some(&self.ignored));
        }
        for delta in &self.deltas {
            let size = match (delta.bytes, &delta.why_none) {
                (Some(size), _) => {
                    let percent = size.saturating_mul(100) / self.full_bytes.max(1);
                    format!("{} ({percent} % of full)", bytes(size))
                }
                (None, Some(why)) => format!("none: {why}"),
                (None, None) => "none".to_owned(),
            };
            let _ = writeln!(text, "delta   from {}: {size}", delta.from.display());
        }
        text
    }
}

pub(super) fn build_output(built: &Built, args: &BuildArgs, context: &Context) -> CommandOutput {
    let report = BuildReport::of(built);
    let release = &built.output.release;
    let manifest = release.manifest();

    let title = context.screen.strong(&title_of(manifest));
    let mut text = format!("built   {title} sequence {} in {}\n", report.sequence, release.path().display());
    text += &report.describe_files(manifest);
    for Requirement { component, min_sequence } in &manifest.requires {
        let _ = writeln!(text, "after   {component} with sequence {min_sequence} or later");
    }
    let Plan { lane, trial_s, bake_s, .. } = manifest.plan;
    if !lane.is_normal() {
        let _ =
            writeln!(text, "lane    {}: trial {}, bake {}", lane.as_str(), seconds(trial_s), seconds(bake_s));
    }
    text += &describe_seals(release);
    text += &render_warnings(&built.warnings, context.screen);
    if built.output.private > 0 {
        let paths = count(built.output.private as u64, "path");
        let _ = writeln!(text, "private {paths} that others may not read");
    }
    if report.left_out > 0 || args.needs_agent.is_some() {
        text += &describe_min_agent(report.needs_agent, report.left_out);
    }

    let emergency = if lane == Lane::Critical { " --key FILE --key EMERGENCY_KEY_FILE" } else { "" };
    text += &context.next(&format!("release sign {}{emergency}", path_word(release.path())));
    CommandOutput::new(text, &report)
}

fn describe_seals(release: &ReleaseDirectory) -> String {
    let seals = seals_of(release);
    let Some(most) = seals.iter().map(|seal| seal.recipients.len()).max() else { return String::new() };
    let machines = count(most as u64, "machine");
    if seals.iter().any(|seal| seal.covers_all_files) {
        format!("sealed  all files, for {machines}\n")
    } else {
        format!("sealed  {}, for up to {machines}\n", count(seals.len() as u64, "secret"))
    }
}

pub fn report_progress(progress: &ProgressDisplay, at: BuildProgress) {
    if let BuildStep::Diff { left: Some(left), .. } = at.step {
        progress.set_deadline(left);
    }
    progress.set_bytes(&label(at), at.done, at.total);
}

fn label(at: BuildProgress) -> String {
    match at.step {
        BuildStep::Scan => "reading the new files".to_owned(),
        BuildStep::ScanFrom => format!("reading earlier version {}", at.number),
        BuildStep::Encrypt => "encrypting".to_owned(),
        BuildStep::Chunk => "writing chunks".to_owned(),
        BuildStep::Diff { left: None, .. } => format!("adding the weights to delta {}", at.number),
        BuildStep::Diff { quick: false, .. } => format!("making delta {}", at.number),
        BuildStep::Diff { quick: true, .. } => format!("making a quicker delta {} instead", at.number),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fallback_has_its_own_label() {
        let steps =
            [false, true].map(|quick| BuildStep::Diff { quick, left: Some(std::time::Duration::ZERO) });
        let [best, quick] = steps.map(|step| label(BuildProgress { step, number: 1, done: 0, total: None }));
        assert_ne!(best, quick);
    }
}
