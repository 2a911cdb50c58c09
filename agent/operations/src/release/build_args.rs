//! The options of `swell release build`.

use std::path::{Path, PathBuf};

use clap::Args;
use groundswell_explain::describe::KINDS;
use groundswell_protocol::trust::lane::Lane;
use groundswell_protocol::trust::manifest::{ComponentKind, Requirement};
use groundswell_protocol::trust::names::{ComponentName, is_label};
use groundswell_protocol::version::AgentVersion;
use groundswell_release::build::{PlatformTree, ScratchTree};
use groundswell_release::definition::Need;
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::nearest::nearest;
use groundswell_release::platforms;

use crate::catalog::predecessors::END_SERVICE_OPTION;
use crate::options::{AudienceArgs, parse_agent, parse_days, parse_note};
use crate::replicas::homes::Home;
use crate::secrets_key::SecretsKey;

const DELTA_SECONDS: u32 = 120;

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
    #[arg(long, value_parser = parse_component)]
    pub component: ComponentName,
    /// The release's version label
    #[arg(long, value_name = "VERSION", value_parser = parse_version)]
    pub release_version: String,
    /// The directory with the new version's files, except those that its .swellignore lists. To build for several
    /// platforms, repeat it as in amd64=DIR
    #[arg(long = "tree", required = true, value_name = "DIR", value_parser = parse_tree)]
    pub trees: Vec<PlatformTree>,
    /// How the component runs [default: component.toml in the tree, if it is there]
    #[arg(long, value_name = "FILE")]
    pub definition: Option<PathBuf>,
    /// Treat the tree's component.toml as an ordinary file
    #[arg(long, conflicts_with = "definition")]
    pub no_definition: bool,
    /// Allow a release that runs no program, although the previous one does. This stops the service
    #[arg(long)]
    pub end_service: bool,
    /// An earlier version to make a delta from: a release, a bundle, or a directory of its files
    #[arg(long, value_name = "DIR")]
    pub from: Vec<PathBuf>,
    /// The rollout plan [default: one that fits the fleet's size and the policy's limits]
    #[arg(long, value_name = "FILE")]
    pub plan: Option<PathBuf>,
    /// service, application, ai-model, config, kernel, system or security-patch [default: the definition's, else service]
    #[arg(long, value_parser = parse_kind)]
    pub kind: Option<ComponentKind>,
    /// The release's sequence number [default: one more than the highest known from --from and the agent]
    #[arg(long, value_name = "N")]
    pub sequence: Option<u64>,
    /// A short description of the release
    #[arg(long, value_name = "TEXT", default_value = "", value_parser = parse_note)]
    pub note: String,
    #[command(flatten)]
    pub audience: AudienceArgs,
    /// For all machines that the other options leave, although the previous release is for fewer
    #[arg(long)]
    pub everywhere: bool,
    /// Another component whose rollout must have completed first: 'schema >= 12' for a version, schema=7 for a sequence
    #[arg(long, value_name = "RELEASE", value_parser = parse_requirement)]
    pub requires: Vec<Required>,
    /// The release's priority: critical, high, normal or low. A critical release uses the emergency preset's timing,
    /// and needs the emergency role's signature [default: the plan's]
    #[arg(long, value_parser = parse_lane)]
    pub lane: Option<Lane>,
    /// How long until the release expires, after which it opens on no more machines [default: 30d, or more if its plan
    /// needs that]
    #[arg(long = "expires", value_name = "TIME", value_parser = parse_days::<3_650>)]
    pub expires_days: Option<u32>,
    /// The output directory [default: COMPONENT-VERSION.release]
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,
    /// Only for agents of at least this version: members with older agents install it once they are upgraded
    #[arg(long, value_name = "VERSION", value_parser = parse_agent)]
    pub needs_agent: Option<AgentVersion>,
    /// Timeout per delta. After it a quicker, larger delta is tried with the same timeout, then the delta is skipped
    #[arg(long, value_name = "SECONDS", default_value_t = DELTA_SECONDS)]
    pub delta_seconds: u32,
    /// A shorter timeout for the first attempt alone.
    #[arg(skip)]
    pub smallest_delta_seconds: Option<u32>,
    /// With --needs-agent: exclude this member too
    #[arg(long, value_name = "MACHINE", requires = "needs_agent")]
    pub leave_out: Vec<String>,
    /// Build even if a name looks like a typo, settings look unintended, or a program seems unable to start
    #[arg(long)]
    pub force: bool,
    /// Do not stop the rollout if paths that used to succeed are now refused or not found
    #[arg(long)]
    pub allow_refusals: bool,
    /// Encrypt its files for the selected machines. Other members can still relay them
    #[arg(long)]
    pub encrypt: bool,
    #[command(flatten)]
    pub secrets_key: SecretsKey,
    #[arg(skip)]
    pub from_by_platform: Vec<PlatformTree>,
    #[arg(skip)]
    pub scratch_trees: Vec<ScratchTree>,
    #[arg(skip)]
    pub same_files: Option<Box<ReleaseDirectory>>,
    #[arg(skip)]
    pub purpose: Purpose,
    #[arg(skip)]
    pub home: Home,
}

/// What a release is built for. That decides its default plan, and which advice makes sense.
#[derive(Clone, Copy, Debug, Default)]
pub enum Purpose {
    #[default]
    Release,
    /// Settings that change nothing for any service that runs.
    UnreadSettings,
    /// Other values for an application that runs. They can break it as code can.
    Variables,
    Deploy {
        /// No machine runs a version that could be protected.
        is_first: bool,
    },
}

impl Purpose {
    pub(super) fn is_deploy(self) -> bool {
        matches!(self, Self::Deploy { .. })
    }

    /// Says how this command's user ends a service on purpose.
    pub(super) fn how_to_end_service(self) -> &'static str {
        match self {
            Self::Release | Self::UnreadSettings | Self::Variables => END_SERVICE_OPTION,
            Self::Deploy { .. } => "use `swell component remove`",
        }
    }
}

impl BuildArgs {
    /// Returns the defaults of all other options, for commands that build on their way.
    pub fn new(component: ComponentName, release_version: String, tree: PathBuf) -> Self {
        Self {
            component,
            release_version,
            trees: vec![PlatformTree { platform: String::new(), path: tree }],
            from_by_platform: Vec::new(),
            scratch_trees: Vec::new(),
            same_files: None,
            definition: None,
            no_definition: false,
            end_service: false,
            from: Vec::new(),
            plan: None,
            kind: None,
            sequence: None,
            note: String::new(),
            audience: AudienceArgs::default(),
            everywhere: false,
            requires: Vec::new(),
            lane: None,
            expires_days: None,
            out: None,
            needs_agent: None,
            delta_seconds: DELTA_SECONDS,
            smallest_delta_seconds: None,
            leave_out: Vec::new(),
            force: false,
            allow_refusals: false,
            encrypt: false,
            secrets_key: SecretsKey::default(),
            purpose: Purpose::Release,
            home: Home::AsBefore,
        }
    }

    /// Returns the first tree, which has the definition.
    pub fn tree(&self) -> &Path {
        &self.trees[0].path
    }
}

/// Reads `DIR` or `PLATFORM=DIR`.
fn parse_tree(text: &str) -> Result<PlatformTree, String> {
    // A folder may have `=` in its name.
    if let Some((platform, path)) = text.split_once('=')
        && !Path::new(text).exists()
    {
        return Ok(PlatformTree { platform: platforms::parse(platform)?, path: path.into() });
    }
    Ok(PlatformTree { platform: String::new(), path: text.into() })
}

pub fn parse_component(text: &str) -> Result<ComponentName, String> {
    ComponentName::new(text).map_err(|error| error.to_string())
}

pub fn parse_version(text: &str) -> Result<String, String> {
    if is_label(text) {
        Ok(text.to_owned())
    } else {
        Err("a version is 1 to 64 bytes without spaces and control characters".to_owned())
    }
}

fn parse_kind(text: &str) -> Result<ComponentKind, String> {
    if let Some((_, kind)) = KINDS.into_iter().find(|(name, _)| *name == text) {
        return Ok(kind);
    }
    let names = KINDS.map(|(name, _)| name);
    Err(format!("the kinds are {}{}", names.join(", "), suggestion(nearest(text, &names))))
}

pub fn parse_lane(text: &str) -> Result<Lane, String> {
    if let Some(lane) = Lane::ALL.into_iter().find(|lane| lane.as_str().eq_ignore_ascii_case(text.trim())) {
        return Ok(lane);
    }
    let names = Lane::ALL.map(Lane::as_str);
    let near = if text.eq_ignore_ascii_case("emergency") { Some("critical") } else { nearest(text, &names) };
    Err(format!("the lanes are {}{}", names.join(", "), suggestion(near)))
}

fn suggestion(near: Option<&str>) -> String {
    near.map(|near| format!("; did you mean `{near}`?")).unwrap_or_default()
}

/// What `--requires` names.
#[derive(Clone, Debug, PartialEq)]
pub enum Required {
    Sequence(Requirement),
    Version(Need),
}

impl Required {
    pub fn component(&self) -> &ComponentName {
        match self {
            Self::Sequence(required) => &required.component,
            Self::Version(need) => &need.component,
        }
    }
}

fn parse_requirement(text: &str) -> Result<Required, String> {
    const FORMS: &str = "write 'database >= 1.4' for a version, in quotes, or database=7 for a sequence";
    let is_comparison = text.contains(['>', '<', '≥']);
    if !is_comparison && let Some((component, sequence)) = text.split_once('=') {
        let component = parse_component(component.trim())?;
        let Ok(min_sequence) = sequence.trim().parse() else {
            return Err(format!("{sequence:?} is not a sequence number: {FORMS}"));
        };
        return Ok(Required::Sequence(Requirement { component, min_sequence }));
    }
    match text.parse::<Need>() {
        Ok(need) if need.min_version.is_some() => Ok(Required::Version(need)),
        _ => Err(FORMS.to_owned()),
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
            assert!(parse_requirement(text).expect_err(text).contains("in quotes"), "{text}");
        }
    }
}
