//! Builds a release directory from a directory of files, atomically.
//!
//! The new tree is scanned once, split into chunks, and diffed against each given earlier version. The result is
//! unsigned; [`super::sign`] adds signatures.
//!
//! A release has one [`Build`] for each platform, or a single one for all. Start reading at [`build`].

mod devices;
mod earlier;
mod scratch_tree;
mod source;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use groundswell_delta::Tree;
use groundswell_protocol::bounds::{MANIFEST_LIST_MAX, MANIFEST_MAX, WHOLE_FILES_MAX};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::fact::body_id;
use groundswell_protocol::facts::{Fact, RolloutId, SignedFact, Statement};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::time::UnixSeconds;
use groundswell_protocol::trust::audience::Labelled;
use groundswell_protocol::trust::builds::{Build, Builds};
use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::left_out::LeftOut;
use groundswell_protocol::trust::manifest::{ComponentKind, Manifest, ReleaseOrder, Requirement, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::placement::Placement;
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::version::AgentVersion;
use groundswell_protocol::wire::codec;

use self::earlier::{copy_deltas, open_earlier, open_releases, write_deltas};
pub use self::scratch_tree::ScratchTree;
pub use self::source::reject_release_as_tree;
use self::source::whole_files;
pub(crate) use self::source::{
    check_privileges, files_changed_problem, open_directory, scan_with_progress, write_chunks,
};
use crate::audiences::{self, members_of};
use crate::bundle::FleetBundle;
use crate::definition::{Definition, DefinitionSource, check_gate_programs, text_for_new_release};
use crate::directory::{ReleaseDirectory, ReleasePaths};
use crate::disk::NewDirectory;
use crate::plan_file::Fleet;
use crate::plan_file::rules;
use crate::problem::Problem;
use crate::restores::next_sequence;
use crate::tree_files::Directory;
use crate::{contents, lent, limits, min_agent, size, users};

const CANNOT_BUILD: &str = "cannot build the release";

/// Everything that goes into a release.
#[derive(Clone, Debug)]
pub struct BuildRequest<'a> {
    pub fleet: &'a FleetBundle,
    pub component: ComponentName,
    pub kind: ComponentKind,
    /// Human-readable version.
    pub version: String,
    /// The new files.
    pub tree: &'a Path,
    /// The platform of `tree`; empty if that is for all.
    pub platform: &'a str,
    /// The files for further platforms.
    pub other_trees: &'a [PlatformTree],
    /// These files stay out of all trees, earlier ones too.
    pub withheld: &'a [String],
    /// Also becomes the tree's `component.toml`, so that another definition is another tree.
    pub definition: Option<&'a DefinitionSource>,
    /// Earlier versions, each a release directory or a plain tree.
    pub from: &'a [PathBuf],
    /// Earlier trees, each for one platform alone.
    pub from_by_platform: &'a [PlatformTree],
    /// Those of the new and earlier trees that are the caller's own copies. A release of such files is as short-lived
    /// as they are: it reads its chunks from them, and is not synced to disk.
    pub scratch_trees: &'a [ScratchTree],
    /// A release that was just built of the same files. This one offers its deltas too.
    pub same_files: Option<&'a ReleaseDirectory>,
    /// The component's releases that the fleet still tracks. Its machines have their deltas.
    pub tracked: &'a [Arc<Manifest>],
    /// Position in the component's release order. Defaults to the highest known sequence plus one.
    pub sequence: Option<u64>,
    /// The component's highest sequence known from another source, such as an agent.
    pub known_sequence: Option<u64>,
    /// Releases that must be confirmed first.
    pub requires: Vec<Requirement>,
    /// Selects the target nodes.
    pub select: Select,
    pub plan: Plan,
    /// Where the replicas run. It is set exactly if the definition has replicas.
    pub placement: Option<Placement>,
    /// The release needs at least this agent version.
    pub needs_agent: AgentVersion,
    /// Members excluded because their agents are too old.
    pub left_out: &'a [NodeId],
    /// See [`Manifest::with_clients`]. It is only for a plan that weighs evidence.
    pub with_clients: &'a [NodeId],
    /// After this time the rollout can no longer be opened.
    pub expires: UnixSeconds,
    /// Free text.
    pub note: String,
    /// Timeouts of each delta. The first falls back to a quick delta, the second to no delta.
    pub delta_times: [Duration; 2],
    /// The release directory to create.
    pub out: &'a Path,
}

impl BuildRequest<'_> {
    fn scratch_tree(&self, path: &Path) -> Option<&ScratchTree> {
        self.scratch_trees.iter().find(|tree| tree.path == path)
    }

    fn min_agent(&self) -> AgentVersion {
        let of_definition = self.parsed_definition().map(min_agent::for_definition);
        let floors = [self.needs_agent, self.fleet.needs_agent(), min_agent::for_plan(&self.plan)];
        min_agent::for_release(floors.into_iter().chain(of_definition))
    }

    /// Returns the definition for the manifest, with the defaults that only new releases get.
    fn released_text(&self) -> Option<String> {
        let text = text_for_new_release(&self.definition?.text);
        Some(users::with_default_user(&text, &self.component, &self.plan))
    }

    fn parsed_definition(&self) -> Option<&Definition> {
        self.definition.map(|source| &source.definition)
    }
}

/// A folder with the files for one platform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlatformTree {
    /// The platform's name; empty if the files are for all platforms.
    pub platform: String,
    pub path: PathBuf,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BuildStep {
    /// Reading the new files.
    Scan,
    /// Reading an earlier version's files.
    ScanFrom,
    Encrypt,
    /// Writing the new version's chunks.
    Chunk,
    /// Making the delta from an earlier version.
    Diff {
        /// Whether this is the quick fallback attempt.
        quick: bool,
        /// Time until the attempt is abandoned; `None` once it will not be.
        left: Option<Duration>,
    },
}

/// Progress within the current step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BuildProgress {
    pub step: BuildStep,
    /// 1-based index of the earlier version; 0 if the step does not concern one.
    pub number: usize,
    /// Bytes done.
    pub done: u64,
    /// Total bytes, if known.
    pub total: Option<u64>,
}

/// What came of the delta from one earlier version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BuiltDelta {
    /// The earlier version's path, as given.
    pub from: PathBuf,
    /// The delta's size; `None` if none is offered.
    pub bytes: Option<u64>,
    /// Why no delta is offered.
    pub why_none: Option<String>,
    /// Why the build fell back to a quick delta.
    pub why_quick: Option<String>,
}

/// A new release, with figures for its builder.
#[derive(Clone, Debug)]
pub struct BuiltRelease {
    pub release: ReleaseDirectory,
    /// The deltas of each build in turn, in the order of [`BuildRequest::from`].
    pub deltas: Vec<BuiltDelta>,
    /// Number of distinct chunks.
    pub chunks: usize,
    /// Number of files and directories that are not world-readable.
    pub private: usize,
}

type ProgressFn<'a> = &'a dyn Fn(BuildProgress);

/// Builds a release directory. Leaves nothing behind on failure.
///
/// Fails if an input is missing, damaged or from another fleet or component, or on an I/O error.
pub fn build(request: &BuildRequest<'_>, report: ProgressFn<'_>) -> Result<BuiltRelease, Problem> {
    let (Some(census), Some(census_fact)) = (request.fleet.census(), request.fleet.census_fact()) else {
        return Err(Problem::refused(
            "cannot build a release",
            "no node is enrolled in the fleet yet, and a release says who takes part",
            "enrol nodes with `swell fleet enrol`",
        ));
    };
    let left_out: LeftOut = request.left_out.iter().filter_map(|node| census.index_of(node)).collect();
    check_request(request, census, &left_out)?;

    let pending = NewDirectory::begin(request.out)?;
    let paths = ReleasePaths(pending.path());
    fs::create_dir(paths.blobs()).map_err(|error| Problem::writing(&paths.blobs(), &error))?;
    let earlier = open_releases(request)?;
    let order = choose_order(request, &earlier)?;

    let mut totals = Totals::default();
    let first_tree = PlatformTree { platform: request.platform.to_owned(), path: request.tree.to_owned() };
    let first = write_build(request, &first_tree, &earlier, &paths, &mut totals, report)?;
    let mut others = Vec::new();
    for tree in request.other_trees {
        others.push(write_build(request, tree, &earlier, &paths, &mut totals, report)?);
    }
    let builds =
        if first.platform.is_empty() { None } else { Some(Builds { first: first.platform, others }) };

    let definition = request.parsed_definition();
    let manifest = Manifest {
        component: request.component.clone(),
        kind: request.kind,
        version: request.version.clone(),
        order,
        policy: request.fleet.newest_policy().version,
        census: census_fact.id,
        tree: first.tree,
        index_bytes: first.index_bytes,
        bytes: first.bytes,
        deltas: first.deltas,
        requires: request.requires.clone(),
        select: request.select.clone(),
        plan: request.plan.clone(),
        expires: request.expires,
        note: request.note.clone(),
        needs_agent: request.min_agent(),
        left_out,
        definition: request.released_text(),
        rolls_back: false,
        migrates: definition.is_some_and(Definition::migrates),
        changes: definition.map(Definition::changes).unwrap_or_default(),
        removes: definition.is_some_and(Definition::is_removal),
        uses: definition.map(used_components).unwrap_or_default(),
        bundle: None,
        labelled: Labelled::of(&request.select, census),
        builds,
        placement: request.placement.clone().map(Into::into),
        devices: Default::default(),
        large_fleet: false,
        earlier_deltas: Vec::new(),
        whole_files: totals.whole_files.iter().copied().take(WHOLE_FILES_MAX).collect(),
        confines_to: Vec::new(),
        with_clients: request.with_clients.iter().filter_map(|node| census.index_of(node)).collect(),
    };
    let before = earlier.iter().flatten().map(ReleaseDirectory::manifest).chain(request.tracked);
    let manifest = manifest.for_fleet(census).with_earlier_deltas(before.map(Arc::as_ref));
    devices::check(&manifest, census)?;
    write_documents(&paths, request, manifest, census_fact, &earlier)?;
    if request.scratch_trees.is_empty() {
        pending.finish()?;
    } else {
        pending.finish_without_sync()?;
    }

    let Totals { deltas, chunks, private, .. } = totals;
    Ok(BuiltRelease { release: ReleaseDirectory::open(request.out)?, deltas, chunks, private })
}

/// Runs the checks that need no scan of the files, before anything is written.
fn check_request(request: &BuildRequest<'_>, census: &Census, left_out: &LeftOut) -> Result<(), Problem> {
    if request.from.len() > MANIFEST_LIST_MAX {
        return Err(Problem::usage(
            CANNOT_BUILD,
            format!(
                "{} earlier versions are named, but a manifest allows at most {MANIFEST_LIST_MAX}",
                request.from.len()
            ),
            "name the versions that most nodes run",
        ));
    }
    check_selection_not_empty(request, census, left_out)?;

    let members = members_of(census, &request.select, left_out, request.placement.as_ref());
    let policy = request.fleet.newest_policy();
    limits::check_plan(policy, request.kind, &request.plan, members, CANNOT_BUILD)?;
    limits::check_contents(policy, request.parsed_definition(), &request.plan, CANNOT_BUILD)?;

    let chosen = Fleet::with_replicas(census, (&request.select, request.placement.as_ref()), left_out, None);
    rules::check_controls(&request.plan, &chosen, CANNOT_BUILD)?;

    for tree in request.other_trees.iter().map(|tree| tree.path.as_path()).chain([request.tree]) {
        check_gate_programs(&request.plan, tree)?;
        reject_release_as_tree(tree)?;
    }
    Ok(())
}

/// What the builds that are written so far have together.
#[derive(Default)]
struct Totals {
    deltas: Vec<BuiltDelta>,
    chunks: usize,
    private: usize,
    whole_files: BTreeSet<Digest>,
}

/// Checks one platform's files, and writes their index, chunks and deltas.
fn write_build(
    request: &BuildRequest<'_>,
    source: &PlatformTree,
    releases: &[Option<ReleaseDirectory>],
    paths: &ReleasePaths<'_>,
    totals: &mut Totals,
    report: ProgressFn<'_>,
) -> Result<Build, Problem> {
    let PlatformTree { platform, path } = source;
    let mut files = open_directory(path)?.without(request.withheld);
    let scratch = request.scratch_tree(path);
    let definition = request.definition.map(|source| source.path.clone());
    let new = match scratch {
        Some(scratch) => {
            scratch.check()?;
            scratch.index.clone()
        }
        None => check_and_scan(&mut files, definition, report)?,
    };
    if new.bytes() == 0 {
        return Err(Problem::bad_input(
            format!("cannot build a release of {}", path.display()),
            "it contains no data",
            "name the directory with the new version's files",
        ));
    }

    let earlier = open_earlier(request, releases, platform, report)?;
    let index = new.encode();
    let tree = Digest::of(&index);
    write_file(&paths.blob(&tree), &index)?;
    totals.chunks += if scratch.is_some() {
        lent::lend_tree(tree, path, &new)
    } else {
        size::check_free_space(&new, paths.0)?;
        write_chunks(paths, &new, path, &files, report)?
    };
    let (mut deltas, built) = write_deltas(paths, &earlier, &new, &files, request.delta_times, report)?;
    totals.deltas.extend(built);
    if let Some(release) = request.same_files {
        deltas.extend(copy_deltas(release, platform, tree, paths)?);
    }
    totals.whole_files.extend(whole_files(&new, &files)?);
    totals.private += new.entries().iter().filter(|entry| entry.private.is_some()).count();

    let platform = platform.to_owned();
    let index_bytes = index.len() as u64;
    Ok(Build { platform, tree, index_bytes, bytes: new.bytes(), deltas })
}

fn check_and_scan(
    files: &mut Directory,
    definition: Option<PathBuf>,
    report: ProgressFn<'_>,
) -> Result<Tree, Problem> {
    let total = Some(size::measure(files)?);
    check_privileges(files)?;
    files.definition = definition;
    contents::check(files)?;
    scan_with_progress(files, BuildStep::Scan, 0, &|progress| report(BuildProgress { total, ..progress }))
}

/// Lists the components that the definition needs, as many as a manifest holds. Needs beyond a manifest's limit still
/// apply on the machine.
fn used_components(definition: &Definition) -> Vec<ComponentName> {
    let names: BTreeSet<_> = definition.all_needs().into_iter().map(|need| need.component).collect();
    names.into_iter().take(MANIFEST_LIST_MAX).collect()
}

/// Fails if no member would take the release, or no elector could judge it.
fn check_selection_not_empty(
    request: &BuildRequest<'_>,
    census: &Census,
    left_out: &LeftOut,
) -> Result<(), Problem> {
    let remaining = || census.members.iter().enumerate().filter(|(index, _)| !left_out.contains(*index));
    let none_is_chosen = !remaining().any(|(_, member)| request.select.includes(census, member));
    let none_can_judge = !remaining().any(|(_, member)| member.elector);
    if !left_out.is_empty() && (none_is_chosen || none_can_judge) {
        return Err(Problem::refused(
            CANNOT_BUILD,
            format!(
                "it needs agent {}, and would leave out all selected members or all voters",
                request.min_agent()
            ),
            "update the agents of some members first",
        ));
    }
    if census.members.iter().any(|member| request.select.includes(census, member)) {
        return Ok(());
    }
    Err(Problem::refused(
        CANNOT_BUILD,
        format!(
            "none of the {} nodes of the fleet is in {}",
            census.members.len(),
            audiences::describe(&request.select)
        ),
        "see the nodes' labels with `swell fleet show`",
    ))
}

/// Numbers the release: with the requested sequence, or else the one after the highest known.
fn choose_order(
    request: &BuildRequest<'_>,
    earlier: &[Option<ReleaseDirectory>],
) -> Result<ReleaseOrder, Problem> {
    let releases = earlier.iter().flatten();
    let highest =
        releases.map(|release| release.manifest().order.sequence).chain(request.known_sequence).max();
    let epoch = request.fleet.newest_policy().epoch;
    let sequence = match (request.sequence, highest) {
        (Some(sequence), Some(highest)) if sequence <= highest => {
            return Err(Problem::refused(
                format!("cannot give the release the sequence {sequence}"),
                format!(
                    "{} has been released with the sequence {highest} already, and sequences never decrease",
                    request.component
                ),
                format!("omit --sequence, or use at least {}", highest.saturating_add(1)),
            ));
        }
        (Some(sequence), _) => sequence,
        (None, highest) => next_sequence(highest.unwrap_or(0), request.fleet).ok_or_else(|| {
            Problem::refused(
                "cannot number the release",
                "the component's sequence cannot rise any further",
                "raise the policy's epoch with `swell fleet rotate --raise-epoch`",
            )
        })?,
    };
    Ok(ReleaseOrder { epoch, sequence })
}

pub(crate) fn write_file(path: &Path, bytes: &[u8]) -> Result<(), Problem> {
    fs::write(path, bytes).map_err(|error| Problem::writing(path, &error))
}

/// Checks and writes the unsigned manifest, and the censuses that signers compare.
fn write_documents(
    paths: &ReleasePaths<'_>,
    request: &BuildRequest<'_>,
    manifest: Manifest,
    census: &Fact,
    earlier: &[Option<ReleaseDirectory>],
) -> Result<(), Problem> {
    manifest
        .check()
        .map_err(|bad| Problem::usage(CANNOT_BUILD, bad.to_string(), "correct it and build again"))?;
    let body = Statement::Manifest(Arc::new(manifest)).body(request.fleet.fleet());
    if body.len() > MANIFEST_MAX {
        return Err(Problem::usage(
            CANNOT_BUILD,
            format!("its manifest has {} bytes; the limit is {MANIFEST_MAX}", body.len()),
            "name fewer earlier versions, labels and probes",
        ));
    }

    write_file(&paths.manifest(), &codec::encode(&SignedFact { body, signatures: Vec::new().into() }))?;
    write_file(&paths.census(), &codec::encode(&census.signed))?;

    let newest = earlier.iter().flatten().max_by_key(|release| release.manifest().order);
    // Only used to show changes in the review, so a missing census is not an error.
    if let Some(before) = newest.and_then(|release| release.pinned_census().ok()) {
        write_file(&paths.census_before(), &codec::encode(&before.signed))?;
    }
    Ok(())
}

impl BuiltRelease {
    /// The id that the release's rollout will have.
    pub fn rollout(&self) -> RolloutId {
        RolloutId(body_id(&self.release.signed().body))
    }
}
