//! An in-memory tree of files for tests and fuzzing.

use std::collections::BTreeMap;
use std::io::{self, Write};

use crate::access::{Listed, ListedKind, ReadTree, WriteTree};
use crate::tree::{Private, TreePath};

/// Directories and links have empty content.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct MemoryTree {
    pub(crate) entries: BTreeMap<TreePath, (ListedKind, Vec<u8>)>,
    /// Permissions of entries that are not world-readable.
    pub(crate) private: BTreeMap<TreePath, Private>,
    /// Entries created, whether or not they were finished.
    pub(crate) created: usize,
    /// Simulates a full disk: writing a file past this size fails.
    pub(crate) capacity: Option<usize>,
}

pub(crate) fn path(text: &str) -> TreePath {
    TreePath::new(text).unwrap()
}

impl MemoryTree {
    /// Adds a file and the directories that it needs.
    pub(crate) fn with(mut self, text: &str, content: impl Into<Vec<u8>>) -> Self {
        let mut parent = path(text);
        while let Some(above) = parent.parent().map(path) {
            self.entries.insert(above.clone(), (ListedKind::Directory, Vec::new()));
            parent = above;
        }
        let kind = ListedKind::File { executable: false };
        self.entries.insert(path(text), (kind, content.into()));
        self
    }

    #[cfg(test)]
    pub(crate) fn with_mode(mut self, text: &str, mode: u32) -> Self {
        let path = path(text);
        let private = match self.entries.get_mut(&path) {
            Some((ListedKind::File { executable }, _)) => {
                *executable = mode & 0o100 != 0;
                Private::of_file(mode)
            }
            Some((ListedKind::Directory, _)) => Private::of_directory(mode),
            _ => None,
        };
        self.private.extend(private.map(|private| (path, private)));
        self
    }

    pub(crate) fn with_link(mut self, text: &str, target: &str) -> Self {
        let target = target.to_owned();
        self.entries.insert(path(text), (ListedKind::Symlink { target }, Vec::new()));
        self
    }
}

impl ReadTree for MemoryTree {
    type File = Vec<u8>;

    fn list(&self) -> io::Result<Vec<Listed>> {
        let listed = self.entries.iter().rev().map(|(path, (kind, _))| Listed {
            path: path.clone(),
            kind: kind.clone(),
            private: self.private.get(path).copied(),
        });
        Ok(listed.collect())
    }

    fn open(&self, path: &TreePath) -> io::Result<Self::File> {
        match self.entries.get(path) {
            Some((ListedKind::File { .. }, content)) => Ok(content.clone()),
            _ => Err(io::ErrorKind::NotFound.into()),
        }
    }
}

pub(crate) struct PendingFile {
    path: TreePath,
    kind: ListedKind,
    content: Vec<u8>,
    capacity: Option<usize>,
}

impl Write for PendingFile {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        if self.capacity.is_some_and(|capacity| self.content.len() + buffer.len() > capacity) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.content.write(buffer)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl WriteTree for MemoryTree {
    type File = PendingFile;

    fn directory(&mut self, path: &TreePath, private: Option<Private>) -> io::Result<()> {
        self.created += 1;
        self.private.extend(private.map(|private| (path.clone(), private)));
        self.entries.insert(path.clone(), (ListedKind::Directory, Vec::new()));
        Ok(())
    }

    fn symlink(&mut self, path: &TreePath, target: &str) -> io::Result<()> {
        self.created += 1;
        let target = target.to_owned();
        self.entries.insert(path.clone(), (ListedKind::Symlink { target }, Vec::new()));
        Ok(())
    }

    fn create(
        &mut self,
        path: &TreePath,
        executable: bool,
        private: Option<Private>,
    ) -> io::Result<PendingFile> {
        self.created += 1;
        self.private.extend(private.map(|private| (path.clone(), private)));
        Ok(PendingFile {
            path: path.clone(),
            kind: ListedKind::File { executable },
            content: Vec::new(),
            capacity: self.capacity,
        })
    }

    fn finish(&mut self, file: PendingFile) -> io::Result<()> {
        self.entries.insert(file.path, (file.kind, file.content));
        Ok(())
    }
}
