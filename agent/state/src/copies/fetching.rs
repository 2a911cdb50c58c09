//! Makes a snapshot on this machine from a copy that members keep.

#![cfg(target_os = "linux")]

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use groundswell_api::calls::Caller;
use groundswell_protocol::identity::NodeId;

use super::member::{Line, Member, with_line};
use super::store::{Source as _, transfer};
use super::{Cipher, CopyError, CopyStore, Head, StateCopy};
use crate::order::Made;
use crate::snapshots::{Foreign, Snapshots};

/// Where a copy arrives, in the data folder. It outlasts a failure, so that the next attempt resumes.
const INCOMING: &str = "incoming-copy";

/// Returns the store for a copy that is arriving.
pub fn incoming(data: &Path) -> CopyStore {
    CopyStore::new(data.join(INCOMING), None)
}

/// A copy that is to become one of these snapshots.
pub struct Fetch {
    pub data: PathBuf,
    pub snapshots: Snapshots,
    pub copy: StateCopy,
    /// Without any, the copy must have been sent to [`incoming`].
    pub holders: Vec<NodeId>,
    pub cipher: Cipher,
    /// The folders outside `data` in which the component may have state.
    pub allowed: Vec<PathBuf>,
}

impl Fetch {
    /// Fetches and decrypts the copy, and returns the snapshot's id. Only one fetch may run at a time.
    pub async fn run(self, caller: &impl Caller) -> Result<u64, CopyError> {
        with_line(caller, move |line| self.run_on(line)).await?
    }

    fn run_on(&self, line: &dyn Line) -> Result<u64, CopyError> {
        if let Some(id) = fetched_before(&self.snapshots, &self.copy.head) {
            return Ok(id);
        }
        let store = incoming(&self.data);
        if !self.holders.is_empty() {
            self.pull_intact(line, &store)?;
        }
        let id = import(&self.snapshots, &self.copy, &store, &self.cipher, &self.allowed)?;
        std::fs::remove_dir_all(self.data.join(INCOMING))?;
        Ok(id)
    }

    /// Pulls from one holder after another until the copy verifies. Goes round twice, since each holder may lack another
    /// part.
    fn pull_intact(&self, line: &dyn Line, store: &CopyStore) -> io::Result<()> {
        let mut problems = BTreeSet::new();
        for node in self.holders.iter().chain(&self.holders).copied() {
            let error = match transfer(&self.copy, &Member { line, node }, store, &mut drop) {
                Ok(()) => match store.verify(&self.copy.head, &self.cipher) {
                    Ok(()) => return Ok(()),
                    Err(error) => error.to_string(),
                },
                Err(error) => error.to_string(),
            };
            problems.insert(format!("from {}: {error}", node.short()));
        }
        Err(io::Error::other(Vec::from_iter(problems).join("; ")))
    }
}

/// Decrypts a copy that is in `from` into a snapshot under `data`, and returns the snapshot's id. It blocks.
pub fn unpack(
    data: &Path,
    copy: &StateCopy,
    from: &CopyStore,
    cipher: &Cipher,
    allowed: &[PathBuf],
) -> Result<u64, CopyError> {
    import(&Snapshots::new(data, copy.head.component.as_str()), copy, from, cipher, allowed)
}

fn import(
    snapshots: &Snapshots,
    copy: &StateCopy,
    from: &CopyStore,
    cipher: &Cipher,
    allowed: &[PathBuf],
) -> Result<u64, CopyError> {
    let head = &copy.head;
    let cipher = cipher.for_format(head.format());
    let mut allowed = allowed.to_vec();
    allowed.push(Path::new("state").join(head.component.as_str()));
    let foreign = Foreign {
        owner: head.owner,
        version: &head.version,
        made: head.into(),
        is_incomplete: head.is_incomplete,
        is_standby_copy: false,
    };

    let read = |name| from.decrypt(head, &name, &cipher).map_err(io::Error::from);
    let index = from.names(copy)?.into_iter().take(head.index_pieces as usize).map(read);
    Ok(snapshots.import(&foreign, &allowed, index, |digest| read(cipher.name(digest)))?.id)
}

/// Returns the id of an intact snapshot that was made from this copy already.
fn fetched_before(snapshots: &Snapshots, head: &Head) -> Option<u64> {
    let existing = snapshots.list().ok()?;
    let found = existing.iter().rfind(|snapshot| {
        // A standby's copy may be removed at any time.
        !snapshot.is_standby_copy
            && snapshot.copy_of == Some(head.owner)
            && Made::from(*snapshot) == Made::from(head)
    })?;
    snapshots.verify(found.id).ok()?;
    Some(found.id)
}
