//! The part of a deployment that is code or an image: whether it has changed, its version, and the base of its delta.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_delta::Tree;
use groundswell_project::image::cache::Cache;
use groundswell_project::{Made, git};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::trust::manifest::{Manifest, Select};
use groundswell_protocol::trust::names::{ComponentName, is_label};
use groundswell_release::build::{PlatformTree, scan_tree};
use groundswell_release::definition::{Definition, Source, read_text};
use groundswell_release::image::{CONFIG_FILE, FOLDER, ImageConfig};
use groundswell_release::tree_files::DEFINITION_FILE;
use groundswell_terminal::failure::CliError;
use groundswell_terminal::progress::ProgressDisplay;

use super::changes::Changes;
use super::parts::{Part, Parts, definition_of};
use crate::release::build::report_progress;
use crate::release::build_args::BuildArgs;
use crate::release::predecessors::Predecessors;
use crate::release::released_files::{ReleasedFiles, chunks_of, digest_of};

/// No delta is made if other components have brought all but this part of what is new.
const SHARED_DIVISOR: u64 = 20;
const TAG_BYTES_MAX: usize = 48;

impl Parts<'_> {
    /// What a project has made. Its version is `given`, else its image's tag, else that of its commit.
    pub(super) fn add_made(
        &mut self,
        component: &ComponentName,
        (made, project): (Made, &std::path::Path),
        given: Option<&String>,
        adjust: impl FnOnce(&mut BuildArgs),
    ) -> Result<(), CliError> {
        let Made { set_aside, warnings, trees, image } = made;
        let text = read_text(&trees[0].path.join(DEFINITION_FILE))?;
        if let Ok(definition) = Definition::parse(&text) {
            self.refuse_taken_port(component, &definition)?;
            self.warn_of_unmounted(component, &definition);
        }
        let used = self.session.predecessors(component, &Select::default()).in_force;
        let tag = image
            .as_ref()
            .and_then(|image| image.tag.clone())
            .filter(|tag| is_label(tag) && tag.len() <= TAG_BYTES_MAX);
        let part = self.add_code(component, trees, |digest, build, own| {
            adjust(build);
            own.extend(warnings);
            let of_tag =
                tag.map(|version| git::Commit { version, subject: String::new(), has_changes: false });
            let is_taken = |version: &str| {
                let has_other_files = |one: &Manifest| match one.version.strip_prefix(version) {
                    Some("") => one.tree != digest,
                    rest => rest.is_some_and(|rest| rest.starts_with('+')),
                };
                version == "latest" || used.iter().any(|one| has_other_files(&one.manifest))
            };
            name_version(
                build,
                (given, of_tag.or_else(|| git::head(project, &set_aside))),
                (digest, &is_taken),
                own,
            );
            Ok(())
        })?;
        part.into_iter()
            .for_each(|part| part.image = image.as_ref().map(|image| (image.name.clone(), image.origin)));
        Ok(())
    }

    /// Its data would seem to be gone.
    fn warn_of_unmounted(&mut self, component: &ComponentName, new: &Definition) {
        let named = |one: &Definition| -> Vec<String> {
            let volumes = one.container().into_iter().flat_map(|own| &own.volumes);
            volumes
                .filter_map(
                    |volume| if let Source::Own(name) = &volume.source { Some(name.clone()) } else { None },
                )
                .collect()
        };
        let before = self.session.predecessors(component, &self.audience).in_force;
        let before: BTreeSet<String> = before
            .iter()
            .filter_map(|one| definition_of(&one.manifest))
            .flat_map(|one| named(&one))
            .collect();
        self.warnings.extend(before.iter().filter(|name| !named(new).contains(name)).map(|name| {
            format!("{component} no longer mounts its volume {name}: that stays on its machines, and a new one starts empty")
        }));
    }

    /// `adjust` gets the digest of the first tree, and must set the version. It is called only if the files have changed.
    pub(super) fn add_code(
        &mut self,
        component: &ComponentName,
        mut trees: Vec<PlatformTree>,
        adjust: impl FnOnce(Digest, &mut BuildArgs, &mut Vec<String>) -> Result<(), CliError>,
    ) -> Result<Option<&mut Part>, CliError> {
        let session = self.session;
        let progress = ProgressDisplay::new(self.session.context.screen);
        let scan = |tree: &PlatformTree| {
            scan_tree(&tree.path, &|at| report_progress(&progress, at))
                .map_err(|problem| session.reword(problem.into()))
        };
        let mut new = trees.iter().map(scan).collect::<Result<Vec<Tree>, _>>()?;
        if new.len() > 1 && new.iter().all(|one| *one == new[0]) && !trees[0].path.join(FOLDER).exists() {
            trees[0].platform = String::new();
            new = vec![new.swap_remove(0)];
            trees.truncate(1);
        }
        let digest = |tree: &Tree| Digest(*tree.digest().as_bytes());
        let before = session.predecessors(component, &self.audience);
        let has_all = |other: &Manifest| {
            trees.iter().zip(&new).all(|(tree, new)| match tree.platform.as_str() {
                "" => other.trees().any(|own| own == digest(new)),
                platform => other.for_platform(platform).is_some_and(|own| own.tree == digest(new)),
            })
        };
        if self.is_there(component, &before, has_all) {
            return Ok(None);
        }
        let mut args = BuildArgs {
            trees: trees.clone(),
            ..self.build_args(component, String::new(), &trees[0].path, &before)
        };
        adjust(digest(&new[0]), &mut args, &mut self.warnings)?;
        let mut changes = None;
        let mut new_bytes = None;
        for (tree, new) in trees.iter().zip(&new) {
            let old = before.in_force.first().and_then(|one| before.holders.open_for(one, &tree.platform));
            let old = old.filter(|old| !old.is_encrypted());
            let [alone, beside_others] = self.bytes_missing((component, tree, new), old.as_ref(), &before);
            new_bytes.get_or_insert(beside_others);
            let Some(old) = old else { continue };
            changes.get_or_insert_with(|| Changes::between(&old.tree, new));
            if old.tree == *new || beside_others < alone / SHARED_DIVISOR {
                continue;
            }
            let path = session.new_tree();
            let show = |done| progress.set_bytes("fetching the version before", done, None);
            match old.write(&path, Some((&tree.path, new)), &cached(&old), &show) {
                Ok(()) => args.from_by_platform.push(PlatformTree { platform: tree.platform.clone(), path }),
                Err(error) => self.warnings.push(format!("it has no delta from the version before: {error}")),
            }
        }
        drop(progress);
        let part = self.build(&args, &before)?;
        part.changes = changes;
        part.new_bytes = new_bytes;
        Ok(Some(part))
    }

    /// Of the chunks of `new`: what `old` lacks, and what the images that all its machines run lack too.
    fn bytes_missing(
        &self,
        (component, tree, new): (&ComponentName, &PlatformTree, &Tree),
        old: Option<&ReleasedFiles<'_>>,
        before: &Predecessors<'_>,
    ) -> [u64; 2] {
        let mut missing: BTreeMap<Digest, u64> =
            chunks_of(new).map(|chunk| (digest_of(chunk), chunk.bytes.into())).collect();
        old.into_iter().flat_map(ReleasedFiles::chunk_digests).for_each(|digest| _ = missing.remove(&digest));
        let alone = missing.values().sum();
        let done = self.session.node.rollouts.iter().filter(|one| {
            one.component != *component
                && one.ending == Some(Ending::Done)
                && one.select.covers(&self.audience)
        });
        for other in done.filter(|_| tree.path.join(FOLDER).exists()) {
            let in_force = self.session.predecessors(&other.component, &self.audience).in_force;
            let with_image =
                in_force.iter().find(|one| one.rollout == other.rollout && one.manifest.builds.is_some());
            let files = with_image.and_then(|one| before.holders.open_for(one, &tree.platform));
            files
                .iter()
                .flat_map(ReleasedFiles::chunk_digests)
                .for_each(|digest| _ = missing.remove(&digest));
        }
        [alone, missing.values().sum()]
    }
}

/// The layers of an earlier image that this machine still has.
pub(super) fn cached(files: &ReleasedFiles<'_>) -> BTreeMap<String, std::path::PathBuf> {
    let config =
        files.read(&format!("{FOLDER}/{CONFIG_FILE}")).and_then(|bytes| ImageConfig::parse(bytes).ok());
    config.and_then(|config| Some(Cache::open().ok()?.whole_files_of(&config))).unwrap_or_default()
}

/// Files that no commit stands for get a version of their own.
fn name_version(
    build: &mut BuildArgs,
    (given, commit): (Option<&String>, Option<git::Commit>),
    (files, is_taken): (Digest, &dyn Fn(&str) -> bool),
    warnings: &mut Vec<String>,
) {
    if let Some(commit) = commit.as_ref().filter(|commit| !commit.has_changes && build.note.is_empty()) {
        build.note.clone_from(&commit.subject);
    }
    let has_changes = commit.as_ref().is_some_and(|commit| commit.has_changes);
    warnings.extend(has_changes.then(|| "it has changes that are not committed".to_owned()));
    build.release_version = match (given, commit) {
        (Some(given), _) => given.clone(),
        (None, Some(commit)) if has_changes => format!("{}-dirty.{:.6}", commit.version, files.to_string()),
        (None, Some(commit)) if is_taken(&commit.version) => {
            format!("{}+{:.6}", commit.version, files.to_string())
        }
        (None, Some(commit)) => commit.version,
        (None, None) => {
            warnings.push(
                "git has no commit here, so its version is the time; --release-version gives another"
                    .to_owned(),
            );
            jiff::Timestamp::now().strftime("%Y.%m.%d-%H%M%S").to_string()
        }
    };
}
