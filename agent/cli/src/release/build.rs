//! `swell release build`: builds a release directory from a tree of files.

use std::fmt::Write;
use std::path::{Path, PathBuf};

use clap::Args;
use groundswell_explain::describe::KINDS;
use groundswell_operations::catalog::envelopes::seals_of;
use groundswell_operations::catalog::title_of;
use groundswell_operations::context::{AgentSource, Context, path_word};
use groundswell_operations::release::build::{Built, DELTA_SECONDS, Draft, Required};
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::trust::lane::Lane;
use groundswell_protocol::trust::manifest::{ComponentKind, Manifest, Requirement};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::build::PlatformTree;
use groundswell_release::contents::name_some;
use groundswell_release::definition::Need;
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::nearest::nearest;
use groundswell_release::platforms;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen, render_warnings};
use groundswell_units::formatting::{bytes, count, seconds};
use serde::Serialize;

use super::describe_min_agent;
use crate::options::{
    AudienceArgs, BadValue, SecretsKeyArgs, next, parse_agent, parse_days, parse_lane, parse_note,
    parse_version,
};

/// Builds a release from a directory: chunks, deltas from earlier versions, and an unsigned manifest
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell release build --component web --release-version 1.0.0 --tree ./build
  swell release build --component web --release-version 1.1.0 --tree ./build \\
      --from web-1.0.0.release
  swell release plan > plan.toml
  swell release build --component web --release-version 1.1.1 --tree ./build \\
      --from web-1.1.0.release --plan plan.toml --note 'fixes the login page'
  swell release build --component web --release-version 2.0.0 --tree ./build \\
      --requires 'schema >= 12'
  swell release build --component web --release-version 2.0.1 --tree ./build \\
      --lane critical --kind security-patch --plan plan.toml
  swell release build --component db --release-version 1.0.0 --tree ./build \\
      --class database --encrypt
  swell release build --component web --release-version 3.0.0 \\
      --tree amd64=./build/x86 --tree arm64=./build/arm")]
pub struct BuildArgs {
    /// The component to update
    #[arg(long, value_parser = ComponentName::new)]
    component: ComponentName,
    /// The release's version label
    #[arg(long, value_name = "VERSION", value_parser = parse_version)]
    release_version: String,
    /// The directory with the new version's files, except those that its .swellignore lists. To build for several
    /// platforms, repeat it as in amd64=DIR
    #[arg(long = "tree", required = true, value_name = "DIR", value_parser = parse_tree)]
    trees: Vec<PlatformTree>,
    /// How the component runs [default: component.toml in the tree, if it is there]
    #[arg(long, value_name = "FILE")]
    definition: Option<PathBuf>,
    /// Treat the tree's component.toml as an ordinary file
    #[arg(long, conflicts_with = "definition")]
    no_definition: bool,
    /// Allow a release that runs no program, although the previous one does. This stops the service
    #[arg(long)]
    end_service: bool,
    /// An earlier version to make a delta from: a release, a bundle, or a directory of its files
    #[arg(long, value_name = "DIR")]
    from: Vec<PathBuf>,
    /// The rollout plan [default: one that fits the fleet's size and the policy's limits]
    #[arg(long, value_name = "FILE")]
    plan: Option<PathBuf>,
    /// service, application, ai-model, config, kernel, system or security-patch [default: the definition's, else service]
    #[arg(long, value_parser = parse_kind)]
    kind: Option<ComponentKind>,
    /// The release's sequence number [default: one more than the highest known from --from and the agent]
    #[arg(long, value_name = "N")]
    sequence: Option<u64>,
    /// A short description of the release
    #[arg(long, value_name = "TEXT", default_value = "", value_parser = parse_note)]
    note: String,
    #[command(flatten)]
    audience: AudienceArgs,
    /// For all machines that the other options leave, although the previous release is for fewer
    #[arg(long)]
    everywhere: bool,
    /// Another component whose rollout must have completed first: 'schema >= 12' for a version, schema=7 for a sequence
    #[arg(long, value_name = "RELEASE", value_parser = parse_requirement)]
    requires: Vec<Required>,
    /// The release's priority: critical, high, normal or low. A critical release uses the emergency preset's timing,
    /// and needs the emergency role's signature [default: the plan's]
    #[arg(long, value_parser = parse_lane)]
    lane: Option<Lane>,
    /// How long until the release expires, after which it opens on no more machines [default: 30d, or more if its plan
    /// needs that]
    #[arg(long = "expires", value_name = "TIME", value_parser = parse_days::<3_650>)]
    expires_days: Option<u32>,
    /// The output directory [default: COMPONENT-VERSION.release]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Only for agents of at least this version: members with older agents install it once they are upgraded
    #[arg(long, value_name = "VERSION", value_parser = parse_agent)]
    needs_agent: Option<AgentVersion>,
    /// Timeout per delta. After it a quicker, larger delta is tried with the same timeout, then the delta is skipped
    #[arg(long, value_name = "SECONDS", default_value_t = DELTA_SECONDS)]
    delta_seconds: u32,
    /// With --needs-agent: exclude this member too
    #[arg(long, value_name = "MACHINE", requires = "needs_agent")]
    leave_out: Vec<String>,
    /// Build even if a name looks like a typo, settings look unintended, or a program seems unable to start
    #[arg(long)]
    force: bool,
    /// Do not stop the rollout if paths that used to succeed are now refused or not found
    #[arg(long)]
    allow_refusals: bool,
    /// Encrypt its files for the selected machines. Other members can still relay them
    #[arg(long)]
    encrypt: bool,
    #[command(flatten)]
    secrets_key: SecretsKeyArgs,
}

pub(super) fn run(args: BuildArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let draft = Draft {
        trees: args.trees,
        definition: args.definition,
        no_definition: args.no_definition,
        end_service: args.end_service,
        from: args.from,
        plan: args.plan,
        kind: args.kind,
        sequence: args.sequence,
        note: args.note,
        audience: args.audience.select(),
        everywhere: args.everywhere,
        requires: args.requires,
        lane: args.lane,
        expires_days: args.expires_days,
        out: args.out,
        needs_agent: args.needs_agent,
        leave_out: args.leave_out,
        delta_seconds: args.delta_seconds,
        force: args.force,
        allow_refusals: args.allow_refusals,
        encrypt: args.encrypt,
        secrets_key: args.secrets_key.key(),
        ..Draft::new(args.component, args.release_version, PathBuf::new())
    };
    let daemon = context.daemon_if_any(AgentSource::SocketVariable)?;
    let built = draft.build(daemon.as_ref(), context)?;
    Ok(output(&built, &draft, context, screen))
}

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

fn output(built: &Built, draft: &Draft, context: &Context, screen: Screen) -> CommandOutput {
    let report = BuildReport::of(built);
    let release = &built.output.release;
    let manifest = release.manifest();

    let title = screen.strong(&title_of(manifest));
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
    text += &render_warnings(&built.warnings, screen);
    if built.output.private > 0 {
        let paths = count(built.output.private as u64, "path");
        let _ = writeln!(text, "private {paths} that others may not read");
    }
    if report.left_out > 0 || draft.needs_agent.is_some() {
        text += &describe_min_agent(report.needs_agent, report.left_out);
    }

    let emergency = if lane == Lane::Critical { " --key FILE --key EMERGENCY_KEY_FILE" } else { "" };
    text += &next(&format!("release sign {}{emergency}", path_word(release.path())), context, screen);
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

/// Reads `DIR` or `PLATFORM=DIR`.
fn parse_tree(text: &str) -> Result<PlatformTree, BadValue> {
    // A folder may have `=` in its name.
    if let Some((platform, path)) = text.split_once('=')
        && !Path::new(text).exists()
    {
        return Ok(PlatformTree {
            platform: platforms::parse(platform).map_err(BadValue::of)?,
            path: path.into(),
        });
    }
    Ok(PlatformTree { platform: String::new(), path: text.into() })
}

fn parse_kind(text: &str) -> Result<ComponentKind, BadValue> {
    if let Some((_, kind)) = KINDS.into_iter().find(|(name, _)| *name == text) {
        return Ok(kind);
    }
    let names = KINDS.map(|(name, _)| name);
    Err(BadValue::among("kinds", &names, nearest(text, &names)))
}

fn parse_requirement(text: &str) -> Result<Required, BadValue> {
    const FORMS: &str = "write 'database >= 1.4' for a version, in quotes, or database=7 for a sequence";
    let is_comparison = text.contains(['>', '<', '≥']);
    if !is_comparison && let Some((component, sequence)) = text.split_once('=') {
        let component = ComponentName::new(component.trim()).map_err(BadValue::of)?;
        let Ok(min_sequence) = sequence.trim().parse() else {
            return Err(BadValue(format!("{sequence:?} is not a sequence number: {FORMS}")));
        };
        return Ok(Required::Sequence(Requirement { component, min_sequence }));
    }
    match text.parse::<Need>() {
        Ok(need) if need.min_version.is_some() => Ok(Required::Version(need)),
        _ => Err(BadValue(FORMS.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_requirement_names_a_version_or_a_sequence() {
        let component = ComponentName::new("schema").unwrap();
        for text in ["schema >= 12", "schema>=12", " schema ≥ 12 "] {
            assert_eq!(parse_requirement(text), Ok(Required::Version(Need::at_least(&component, "12"))));
        }
        assert_eq!(
            parse_requirement("schema = 7"),
            Ok(Required::Sequence(Requirement { component, min_sequence: 7 }))
        );
        for text in ["schema", "schema=1.4", "schema < 12", "schema <= 12", ">= 12"] {
            assert!(parse_requirement(text).expect_err(text).0.contains("in quotes"), "{text}");
        }
    }
}
