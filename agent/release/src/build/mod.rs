//! Builds a release directory from a directory of files, atomically.
//!
//! The new tree is scanned once, split into chunks, and diffed against each given earlier version. The result is
//! unsigned; [`super::sign`] adds signatures.

mod devices;
mod earlier;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use groundswell_delta::{EntryKind, ReadTree, Reading, ScanError, Tree, chunks, scan};
use groundswell_protocol::bounds::{MANIFEST_LIST_MAX, MANIFEST_MAX};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::fact::body_id;
use groundswell_protocol::facts::{Fact, RolloutId, SignedFact, Statement};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::time::UnixSeconds;
use groundswell_protocol::trust::audience::Labelled;
use groundswell_protocol::trust::builds::{Build, Builds};
use groundswell_protocol::trust::left_out::LeftOut;
use groundswell_protocol::trust::manifest::{ComponentKind, Manifest, ReleaseOrder, Requirement, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::placement::Placement;
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::version::AgentVersion;
use groundswell_protocol::wire::codec;

use self::earlier::{open_earlier, open_releases, write_deltas};
use crate::audiences::{self, members_of};
use crate::bundle::FleetBundle;
use crate::definition::{Definition, DefinitionSource, check_ring_programs};
use crate::directory::{ReleaseDirectory, ReleasePaths};
use crate::disk::NewDirectory;
use crate::files::ProgressTree;
use crate::plan_file::Fleet;
use crate::plan_file::rules;
use crate::problem::Problem;
use crate::restores::next_sequence;
use crate::tree_files::{Directory, Privilege};
use crate::{contents, limits, size};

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
    /// Also becomes the tree's `component.toml`, so that another definition is another tree.
    pub definition: Option<&'a DefinitionSource>,
    /// Earlier versions, each a release directory or a plain tree.
    pub from: &'a [PathBuf],
    /// Earlier trees, each for one platform alone.
    pub from_by_platform: &'a [PlatformTree],
    /// Position in the component's release order. Defaults to the highest known sequence plus one.
    pub sequence: Option<u64>,
    /// The component's highest sequence known from another source, such as an agent.
    pub known_sequence: Option<u64>,
    /// Releases that must be confirmed first.
    pub requires: Vec<Requirement>,
    /// Selects the target nodes.
    pub select: Select,
    pub plan: Plan,
    /// Exactly if its definition has replicas.
    pub placement: Option<Placement>,
    /// Minimum agent version.
    pub needs_agent: AgentVersion,
    /// Members excluded because their agents are too old.
    pub left_out: &'a [NodeId],
    /// After this time the rollout can no longer be opened.
    pub expires: UnixSeconds,
    /// Free text.
    pub note: String,
    /// Timeouts of each delta. The first falls back to a quick delta, the second to no delta.
    pub delta_times: [Duration; 2],
    /// The release directory to create.
    pub out: &'a Path,
}

/// A folder of files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlatformTree {
    /// Empty if it is for all.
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
        /// Time until the attempt is abandoned.
        left: Duration,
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

#[derive(Clone, Debug)]
pub struct BuiltRelease {
    pub release: ReleaseDirectory,
    /// For each build, in the order of [`BuildRequest::from`].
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
    let census = request.fleet.census_fact().ok_or_else(|| {
        Problem::refused(
            "cannot build a release",
            "no node is enrolled in the fleet yet, and a release says who takes part",
            "enrol nodes with `swell fleet enrol`",
        )
    })?;
    if request.from.len() > MANIFEST_LIST_MAX {
        return Err(Problem::usage(
            "cannot build the release",
            format!(
                "{} earlier versions are named, but a manifest allows at most {MANIFEST_LIST_MAX}",
                request.from.len()
            ),
            "name the versions that most nodes run",
        ));
    }
    let members = request.fleet.census().expect("BUG: checked above");
    let left_out: LeftOut = request.left_out.iter().filter_map(|node| members.index_of(node)).collect();
    check_selection_not_empty(request, &left_out)?;
    let count = members_of(members, &request.select, &left_out, request.placement.as_ref());
    let policy = request.fleet.newest_policy();
    limits::check_plan(policy, request.kind, &request.plan, count, "cannot build the release")?;
    let definition = request.definition.map(|source| &source.definition);
    limits::check_contents(policy, definition, &request.plan, "cannot build the release")?;
    let chosen =
        Fleet::with_replicas(members, (&request.select, request.placement.as_ref()), &left_out, None);
    rules::check_controls(&request.plan, &chosen, "cannot build the release")?;
    for tree in request.other_trees.iter().map(|one| one.path.as_path()).chain([request.tree]) {
        check_ring_programs(&request.plan, tree)?;
        reject_release_as_tree(tree)?;
    }
    let pending = NewDirectory::begin(request.out)?;
    let paths = ReleasePaths(pending.path());
    fs::create_dir(paths.blobs()).map_err(|error| Problem::writing(&paths.blobs(), &error))?;
    let earlier = open_releases(request)?;
    let order = choose_order(request, &earlier)?;
    let mut totals = Totals::default();
    let mut write =
        |platform, tree| write_build(request, (platform, tree), &earlier, &paths, &mut totals, report);
    let first = write(request.platform, request.tree)?;
    let others = request.other_trees.iter().map(|one| write(&one.platform, &one.path));
    let others = others.collect::<Result<Vec<_>, _>>()?;
    let Totals { deltas, chunks, private } = totals;
    let builds = (!first.platform.is_empty()).then_some(Builds { first: first.platform, others });

    let manifest = Manifest {
        component: request.component.clone(),
        kind: request.kind,
        version: request.version.clone(),
        order,
        policy: request.fleet.newest_policy().version,
        census: census.id,
        tree: first.tree,
        index_bytes: first.index_bytes,
        bytes: first.bytes,
        deltas: first.deltas,
        requires: request.requires.clone(),
        select: request.select.clone(),
        plan: request.plan.clone(),
        expires: request.expires,
        note: request.note.clone(),
        needs_agent: request
            .needs_agent
            .max(min_agent_version(private > 0))
            .max(builds.as_ref().map_or(AgentVersion::FIRST, |_| AgentVersion::DEPLOY))
            .max(min_agent_for(definition, &request.plan))
            .max(audiences::min_agent(&request.select)),
        left_out,
        definition: request.definition.map(|source| source.text.clone()),
        rolls_back: false,
        migrates: definition.is_some_and(Definition::migrates),
        changes: definition.map(Definition::changes).unwrap_or_default(),
        removes: definition.is_some_and(Definition::is_removal),
        uses: request.definition.map(|source| used_components(&source.definition)).unwrap_or_default(),
        bundle: None,
        labelled: Labelled::of(&request.select, members),
        builds,
        placement: request.placement.clone().map(Into::into),
        devices: Default::default(),
    };
    let manifest = manifest.with_devices_of(members);
    devices::check(&manifest, members)?;
    write_documents(&paths, request, manifest, census, &earlier)?;
    pending.finish()?;
    Ok(BuiltRelease { release: ReleaseDirectory::open(request.out)?, deltas, chunks, private })
}

/// Over all builds.
#[derive(Default)]
struct Totals {
    deltas: Vec<BuiltDelta>,
    chunks: usize,
    private: usize,
}

/// Checks one platform's files, and writes their index, chunks and deltas.
fn write_build(
    request: &BuildRequest<'_>,
    (platform, path): (&str, &Path),
    releases: &[Option<ReleaseDirectory>],
    paths: &ReleasePaths<'_>,
    totals: &mut Totals,
    report: ProgressFn<'_>,
) -> Result<Build, Problem> {
    let mut files = open_directory(path)?;
    let total = Some(size::measure(&files)?);
    check_privileges(&files)?;
    files.definition = request.definition.map(|source| source.path.clone());
    contents::check(&files)?;
    let new = scan_with_progress(&files, BuildStep::Scan, 0, &|progress| {
        report(BuildProgress { total, ..progress });
    })?;
    size::check_free_space(&new, paths.0)?;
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
    totals.chunks += write_chunks(paths, &new, path, &files, report)?;
    let (deltas, built) = write_deltas(paths, &earlier, &new, &files, request.delta_times, report)?;
    totals.deltas.extend(built);
    totals.private += new.entries().iter().filter(|entry| entry.private.is_some()).count();
    let platform = platform.to_owned();
    let index_bytes = index.len() as u64;
    Ok(Build { platform, tree, index_bytes, bytes: new.bytes(), deltas })
}

/// Needs beyond a manifest's limit still apply on the machine.
fn used_components(definition: &Definition) -> Vec<ComponentName> {
    let names: BTreeSet<_> = definition.all_needs().into_iter().map(|need| need.component).collect();
    names.into_iter().take(MANIFEST_LIST_MAX).collect()
}

fn check_selection_not_empty(request: &BuildRequest<'_>, left_out: &LeftOut) -> Result<(), Problem> {
    let census = request.fleet.census().expect("BUG: checked by the caller");
    let able = || census.members.iter().enumerate().filter(|(index, _)| !left_out.contains(*index));
    let none_is_chosen = !able().any(|(_, member)| request.select.includes(census, member));
    let none_can_judge = !able().any(|(_, member)| member.elector);
    if !left_out.is_empty() && (none_is_chosen || none_can_judge) {
        return Err(Problem::refused(
            "cannot build the release",
            format!(
                "it needs agent {}, and would leave out all selected members or all electors",
                request.needs_agent
            ),
            "update the agents of some members first",
        ));
    }
    if census.members.iter().any(|member| request.select.includes(census, member)) {
        return Ok(());
    }
    Err(Problem::refused(
        "cannot build the release",
        format!(
            "none of the {} nodes of census {} is in {}",
            census.members.len(),
            census.version,
            audiences::describe(&request.select)
        ),
        "see the nodes' labels with `swell fleet show`",
    ))
}

pub(crate) fn open_directory(path: &Path) -> Result<Directory, Problem> {
    Directory::open_source(path).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => Problem::not_found(
            format!("cannot read the files in {}", path.display()),
            if path.exists() { "it is not a directory" } else { "there is no such directory" },
            "name the directory that holds the version's files",
        ),
        _ => Problem::reading(path, &error),
    })
}

/// Rejects a release directory given in place of a directory of files.
fn reject_release_as_tree(tree: &Path) -> Result<(), Problem> {
    let Ok(release) = ReleaseDirectory::open(tree) else { return Ok(()) };
    let manifest = release.manifest();
    Err(Problem::usage(
        format!("cannot make a version of {}", tree.display()),
        format!("it is already a built release of {}, {}", manifest.component, manifest.version),
        "pass its source directory as --tree, and this release as --from",
    ))
}

/// Whether the plan has parts that the first agents do not know.
fn needs_extensions(plan: &Plan) -> bool {
    let has_gates = !(plan.schedule.is_empty() && plan.rings.is_empty() && plan.unavailable.is_empty());
    !plan.traffic.is_empty() || plan.is_measured() || has_gates || !plan.lane.is_normal()
}

/// The oldest agent version that can read both.
pub fn min_agent_for(definition: Option<&Definition>, plan: &Plan) -> AgentVersion {
    let of_plan = match plan.enough.is_some() || plan.whole_waves {
        _ if plan.busy_s.is_some() => AgentVersion::DEVICES,
        true => AgentVersion::DEPLOY,
        false => min_agent_version(needs_extensions(plan)),
    };
    definition.map(Definition::min_agent).unwrap_or_default().max(of_plan)
}

/// The oldest agent version that can read the tree.
fn min_agent_version(is_extended: bool) -> AgentVersion {
    if is_extended { AgentVersion::EXTENSIBLE } else { AgentVersion::FIRST }
}

/// The oldest agent version that can read this tree. Fails only if `tree` is a release directory; read errors are left
/// for the build to report.
pub fn min_agent_for_tree(tree: &Path) -> Result<AgentVersion, Problem> {
    reject_release_as_tree(tree)?;
    let listed = Directory::open_source(tree).and_then(|files| files.list()).unwrap_or_default();
    Ok(min_agent_version(listed.iter().any(|one| one.private.is_some())))
}

/// Rejects files with setuid, setgid or capabilities, which would be lost on the nodes.
pub(crate) fn check_privileges(files: &Directory) -> Result<(), Problem> {
    let found = files.privileged().map_err(|error| Problem::reading(files.path(), &error))?;
    let Some((path, privilege)) = found.first() else { return Ok(()) };
    let full_path = files.path().join(path.as_str());
    let (why, remedy) = match privilege {
        Privilege::OtherUser => ("runs as its owner or group (setuid, setgid)", "chmod ug-s"),
        Privilege::Capabilities => ("has capabilities of its own", "setcap -r"),
    };
    Err(Problem::refused(
        format!("cannot make a version of {}", files.path().display()),
        format!(
            "{path} {why}, and on the fleet's machines it would not: files belong to the agent's user there"
        ),
        format!(
            "if it works without, `{remedy} {}`; otherwise grant the privileges outside the release",
            full_path.display()
        ),
    ))
}

/// The index that a release of these files would have.
pub fn scan_tree(path: &Path, report: ProgressFn<'_>) -> Result<Tree, Problem> {
    scan_with_progress(&open_directory(path)?, BuildStep::Scan, 0, report)
}

pub(crate) fn scan_with_progress(
    directory: &Directory,
    step: BuildStep,
    number: usize,
    report: ProgressFn<'_>,
) -> Result<Tree, Problem> {
    let path = directory.path();
    let read = Cell::new(0);
    let on_read = |done| report(BuildProgress { step, number, done, total: None });
    let files = ProgressTree { files: directory, read: &read, report: &on_read };
    scan(&files).map_err(|error| match error {
        ScanError::List(error) => Problem::reading(path, &error),
        ScanError::Read { file, error } => Problem::reading(&path.join(file.as_str()), &error),
        ScanError::Tree(error) => {
            Problem::of_tree(format!("cannot make a version of {}", path.display()), &error)
        }
    })
}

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
                    "{} has been released with the sequence {highest} already, and nodes never go back",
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

pub(crate) fn files_changed_problem(path: &Path) -> Problem {
    Problem::bad_input(
        format!("cannot build a release of {}", path.display()),
        "its files changed while they were read",
        "leave the files alone until the release is built, or copy them first",
    )
}

/// Writes each distinct chunk of the new tree, and returns their number.
pub(crate) fn write_chunks(
    paths: &ReleasePaths<'_>,
    new: &Tree,
    path: &Path,
    files: &Directory,
    report: ProgressFn<'_>,
) -> Result<usize, Problem> {
    let mut written = BTreeSet::new();
    let mut done = 0;
    for entry in new.entries() {
        let EntryKind::File { chunks: expected, .. } = &entry.kind else { continue };
        let reading = |error: io::Error| Problem::reading(&path.join(entry.path.as_str()), &error);
        let mut expected = expected.iter();
        for chunk in chunks(Reading::new(files.open(&entry.path).map_err(reading)?)) {
            let chunk = chunk.map_err(reading)?;
            if expected.next().map(|expected| expected.digest) != Some(chunk.digest) {
                return Err(files_changed_problem(path));
            }
            let digest = Digest(*chunk.digest.as_bytes());
            if written.insert(digest) {
                write_file(&paths.blob(&digest), &chunk.bytes)?;
            }
            done += chunk.bytes.len() as u64;
            report(BuildProgress { step: BuildStep::Chunk, number: 0, done, total: Some(new.bytes()) });
        }
        if expected.next().is_some() {
            return Err(files_changed_problem(path));
        }
    }
    Ok(written.len())
}

fn write_documents(
    paths: &ReleasePaths<'_>,
    request: &BuildRequest<'_>,
    manifest: Manifest,
    census: &Fact,
    earlier: &[Option<ReleaseDirectory>],
) -> Result<(), Problem> {
    manifest.check().map_err(|bad| {
        Problem::usage("cannot build the release", bad.to_string(), "correct it and build again")
    })?;
    let body = Statement::Manifest(Arc::new(manifest)).body(request.fleet.fleet());
    if body.len() > MANIFEST_MAX {
        return Err(Problem::usage(
            "cannot build the release",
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
