//! The one way to build a release: a [`Draft`] goes in, and an unsigned release directory comes out.
//!
//! [`Draft::build`] decides all that goes into the manifest, with a file for each step. The crate `release` then writes
//! the chunks and deltas.

mod clients;
mod inputs;
pub(super) mod participants;
mod precautions;
mod progress;
mod rollout_plan;
mod sealed;
mod state;
mod watch;
pub(crate) mod withheld;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::lane::Lane;
use groundswell_protocol::trust::manifest::{ComponentKind, Requirement, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::placement::Placement;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::build::{
    BuildRequest, BuiltRelease, PlatformTree, ScratchTree, build, reject_release_as_tree,
};
use groundswell_release::definition::{Definition, Need};
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::problem::Problem;
use groundswell_release::tree_files::SourceFolder;
use groundswell_release::{losses, plan_file};

use self::inputs::Inputs;
use self::participants::Participants;
pub(crate) use self::progress::report_progress;
use self::rollout_plan::ChosenPlan;
use crate::catalog::predecessors::END_SERVICE_OPTION;
use crate::catalog::surroundings::Surroundings;
use crate::catalog::variables;
use crate::context::Context;
use crate::daemon::Daemon;
use crate::replicas;
use crate::replicas::homes::Home;
use crate::replicas::members::{FleetAccess, Wanted};
use crate::secrets_key::SecretsKey;

pub const DELTA_SECONDS: u32 = 120;
const UNBUILT: &str = "the release was not built";

/// The running services that read a release of settings.
type Readers = [(ComponentName, Definition)];

/// What a release is to be made of. Every command that builds one fills this in.
#[derive(Clone, Debug)]
pub struct Draft {
    pub component: ComponentName,
    pub version: String,
    /// The new files, in one folder for each platform.
    pub trees: Vec<PlatformTree>,
    /// By default it is the `component.toml` of the first tree.
    pub definition: Option<PathBuf>,
    /// The tree's `component.toml` is an ordinary file.
    pub no_definition: bool,
    /// It may run no program, although the release before does.
    pub end_service: bool,
    /// Earlier versions to make deltas from: releases, bundles, or folders of files.
    pub from: Vec<PathBuf>,
    /// Folders of earlier files, each for the tree of its platform.
    pub from_by_platform: Vec<PlatformTree>,
    pub scratch_trees: Vec<ScratchTree>,
    /// A release with the same files, whose chunks and deltas serve again.
    pub same_files: Option<Box<ReleaseDirectory>>,
    pub plan: Option<PathBuf>,
    pub kind: Option<ComponentKind>,
    pub sequence: Option<u64>,
    pub note: String,
    pub audience: Select,
    /// It may be for more machines than the release before.
    pub everywhere: bool,
    pub requires: Vec<Required>,
    pub lane: Option<Lane>,
    pub expires_days: Option<u32>,
    /// By default it is `COMPONENT-VERSION.release`.
    pub out: Option<PathBuf>,
    pub needs_agent: Option<AgentVersion>,
    /// The names or ids of members that do not take part.
    pub leave_out: Vec<String>,
    /// The timeout of each attempt at a delta.
    pub delta_seconds: u32,
    /// A shorter timeout for the first attempt alone.
    pub smallest_delta_seconds: Option<u32>,
    pub force: bool,
    pub allow_refusals: bool,
    /// Going back from it is not safe once it is done, so its watch only raises an alarm.
    pub is_final: bool,
    pub encrypt: bool,
    pub secrets_key: SecretsKey,
    pub purpose: Purpose,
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
    fn is_deploy(self) -> bool {
        matches!(self, Self::Deploy { .. })
    }

    fn is_first(self) -> bool {
        matches!(self, Self::Deploy { is_first: true })
    }

    /// Says how this command's user ends a service on purpose.
    fn how_to_end_service(self) -> &'static str {
        match self {
            Self::Release | Self::UnreadSettings | Self::Variables => END_SERVICE_OPTION,
            Self::Deploy { .. } => "use `swell component remove`",
        }
    }
}

/// A release of another component that must be done first.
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

/// An unsigned release, and what its builder should know about it.
pub struct Built {
    pub output: BuiltRelease,
    pub warnings: Vec<String>,
    /// These paths stayed out of the tree.
    pub ignored: Vec<String>,
}

impl Draft {
    /// Returns a draft with the defaults for everything else.
    pub fn new(component: ComponentName, version: String, tree: PathBuf) -> Self {
        Self {
            component,
            version,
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
            audience: Select::default(),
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
            is_final: false,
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

    /// Returns what a search must see of the first tree.
    fn to_search(&self) -> SourceFolder<'_> {
        let scratch = self.scratch_trees.iter().find(|scratch| scratch.path == self.tree());
        scratch.map_or_else(|| self.tree().into(), ScratchTree::to_search)
    }

    /// Builds an unsigned release. With an agent, it is numbered and checked by what the fleet has.
    pub fn build(&self, daemon: Option<&Daemon>, context: &Context) -> Result<Built, Problem> {
        let mut warnings = Vec::new();
        let inputs = Inputs::read(self, daemon, context, &mut warnings)?;
        let surroundings = inputs.surroundings();
        let mut requires = resolve_requirements(&inputs, &surroundings)?;
        if let Some(node) = &inputs.node
            && let Some(definition) = inputs.definition()
        {
            requires.extend(variables::requirement(&self.component, definition, &inputs.select, node));
        }
        let known_sequence = inputs.highest_sequence()?;

        check_trees(&self.trees)?;
        warnings.extend(state::check(&inputs)?);

        // Decide who takes part, and at what pace.
        let Participants { needs_agent, left_out } = participants::choose(&inputs, &requires)?;
        let placement = place_replicas(&inputs, &left_out, &mut warnings)?;
        let readers = if inputs.is_settings() {
            surroundings.readers_of(&self.component, &inputs.select)
        } else {
            Vec::new()
        };
        let ChosenPlan { mut plan, expires } =
            rollout_plan::choose(&inputs, &readers, &left_out, placement.as_ref(), &mut warnings)?;
        watch::limit(&mut plan, &inputs, &surroundings, &readers);
        let with_clients = clients::find(&inputs, &plan, &surroundings, &readers, placement.as_ref());
        warnings.extend(plan_file::rules::warnings(&plan));
        if !inputs.is_settings() {
            warnings.extend(plan_file::rules::unmeasurable(&plan, self.tree(), inputs.definition()));
        }

        // Check the files, and seal what is secret.
        let precautions = precautions::take(&inputs, &plan, surroundings.holders(), &mut warnings)?;
        let prepared = sealed::prepare(&inputs, &precautions.withheld, &mut warnings)?;

        let first_delta_seconds = self.smallest_delta_seconds.unwrap_or(self.delta_seconds);
        let request = BuildRequest {
            fleet: &inputs.fleet,
            component: self.component.clone(),
            kind: inputs.kind(),
            definition: inputs.source.as_ref(),
            version: self.version.clone(),
            tree: &prepared.trees[0].path,
            platform: &prepared.trees[0].platform,
            other_trees: &prepared.trees[1..],
            withheld: &precautions.withheld,
            from_by_platform: &self.from_by_platform,
            scratch_trees: &self.scratch_trees,
            same_files: self.same_files.as_deref(),
            from: &self.from,
            tracked: &surroundings.tracked_manifests(&self.component)?,
            sequence: self.sequence,
            known_sequence,
            requires,
            select: inputs.select.clone(),
            plan,
            placement,
            needs_agent,
            left_out: &left_out,
            with_clients: &with_clients,
            expires,
            note: self.note.clone(),
            delta_times: [first_delta_seconds, self.delta_seconds]
                .map(|seconds| Duration::from_secs(seconds.into())),
            out: &inputs.out,
        };
        let meter = context.observer.meter();
        let output = build(&request, &|at| report_progress(&*meter, at))?;
        drop(meter);

        losses::note(&output.release, &precautions.losses)?;
        warnings.extend(warnings_after_build(&output, self.purpose, &surroundings));
        if let Some(before) = surroundings.release_before(output.release.manifest())
            && let Err(problem) = output.release.write_manifest_before(&before.signed)
        {
            warnings.push(format!("signers may not see what changed: {problem}"));
        }
        Ok(Built { output, warnings, ignored: precautions.ignored })
    }
}

/// Refuses trees that do not go together, and a release in the place of a tree, before any is encrypted.
fn check_trees(trees: &[PlatformTree]) -> Result<(), Problem> {
    let platforms: BTreeSet<_> = trees.iter().map(|tree| tree.platform.as_str()).collect();
    if trees.len() > 1 && (platforms.len() < trees.len() || platforms.contains("")) {
        let why = "several trees must each be for another platform";
        let todo = "write --tree amd64=DIR --tree arm64=DIR";
        return Err(Problem::usage("cannot build the release", why, todo));
    }
    for tree in trees {
        reject_release_as_tree(&tree.path)?;
    }
    Ok(())
}

/// Turns each `--requires` into a sequence number.
fn resolve_requirements(
    inputs: &Inputs<'_>,
    surroundings: &Surroundings<'_>,
) -> Result<Vec<Requirement>, Problem> {
    let resolve = |required: &Required| match required {
        Required::Sequence(requirement) => Ok(requirement.clone()),
        Required::Version(need) => surroundings.requirement_for(need, &inputs.select),
    };
    inputs.draft.requires.iter().map(resolve).collect()
}

fn place_replicas(
    inputs: &Inputs<'_>,
    left_out: &[NodeId],
    warnings: &mut Vec<String>,
) -> Result<Option<Placement>, Problem> {
    let wanted = Wanted {
        component: &inputs.draft.component,
        audience: &inputs.select,
        definition: inputs.definition(),
        census: inputs.fleet.census().map(Arc::as_ref),
        left_out,
        home: inputs.draft.home,
    };
    let access = FleetAccess { daemon: inputs.daemon, status: inputs.node.as_ref() };
    replicas::members::choose(&wanted, access, warnings, inputs.context)
}

fn warnings_after_build(
    output: &BuiltRelease,
    purpose: Purpose,
    surroundings: &Surroundings<'_>,
) -> Vec<String> {
    let mut warnings = Vec::new();
    let manifest = output.release.manifest().as_ref();
    // The overview of a deployment says what is sent, and none of its options could make that less.
    if !purpose.is_deploy() {
        for delta in &output.deltas {
            if let Some(why) = &delta.why_quick {
                let from = delta.from.display();
                warnings.push(format!(
                    "the smallest delta from {from} was not made, so a quicker one was tried: {why}"
                ));
            }
        }
        warnings.extend(surroundings.missing_delta(manifest));
    }

    let mut findings = surroundings.check(std::iter::once(manifest));
    if purpose.is_deploy() {
        // All parts of a deployment go out together.
        findings.retain(|finding| !finding.needs_unpublished);
    }
    warnings.extend(findings.iter().map(ToString::to_string));
    warnings
}
