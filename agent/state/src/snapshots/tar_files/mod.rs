//! Makes a snapshot from a tar stream, and writes one as such.
//!
//! No path of a stream is ever opened. `reading` turns the stream into a checked tree in memory and chunks on the disk,
//! `owners` fits that tree to this machine, and an ordinary restore puts it in place. `paths` and `chunk_list` keep the
//! tree small, and `footprint` keeps it within the memory that the agent has.

mod chunk_list;
mod footprint;
mod owners;
mod paths;
mod reading;
#[cfg(test)]
mod tests;
mod writing;

use std::collections::HashMap;
use std::io::{self, Read};
use std::path::{Component, Path, PathBuf};

use groundswell_api::calls::tar::{ImportRules, Scope};
use groundswell_storage::failures::optional;

use self::chunk_list::ChunkList;
use self::footprint::Footprint;
use self::reading::{Body, Tree};
use super::error::{At, SnapshotError};
use super::folder::state_names;
use super::index::{Kind, Record, to_bytes};
use super::packer::Packer;
use super::{Reason, Snapshot, Snapshots};
use groundswell_storage::access::VOLUMES;
use groundswell_storage::beneath::Bounds;

/// Where on this machine a tar stream belongs. All paths are absolute.
#[derive(Clone)]
pub struct Place {
    /// The component's `$STATE_DIRECTORY`.
    state: PathBuf,
    /// The folder that the top of the stream stands for.
    pub top: PathBuf,
    /// The state directories of the definition.
    declared: Vec<PathBuf>,
    /// The folders that an import replaces: `top`, or the state folders below it.
    roots: Vec<PathBuf>,
    /// What the component's snapshots leave out, and its restores leave alone.
    pub excluded: Vec<PathBuf>,
}

impl Place {
    /// Finds `scope` among the state `folders` of a definition. Without any, all of `state` counts.
    pub fn find(state: &Path, folders: &[PathBuf], scope: &Scope) -> io::Result<Self> {
        let below = match scope {
            Scope::Whole => PathBuf::new(),
            Scope::Volume(name) => Path::new(VOLUMES).join(name),
            Scope::Folder(path) => PathBuf::from(path),
        };
        let top: PathBuf = state.join(&below).components().collect();
        let mut roots: Vec<PathBuf> = folders.iter().map(|folder| state.join(folder)).collect();
        if roots.is_empty() {
            roots.push(state.to_owned());
        }
        let declared = roots.clone();
        let outside = io::Error::other(format!("{top:?} is not part of its state, which is in {roots:?}"));

        if roots.iter().any(|root| top.starts_with(root)) {
            roots = vec![top.clone()];
        }
        roots.retain(|root| root.starts_with(&top));
        roots.sort();
        roots.dedup_by(|inner, outer| inner.starts_with(outer));
        if roots.is_empty() || below.components().any(|part| part == Component::ParentDir) {
            return Err(outside);
        }
        Ok(Self { state: state.to_owned(), top, declared, roots, excluded: Vec::new() })
    }

    pub fn is_excluded(&self) -> bool {
        self.excluded.iter().any(|path| self.top.starts_with(path))
    }

    /// Lists the named volumes that exist.
    pub fn volumes(&self) -> Vec<String> {
        let bounds = Bounds::default().without_users_links();
        let Ok(Some(volumes)) = bounds.folder(&self.state.join(VOLUMES)) else { return Vec::new() };
        let names = volumes.names().unwrap_or_default();
        let names = names.iter().map(|name| name.to_string_lossy().into_owned());
        names.filter(|name| !name.starts_with('.')).collect()
    }

    /// Whether a link that leads outside needs no consent: the state has the same one, or is still empty, as on a new
    /// machine. So an export can be imported again.
    ///
    /// The agent's safety does not rest on this, since a restore gives such a link an owner whom it does not trust.
    fn expects_link(&self, path: &Path, target: &Path, bounds: &Bounds) -> bool {
        let Some(root) = self.roots.iter().find(|root| path.starts_with(root)) else { return false };
        let Ok(present) = bounds.folder(root) else { return false };
        let Some(present) = present else { return true };

        if let Ok(below) = path.strip_prefix(root)
            && let Ok((_folder, link)) = present.locate(below)
            && let Ok(present_target) = link.read_link()
        {
            return present_target == target;
        }
        state_names(&present).is_ok_and(|names| names.is_empty())
    }

    /// Refuses a tree that was evidently made for another folder, since the service would start on empty data.
    fn check_fit(&self, tree: &Tree) -> io::Result<()> {
        let mut volumes = self.volumes();
        volumes.retain(|name| !self.excluded.contains(&self.state.join(VOLUMES).join(name)));
        let has_volume = |name: &String| tree.paths.get(&self.state.join(VOLUMES).join(name)).is_some();
        if self.top == self.state && !volumes.is_empty() && !volumes.iter().any(has_volume) {
            return Err(io::Error::other(format!(
                "it has no directory {VOLUMES}/NAME for any of {volumes:?}; name one with --volume"
            )));
        }

        for (path, node) in tree.paths.all() {
            // An export has each excluded folder, but empty.
            let is_folder = matches!(tree.nodes[node].body, Body::Folder);
            let fills =
                |excluded: &&PathBuf| path.starts_with(excluded) && !(is_folder && path == **excluded);
            if !self.is_excluded()
                && let Some(excluded) = self.excluded.iter().find(fills)
            {
                return Err(io::Error::other(format!(
                    "{excluded:?} is in `state.exclude`; take it out of the source, and import it alone with --folder"
                )));
            }
            let leads_to_root = self.roots.iter().any(|root| root.starts_with(&path));
            let fits =
                if leads_to_root { is_folder } else { self.roots.iter().any(|root| path.starts_with(root)) };
            if !fits {
                return Err(io::Error::other(format!(
                    "{path:?} would be in none of the state directories {:?}; name one with --folder",
                    self.roots
                )));
            }
        }
        Ok(())
    }
}

impl Snapshots {
    /// Checks that no link lies between `place` and the directory of the definition that it is in. A snapshot holds
    /// such a link as a link, so what it leads to is not part of the state, whoever made it.
    pub fn check_is_state(&self, place: &Place) -> Result<(), SnapshotError> {
        // Containers follow the administrator's link to their volumes. Only root can tell that from an imported one.
        let volumes = rustix::process::geteuid().is_root().then(|| place.state.join(VOLUMES));
        let named = place.declared.iter().chain(&place.excluded).chain(&volumes);
        let Some(nearest) = named.filter(|folder| place.top.starts_with(folder)).max() else { return Ok(()) };
        let Ok(below) = place.top.strip_prefix(nearest) else { return Ok(()) };
        let Some(folder) = self.bounds.folder(nearest).at(nearest)? else { return Ok(()) };
        optional(folder.beneath(below)).map(drop).at(&place.top)
    }

    /// Makes a snapshot whose restore fills `place` from a tar stream. A failure leaves nothing behind.
    pub fn import_tar(
        &self,
        stream: &mut dyn Read,
        place: &Place,
        rules: ImportRules,
    ) -> Result<Snapshot, SnapshotError> {
        self.check_is_state(place)?;
        self.add("imported", Reason::Fetched, |_, snapshot| {
            let mut packer = Packer::new(self, snapshot.id)?;
            let mut chunks = ChunkList::create(&self.root)?;
            let footprint = Footprint::new(groundswell_release::memory::available);
            let mut tree = reading::read(
                stream,
                &place.top,
                footprint,
                &packer.content,
                &mut chunks,
                &mut packer.flush,
            )?;
            if !rules.allows_outside_links {
                let is_expected = |path: &Path, target: &Path| place.expects_link(path, target, &self.bounds);
                tree.check_links(is_expected).map_err(SnapshotError::Import)?;
            }
            place.check_fit(&tree).map_err(SnapshotError::Import)?;
            owners::settle(&mut tree, place, rules.owners, &self.bounds).at(&place.top)?;

            for root in &place.roots {
                self.write_root(&tree, &chunks, root, &mut packer, snapshot)?;
            }
            packer.finish().map(drop)
        })
    }

    /// Writes the records of one state folder. A folder that the tree lacks gets none, and so stays as it is.
    fn write_root(
        &self,
        tree: &Tree,
        chunks: &ChunkList,
        root: &Path,
        packer: &mut Packer,
        snapshot: &mut Snapshot,
    ) -> Result<(), SnapshotError> {
        let mut first_names: HashMap<usize, PathBuf> = HashMap::new();
        for (path, number) in tree.paths.within(root) {
            let Ok(below) = path.strip_prefix(root) else { continue };
            let node = &tree.nodes[number];
            let attributes = node.attributes();
            if path == root {
                let path = to_bytes(root.trim_prefix(&self.data));
                packer.push(&Record::Root { path, attributes: Some(attributes) })?;
                continue;
            }

            let first = if node.has_hard_links {
                first_names.entry(number).or_insert_with(|| below.to_owned()).as_path()
            } else {
                below
            };
            let kind = match &node.body {
                _ if first != below => Kind::HardLink { first: to_bytes(first) },
                Body::Folder => Kind::Folder,
                Body::File { length, .. } => Kind::File { length: *length, stamp: None },
                Body::Symlink(target) => Kind::Symlink { target: to_bytes(target) },
                Body::Pipe => Kind::Pipe,
            };
            packer.push(&Record::Entry { path: to_bytes(below), attributes, kind })?;
            if first == below
                && let Body::File { length, chunks: numbers } = &node.body
            {
                snapshot.files += 1;
                snapshot.bytes += length;
                for part in chunks.parts(numbers.clone()) {
                    packer.push(&Record::Part(part?))?;
                }
            }
        }
        Ok(())
    }
}
