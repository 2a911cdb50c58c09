//! Builds a project, and adds its code or image: whether that has changed, its version, and the base of its delta.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fs, io};

use groundswell_application::plan::{ProcessChanges, deploy, listed_processes};
use groundswell_delta::Tree;
use groundswell_project::django::WantedKey;
use groundswell_project::image::CachedImage;
use groundswell_project::image::cache::Cache;
use groundswell_project::{BuildOutput, Project, Targets, credentials, git, scan_cache};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::{ComponentName, is_label};
use groundswell_protocol::trust::scope::Subject;
use groundswell_release::build::{PlatformTree, ScratchTree};
use groundswell_release::definition::{Definition, read_text};
use groundswell_release::forecast::{ChangedBytes, NoDelta};
use groundswell_release::image::{CONFIG_FILE, FOLDER, ImageConfig};
use groundswell_release::problem::Problem;
use groundswell_release::tree_files::{DEFINITION_FILE, Directory};
use groundswell_release::{audiences, size};

use super::changes::Changes;
use super::parts::{Contents, Part, Parts};
use super::processes::Processes;
use super::session::{ScratchLocation, Session};
use super::supply::Supply;
use super::{Options, ProjectRequest, UNDEPLOYED};
use crate::catalog::predecessors::Predecessors;
use crate::catalog::released_files::{LocalFiles, ReleasedFiles, chunks_of, digest_of, files_by_digest};
use crate::context::Context;
use crate::release::build::{Draft, report_progress, withheld};
use crate::risks::Risk;
use crate::settings::folder::SettingsFolder;

/// No delta is made if other components have brought all but this part of what is new.
const SHARED_DIVISOR: u64 = 20;
/// Above this size, fetching the version before takes a while, and the smallest delta more than its time.
const LARGE_BYTES: u64 = 256 << 20;
/// A large version is not fetched for changes of less than this part of it.
const CHANGE_DIVISOR: u64 = 64;
/// Even the quick delta of more would run out of time: programs take it a second for 10 MB (docs/measured/transfer.md).
const COMPARED_BYTES_MAX: u64 = 1 << 30;
const TAG_BYTES_MAX: usize = 48;

/// Code that the fleet does not have yet, ready to be built.
pub(super) struct ChangedCode<'a> {
    /// The version is still to be set in it.
    pub(super) draft: Draft,
    /// Each of `draft.trees` has its index here.
    scanned: Vec<ScratchTree>,
    before: Predecessors<'a>,
    processes: Processes,
    process_changes: ProcessChanges,
}

impl ChangedCode<'_> {
    /// Returns the digest of the first tree.
    pub(super) fn digest(&self) -> Digest {
        tree_digest(&self.scanned[0].index)
    }
}

/// How much of a new tree its machines lack.
struct MissingBytes {
    /// This much is not in the version before.
    from_predecessor: u64,
    /// This much is in no other image either that all its machines run.
    from_machine: u64,
}

/// Builds the releases of a project that has a `component.toml`, as far as it has changed.
pub(super) fn gather(
    request: &ProjectRequest,
    options: &Options,
    context: &Context,
) -> Result<(Session, Contents), Problem> {
    if !request.services.is_empty() {
        let why = "--service is for a Compose project, and this is not one";
        return Err(Problem::usage(
            UNDEPLOYED,
            why,
            "leave it out, or name a Compose file with --definition",
        ));
    }

    let mut project = request.open_project()?;
    let name = request.component_name(project.as_ref())?;
    let may_be_large = project.as_ref().is_some_and(|project| !project.definition.is_settings());
    let scratch = if may_be_large { ScratchLocation::Cache } else { ScratchLocation::Temporary };
    let session = Session::open(options.fleet, &request.folder, scratch, context)?;
    let audience = session.audience(options, &name)?;
    let mut subjects = vec![Subject::new(&audience.rings, Some(&name))];
    for settings in project.iter().flat_map(|project| &project.definition.config) {
        subjects.push(Subject::new(&audience.rings, Some(settings)));
    }
    session.check_key_limits(options, &subjects)?;

    let mut parts = Parts::new(&session, options, name.as_str(), audience);
    if let Some(environment) = &request.same_as {
        parts.add_same(&name, environment, project.as_ref().map(|project| &project.definition), request)?;
    } else if let Some(project) = &mut project {
        parts.add_project(&name, project, request)?;
    }
    parts.add_certificates(&request.folder)?;
    let contents = parts.contents;
    Ok((session, contents))
}

impl<'a> Parts<'a> {
    /// Builds the project, and adds its settings and its code as far as they have changed.
    fn add_project(
        &mut self,
        name: &ComponentName,
        project: &mut Project,
        request: &ProjectRequest,
    ) -> Result<(), Problem> {
        let session = self.session;
        if project.definition.is_settings() {
            let settings = SettingsFolder::at(&request.folder, Some(name.clone())).open(&session.context)?;
            return self.add_settings(&settings, self.contents.secrets_key.clone());
        }

        self.refuse_taken(name, &project.definition)?;
        let targets = if project.needs_platforms() {
            session.targets(name, &self.audience)?
        } else {
            Targets::default()
        };
        self.add_project_settings(&project.definition, request)?;

        let withheld = self.add_variables_to_build(project, name)?;
        let outdated = crate::init::outdated_files(&request.folder);
        let output =
            project.make(name.as_str(), targets, &|_| session.new_tree(), session.context.observer.clone());
        let output = output.map_err(|mut error| {
            // An outdated script may be why the build has failed.
            for warning in &outdated {
                error.todo += &format!("; {warning}");
            }
            error
        })?;
        self.contents.warnings.extend(outdated);
        if let Some(image) = &output.image {
            self.refuse_moved_tag(name, &project.definition, image)?;
        }
        withheld.refuse_use(project, &output.trees)?;
        self.add_project_output(name, output, &project.folder, request.version.as_deref())
    }

    /// Adds what the project in `folder` has made, if that has changed. Its version is `given_version`, else its image's
    /// tag, else that of its commit.
    pub(super) fn add_project_output(
        &mut self,
        component: &ComponentName,
        output: BuildOutput,
        folder: &Path,
        given_version: Option<&str>,
    ) -> Result<(), Problem> {
        let BuildOutput { set_aside, borrowed, built, mut warnings, trees, image } = output;
        let text = read_text(&trees[0].path.join(DEFINITION_FILE))?;
        // The build says what is wrong with one that cannot be read.
        let definition = Definition::parse(&text).unwrap_or_default();
        let wishes = credentials::wishes(folder, &definition);
        if image.as_ref().is_some_and(CachedImage::is_unpublished) {
            credentials::screen_images(&trees, &wishes)?;
        }
        let mut scanned = self.scan(component, &trees)?;
        let found = credentials::withhold(&mut scanned, &wishes)?;
        let before = self.session.predecessors(component, &self.audience);
        warnings.extend(withheld::review(&found, &wishes, &before)?);

        let Some(mut code) = self.changed_code(component, &definition, trees, scanned)? else {
            // A file that was left out may be the reason that nothing has changed.
            if image.is_none() {
                self.contents.warnings.extend(warnings);
            }
            return Ok(());
        };
        self.contents.warnings.extend(warnings);

        let commit =
            image.as_ref().and_then(tag_as_commit).or_else(|| git::head(folder, &set_aside, &borrowed));
        if let Some(commit) = &commit {
            // Before the first release, the files of `swell init` are new. The version says that too.
            if commit.has_changes && !before.in_force.is_empty() {
                self.contents.warnings.push("it has changes that are not committed".to_owned());
            }
            if !commit.has_changes && code.draft.note.is_empty() {
                code.draft.note.clone_from(&commit.subject);
            }
        }
        code.draft.version = match given_version {
            Some(version) => version.to_owned(),
            None => self.choose_version(component, commit, code.digest()),
        };

        let part = self.build_code(code)?;
        part.built = built;
        part.image = image.map(|image| (image.name, image.origin));
        Ok(())
    }

    /// Names a version after its commit. Files that no commit stands for get a version of their own.
    fn choose_version(
        &mut self,
        component: &ComponentName,
        commit: Option<git::Commit>,
        files: Digest,
    ) -> String {
        let Some(commit) = commit else {
            let warning =
                "git has no commit here, so its version is the time; --release-version gives another";
            self.contents.warnings.push(warning.to_owned());
            return jiff::Timestamp::now().strftime("%Y.%m.%d-%H%M%S").to_string();
        };
        let digits = files.to_string();
        if commit.has_changes {
            format!("{}-dirty.{digits:.6}", commit.version)
        } else if self.is_version_ambiguous(component, &commit.version, files) {
            format!("{}+{digits:.6}", commit.version)
        } else {
            commit.version
        }
    }

    /// Whether `version` may also stand for other files than these.
    fn is_version_ambiguous(&self, component: &ComponentName, version: &str, files: Digest) -> bool {
        if version == "latest" {
            return true;
        }
        let in_force = self.session.predecessors(component, &Select::default()).in_force;
        in_force.iter().any(|release| match release.manifest.version.strip_prefix(version) {
            Some("") => release.manifest.tree != files,
            Some(suffix) => suffix.starts_with('+'),
            None => false,
        })
    }

    fn request<'r>(&'r self, name: &'r ComponentName, definition: &'r Definition) -> deploy::Request<'r> {
        let takes_names = self.session.context.accepts(Risk::TakenName);
        deploy::Request { name, audience: &self.audience, definition, force: self.options.force, takes_names }
    }

    /// Refuses a name or a port that is another component's, before time is spent on a build.
    pub(super) fn refuse_taken(&self, name: &ComponentName, definition: &Definition) -> Result<(), Problem> {
        deploy::check(&self.session.model, self.request(name, definition))
    }

    pub(super) fn scan(
        &self,
        component: &ComponentName,
        trees: &[PlatformTree],
    ) -> Result<Vec<ScratchTree>, Problem> {
        let progress = self.session.context.observer.meter();
        let mut scanned = Vec::new();
        for tree in trees {
            let cache = scan_cache(component.as_str(), &tree.platform);
            let result =
                ScratchTree::scan(&tree.path, cache.as_deref(), &|at| report_progress(&*progress, at));
            scanned.push(result.map_err(|problem| self.session.error_with_project_paths(problem))?);
        }
        Ok(scanned)
    }

    /// Drafts a release of the trees. If the fleet has them already, marks the component as unchanged and returns `None`.
    pub(super) fn changed_code(
        &mut self,
        component: &ComponentName,
        definition: &Definition,
        mut trees: Vec<PlatformTree>,
        mut scanned: Vec<ScratchTree>,
    ) -> Result<Option<ChangedCode<'a>>, Problem> {
        let session = self.session;
        // Builds that are the same on every platform become one build for all machines.
        let are_identical = scanned.len() > 1 && scanned.iter().all(|tree| tree.index == scanned[0].index);
        if are_identical && !is_image(&trees[0]) {
            scanned.truncate(1);
            trees.truncate(1);
            trees[0].platform.clear();
        }

        let processes = listed_processes(component, definition)?;
        let mut due: BTreeSet<_> =
            processes.keys().chain([component]).filter(|part| self.is_due(part)).collect();
        let home = self.choose_home(component, definition)?;
        let binds_process = self.share_home(component, definition, home)?;
        if binds_process || home.needs_release(&self.session.node, component, &self.audience) {
            due.insert(component);
        }
        let mut builds = Vec::new();
        for (tree, ScratchTree { index, .. }) in trees.iter().zip(&scanned) {
            builds.push(deploy::Build { platform: &tree.platform, tree: tree_digest(index) });
        }

        let plan = deploy::plan(&session.model, self.request(component, definition), &builds, &due)?;
        self.contents.warnings.extend(plan.warnings);
        if !plan.has_changed {
            self.mark_unchanged(component);
            for process in processes.keys() {
                self.mark_unchanged(process);
            }
            self.end_dropped(component, &plan.processes)?;
            self.contents.supplies.push(Supply::of(&session.node, component, &self.audience, scanned));
            return Ok(None);
        }

        if let Some(wanted) = WantedKey::of(&trees[0].path) {
            self.contents.missing_keys.look_for(&wanted, component, &self.audience, session)?;
        }
        let before = session.predecessors(component, &self.audience);
        let mut draft = self.draft(component, String::new(), &trees[0].path, &before);
        draft.trees = trees;
        draft.home = home;
        Ok(Some(ChangedCode { draft, scanned, before, processes, process_changes: plan.processes }))
    }

    /// Fetches the version before as the base of a delta, where that pays, and builds the release.
    pub(super) fn build_code(&mut self, code: ChangedCode<'_>) -> Result<&mut Part, Problem> {
        let ChangedCode { mut draft, scanned, before, processes, process_changes } = code;
        // An encrypted release is built from other files than those that were indexed.
        if !draft.encrypt {
            draft.scratch_trees.clone_from(&scanned);
        }

        // The overview shows these for one build, the first that has them.
        let mut changes = None;
        let mut new_bytes = None;

        for (tree, ScratchTree { index, .. }) in draft.trees.iter().zip(&scanned) {
            let old =
                before.in_force.first().and_then(|release| before.holders.open_for(release, &tree.platform));
            let old = old.filter(|old| !old.is_encrypted());
            let missing = self.missing_bytes(&draft.component, tree, index, old.as_ref());
            new_bytes.get_or_insert(missing.from_machine);

            let Some(mut old) = old else { continue };
            changes.get_or_insert_with(|| Changes::between(&old.tree, index));
            let is_mostly_shared = missing.from_machine < missing.from_predecessor / SHARED_DIVISOR;
            if old.tree == *index || is_mostly_shared {
                continue;
            }
            let differing = differing_part(&old.tree, index);
            let files = Directory::open(&tree.path).map_err(|error| Problem::reading(&tree.path, &error))?;
            let changed = ChangedBytes::between(&old.tree, index, &files);
            let base_bytes = differing.as_ref().unwrap_or(&old.tree).bytes();
            let forecast = || changed.forecast(&old.tree, &&old, index, &files);
            if let Err(why) = self.check_delta(changed, base_bytes, missing.from_machine, forecast) {
                self.warn_of_no_delta(&why);
                continue;
            }
            if changed.compared > LARGE_BYTES {
                draft.smallest_delta_seconds = Some(0);
            }
            // Given the whole index, the build reads unchanged files from the new tree, so they need not be written.
            let mut whole = None;
            if !draft.scratch_trees.is_empty()
                && let Some(differing) = differing
            {
                whole = Some(std::mem::replace(&mut old.tree, differing));
            }
            match self.fetch_delta_base(&old, tree, index) {
                Ok(base) => {
                    if let Some(index) = whole {
                        draft.scratch_trees.push(ScratchTree::of_earlier_version(base.path.clone(), index));
                    }
                    draft.from_by_platform.push(base);
                }
                Err(error) => self.warn_of_no_delta(&error),
            }
        }

        let position = self.contents.built.len();
        self.build(&draft, &before)?;
        for base in &draft.from_by_platform {
            // The rollout may take hours. What cannot be removed now goes with the scratch folder.
            let _ = fs::remove_dir_all(&base.path);
        }
        self.add_processes(&draft, &processes, &process_changes)?;
        let part = &mut self.contents.built[position];
        part.changes = changes;
        part.new_bytes = new_bytes;
        Ok(part)
    }

    /// Decides whether a delta is worth fetching `base_bytes` of the version before.
    fn check_delta(
        &self,
        changed: ChangedBytes,
        base_bytes: u64,
        missing_bytes: u64,
        forecast: impl FnOnce() -> Result<u64, NoDelta>,
    ) -> Result<(), NoDelta> {
        if base_bytes > LARGE_BYTES {
            let agent = &self.session.node;
            if audiences::members(agent, &self.audience).all(|member| member.node == agent.node) {
                return Err(NoDelta::NoReceiver);
            }
            if missing_bytes < base_bytes / CHANGE_DIVISOR {
                return Err(NoDelta::SavesLittle(missing_bytes));
            }
        }
        if changed.compared > COMPARED_BYTES_MAX {
            return Err(NoDelta::TooSlow(changed.compared));
        }
        let needed = base_bytes + forecast()?;
        if size::free_bytes(&self.session.path("")).is_some_and(|free| free < needed) {
            return Err(NoDelta::NoSpace(needed));
        }
        Ok(())
    }

    /// Writes the files of `old` to disk. Those that the new tree has too are not fetched.
    fn fetch_delta_base(
        &self,
        old: &ReleasedFiles<'_>,
        tree: &PlatformTree,
        index: &Tree,
    ) -> io::Result<PlatformTree> {
        let progress = self.session.context.observer.meter();
        let path = self.session.new_tree();
        let local = LocalFiles { cached: cached_layers(old), by_digest: files_by_digest(&tree.path, index) };
        old.write(&path, &local, &|done| progress.set_bytes("fetching the version before", done, None))?;
        Ok(PlatformTree { platform: tree.platform.clone(), path })
    }

    fn missing_bytes(
        &self,
        component: &ComponentName,
        tree: &PlatformTree,
        index: &Tree,
        old: Option<&ReleasedFiles<'_>>,
    ) -> MissingBytes {
        let mut missing: BTreeMap<Digest, u64> =
            chunks_of(index).map(|chunk| (digest_of(chunk), chunk.bytes.into())).collect();
        if let Some(old) = old {
            for digest in old.chunk_digests() {
                missing.remove(&digest);
            }
        }
        let from_predecessor = missing.values().sum();

        if is_image(tree) {
            for digest in self.chunks_of_other_images(component, &tree.platform) {
                missing.remove(&digest);
            }
        }
        MissingBytes { from_predecessor, from_machine: missing.values().sum() }
    }

    /// Returns the chunks of other components' images that every machine of the audience runs.
    fn chunks_of_other_images(&self, component: &ComponentName, platform: &str) -> Vec<Digest> {
        let mut chunks = Vec::new();
        for other in &self.session.node.rollouts {
            let runs_on_all = other.ending == Some(Ending::Done) && other.select.covers(&self.audience);
            if other.component == *component || !runs_on_all {
                continue;
            }
            let current = self.session.predecessors(&other.component, &self.audience);
            if let Some(release) = current.in_force.iter().find(|release| release.rollout == other.rollout)
                && release.manifest.builds.is_some()
                && let Some(files) = current.holders.open_for(release, platform)
            {
                chunks.extend(files.chunk_digests());
            }
        }
        chunks
    }
}

/// Returns the entries of `old` that `new` does not have as they are, with the folders above them.
fn differing_part(old: &Tree, new: &Tree) -> Option<Tree> {
    let mut paths = BTreeSet::new();
    for entry in old.entries() {
        if new.get(&entry.path) != Some(entry) {
            paths.extend(Path::new(entry.path.as_str()).ancestors());
        }
    }
    let entries = old.entries().iter().filter(|entry| paths.contains(Path::new(entry.path.as_str())));
    Tree::new(entries.cloned().collect()).ok()
}

fn tree_digest(index: &Tree) -> Digest {
    Digest(*index.digest().as_bytes())
}

fn is_image(tree: &PlatformTree) -> bool {
    tree.path.join(FOLDER).exists()
}

/// Lets an image's tag name the version as a commit would, if it is fit for that.
fn tag_as_commit(image: &CachedImage) -> Option<git::Commit> {
    let version = image.tag.clone().filter(|tag| is_label(tag) && tag.len() <= TAG_BYTES_MAX)?;
    Some(git::Commit { version, subject: String::new(), has_changes: false })
}

/// Returns the layers of an earlier image that this machine still has.
pub(super) fn cached_layers(files: &ReleasedFiles<'_>) -> BTreeMap<String, PathBuf> {
    if let Some(content) = files.read(&format!("{FOLDER}/{CONFIG_FILE}"))
        && let Ok(config) = ImageConfig::parse(content)
        && let Ok(cache) = Cache::open()
    {
        return cache.whole_files_of(&config);
    }
    BTreeMap::new()
}
