//! Reads a tar stream into a tree, and refuses one that is cut short or leads outside.

use std::cell::Cell;
use std::io::{self, Read};
use std::ops::Range;
use std::path::{Component, Path, PathBuf};

use groundswell_protocol::digest::Digest;
use rustix::fs::FileType;
use tar::{Archive, Entry, EntryType};

use super::chunk_list::ChunkList;
use super::footprint::Footprint;
use super::paths::Paths;
use crate::snapshots::attributes::Attributes;
use crate::snapshots::content::Content;
use crate::snapshots::error::SnapshotError;
use crate::snapshots::flush::Flush;
use crate::snapshots::folder::{STAGE, check_length};
use crate::snapshots::index::Part;

const CHUNK: usize = 1 << 20;
/// The library holds an entry's long names and extensions in memory.
const HEADER_BYTES_MAX: u64 = 8 << 20;
/// What a path takes in memory besides its last name, in a map whose nodes are half full.
const ENTRY_BYTES: usize = 96;
/// The fewest nodes that room is made for at once.
const NODES_STEP_MIN: usize = 256;

pub(super) enum Body {
    Folder,
    /// `chunks` are numbers in the [`ChunkList`].
    File {
        length: u64,
        chunks: Range<u32>,
    },
    Symlink(Box<Path>),
    Pipe,
}

pub(super) struct Node {
    pub(super) user: u32,
    pub(super) group: u32,
    pub(super) mode: u32,
    mtime: i64,
    pub(super) has_hard_links: bool,
    pub(super) body: Body,
}

impl Node {
    fn read(header: &tar::Header, body: Body) -> io::Result<Self> {
        Ok(Self {
            user: u32::try_from(header.uid()?).map_err(io::Error::other)?,
            group: u32::try_from(header.gid()?).map_err(io::Error::other)?,
            mode: header.mode()?,
            mtime: header.mtime()?.cast_signed(),
            has_hard_links: false,
            body,
        })
    }

    pub(super) fn attributes(&self) -> Attributes {
        let kind = match self.body {
            Body::Folder => FileType::Directory,
            Body::File { .. } => FileType::RegularFile,
            Body::Symlink(_) => FileType::Symlink,
            Body::Pipe => FileType::Fifo,
        };
        // The right to fill state is no right to run programs as another user.
        let allowed = if kind == FileType::Directory { 0o7777 } else { 0o777 };
        Attributes {
            user: self.user,
            group: self.group,
            mode: kind.as_raw_mode() | (self.mode & allowed),
            mtime: [self.mtime, 0],
            extended: Vec::new(),
        }
    }
}

/// The entries of a stream. The parent of each is a folder of the tree.
///
/// It is in memory, since a stream may list its entries in any order.
pub(super) struct Tree {
    /// Each path on this machine, and its place in `nodes`.
    pub(super) paths: Paths,
    pub(super) nodes: Vec<Node>,
    footprint: Footprint,
}

/// Reads all of a stream that stands for the folder `top`, and stores its files' content.
pub(super) fn read(
    stream: &mut dyn Read,
    top: &Path,
    footprint: Footprint,
    content: &Content,
    chunks: &mut ChunkList,
    flush: &mut Flush,
) -> Result<Tree, SnapshotError> {
    let mut tree = Tree { paths: Paths::new(top), nodes: Vec::new(), footprint };
    let allowance = Cell::new(HEADER_BYTES_MAX);
    let guarded = Guarded { stream: &mut *stream, allowance: &allowance };
    let mut archive = Archive::new(without_label(guarded).map_err(unreadable)?);
    for entry in archive.entries().map_err(unreadable)? {
        let mut entry = entry.map_err(unreadable)?;
        if entry.header().entry_type().is_pax_global_extensions() {
            continue;
        }
        check_not_incremental(&mut entry).map_err(SnapshotError::Import)?;
        check_not_pax_sparse(&mut entry).map_err(SnapshotError::Import)?;
        allowance.set(u64::MAX);
        let file = store(&mut entry, content, chunks, flush)?;
        allowance.set(HEADER_BYTES_MAX);
        tree.add(&entry, file).map_err(SnapshotError::Import)?;
    }

    check_only_padding(stream).map_err(unreadable)?;
    if tree.paths.is_empty() {
        return Err(SnapshotError::Import(io::Error::other("it is empty")));
    }
    Ok(tree)
}

fn unreadable(error: io::Error) -> SnapshotError {
    if error.kind() == io::ErrorKind::UnexpectedEof {
        return SnapshotError::Import(error);
    }
    // The library's text may quote the data, and errors travel unencrypted through another agent.
    SnapshotError::Import(io::Error::other("it is damaged, or no tar file"))
}

/// Fails at the end of its stream. The library would take that for the end of the archive, but a whole one has a mark.
struct Guarded<'a> {
    stream: &'a mut dyn Read,
    allowance: &'a Cell<u64>,
}

impl Read for Guarded<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let count = self.stream.read(into)?;
        if count == 0 && !into.is_empty() {
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "it is cut short, or no tar file"));
        }
        let left = self.allowance.get().checked_sub(count as u64);
        self.allowance.set(left.ok_or(io::ErrorKind::InvalidData)?);
        Ok(count)
    }
}

/// Refuses data after the end mark, since a header that damage has zeroed looks like that mark.
fn check_only_padding(stream: &mut dyn Read) -> io::Result<()> {
    let mut block = [0; 4096];
    loop {
        let count = stream.read(&mut block)?;
        if count == 0 {
            return Ok(());
        }
        if !is_zeros(&block[..count]) {
            return Err(io::ErrorKind::InvalidData.into());
        }
    }
}

fn is_zeros(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0)
}

/// Drops the header that `tar --label` puts first. The library would fail at its blank size.
fn without_label<R: Read>(mut stream: R) -> io::Result<io::Chain<io::Cursor<Vec<u8>>, R>> {
    let mut header = tar::Header::new_old();
    stream.read_exact(header.as_mut_bytes())?;
    let is_label = header.entry_type().as_byte() == b'V' && is_zeros(&header.as_old().size);
    let first = if is_label { Vec::new() } else { header.as_bytes().to_vec() };
    Ok(io::Cursor::new(first).chain(stream))
}

/// Such an archive may hold only the files that have changed, and an import would remove the others.
fn check_not_incremental(entry: &mut Entry<'_, impl Read>) -> io::Result<()> {
    let mut is_incremental = entry.header().entry_type().as_byte() == b'D';
    if let Some(extensions) = entry.pax_extensions()? {
        is_incremental |= extensions.flatten().any(|extension| extension.key_bytes() == b"GNU.dumpdir");
    }
    if is_incremental {
        return Err(io::Error::other(
            "it is incremental (tar -g); unpack all its levels, and import the directory",
        ));
    }
    Ok(())
}

/// The library would take the map of such a file for its content.
fn check_not_pax_sparse(entry: &mut Entry<'_, impl Read>) -> io::Result<()> {
    let Some(extensions) = entry.pax_extensions()? else { return Ok(()) };
    if extensions.flatten().any(|extension| extension.key_bytes().starts_with(b"GNU.sparse.")) {
        return Err(io::Error::other(
            "it has sparse files in pax format; unpack it, and import the directory",
        ));
    }
    Ok(())
}

/// Stores an entry's content in chunks. Those of zeros become holes.
fn store(
    entry: &mut impl Read,
    content: &Content,
    chunks: &mut ChunkList,
    flush: &mut Flush,
) -> Result<Body, SnapshotError> {
    let mut length = 0;
    let first = chunks.count();
    let mut chunk = Vec::new();
    while entry.by_ref().take(CHUNK as u64).read_to_end(&mut chunk).map_err(unreadable)? > 0 {
        if !is_zeros(&chunk) {
            let digest = Digest::of(&chunk);
            let part = Part::Chunk { offset: length, length: chunk.len() as u64, digest };
            if !content.has(&part) {
                content.add_chunk(&part, &chunk, flush)?;
            }
            chunks.push(length, chunk.len() as u64, digest)?;
        }
        length += chunk.len() as u64;
        chunk.clear();
    }
    Ok(Body::File { length, chunks: first..chunks.count() })
}

impl Tree {
    /// Adds an entry. `file` is its body if it is a file.
    fn add(&mut self, entry: &Entry<'_, impl Read>, file: Body) -> io::Result<()> {
        let name = entry.path()?;
        let path = self.resolve(&name)?;
        // A restore leaves these alone, and so could not put others in their place.
        if [STAGE, "lost+found"].iter().any(|own| path.starts_with(self.paths.top().join(own))) {
            return Ok(());
        }

        let target = entry.link_name()?.unwrap_or_default().into_owned();
        let body = match entry.header().entry_type() {
            EntryType::Directory => Body::Folder,
            EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => file,
            EntryType::Symlink => {
                self.footprint.add(ENTRY_BYTES + target.as_os_str().len())?;
                Body::Symlink(target.into())
            }
            EntryType::Fifo => Body::Pipe,
            EntryType::Link => return self.add_hard_link(&path, &target),
            _ => return Err(io::Error::other(format!("{name:?} is no file, directory, link or pipe"))),
        };
        let node = self.push(Node::read(entry.header(), body)?)?;
        self.insert(&path, node)
    }

    fn add_hard_link(&mut self, path: &Path, target: &Path) -> io::Result<()> {
        let found = self.paths.get(&self.resolve(target)?);
        let Some(node) = found.filter(|node| !self.is_folder(*node)) else {
            let name = self.name_of(path);
            return Err(io::Error::other(format!("{name:?} is a hard link to {target:?}, which it lacks")));
        };
        // One of the two paths is held in full while the index is written.
        self.footprint.add(ENTRY_BYTES + path.as_os_str().len().max(target.as_os_str().len()))?;
        self.nodes[node].has_hard_links = true;
        self.insert(path, node)
    }

    fn resolve(&self, name: &Path) -> io::Result<PathBuf> {
        if name.components().any(|part| !matches!(part, Component::Normal(_) | Component::CurDir)) {
            return Err(io::Error::other(format!("the path {name:?} leads outside")));
        }
        let path: PathBuf = self.paths.top().join(name).components().collect();
        check_length(&path).map_err(io::Error::other)?;
        Ok(path)
    }

    /// Adds a node, and returns its number.
    fn push(&mut self, node: Node) -> io::Result<usize> {
        // A vector that doubles would waste up to half of its memory.
        if self.nodes.len() == self.nodes.capacity() {
            let more = (self.nodes.len() / 8).max(NODES_STEP_MIN);
            self.footprint.add(more * size_of::<Node>())?;
            self.nodes.reserve_exact(more);
        }
        self.nodes.push(node);
        Ok(self.nodes.len() - 1)
    }

    /// Gives a node a path. As with tar, a later entry replaces one of the same name.
    fn insert(&mut self, path: &Path, node: usize) -> io::Result<()> {
        if let Some(earlier) = self.paths.get(path) {
            if self.is_folder(earlier) != self.is_folder(node) {
                let name = self.name_of(path);
                return Err(io::Error::other(format!("{name:?} is both a directory and something else")));
            }
            // A folder keeps its number, by which its entries are found.
            if self.is_folder(node) {
                self.nodes.swap(earlier, node);
                return Ok(());
            }
        }

        if path != self.paths.top()
            && let Some(parent) = path.parent()
            && let Some(name) = path.file_name()
        {
            let folder = self.find_or_add_folder(parent, node)?;
            if !self.is_folder(folder) {
                let name = self.name_of(path);
                return Err(io::Error::other(format!("{name:?} lies below a link or a file")));
            }
            self.footprint.add(ENTRY_BYTES + name.len())?;
            self.paths.set_entry(folder, name, node);
        } else {
            self.paths.set_top(node);
        }
        Ok(())
    }

    /// Returns the node at `path`. If the stream has not listed one, adds a folder with the owner of the node `inside`.
    fn find_or_add_folder(&mut self, path: &Path, inside: usize) -> io::Result<usize> {
        if let Some(found) = self.paths.get(path) {
            return Ok(found);
        }
        let Node { user, group, mtime, .. } = self.nodes[inside];
        let folder = Node { user, group, mode: 0o755, mtime, has_hard_links: false, body: Body::Folder };
        let folder = self.push(folder)?;
        self.insert(path, folder)?;
        Ok(folder)
    }

    fn is_folder(&self, node: usize) -> bool {
        matches!(self.nodes[node].body, Body::Folder)
    }

    fn name_of<'a>(&self, path: &'a Path) -> &'a Path {
        path.trim_prefix(self.paths.top())
    }

    /// Refuses symbolic links that may lead outside, except those whose path and target are `is_expected`.
    pub(super) fn check_links(&self, is_expected: impl Fn(&Path, &Path) -> bool) -> io::Result<()> {
        for (path, node) in self.paths.all() {
            let Body::Symlink(target) = &self.nodes[node].body else { continue };
            let name = self.name_of(&path);
            if may_lead_outside(name, target) && !is_expected(&path, target) {
                return Err(io::Error::other(format!(
                    "the link {name:?} leads outside, to {target:?}, and the present state has no such link; \
                     if it is meant to, add --outside-links"
                )));
            }
        }
        Ok(())
    }
}

/// Whether a link at the path `name` in a tree may lead out of that tree.
fn may_lead_outside(name: &Path, target: &Path) -> bool {
    let parts = || target.components().filter(|part| *part != Component::CurDir);
    let ups = parts().take_while(|part| *part == Component::ParentDir).count();
    // After a name, which may be a link itself, `..` can lead anywhere.
    let only_descends = parts().skip(ups).all(|part| matches!(part, Component::Normal(_)));
    ups >= name.iter().count() || !only_descends
}
