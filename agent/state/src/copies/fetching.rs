//! Makes a snapshot on this machine from a copy that members keep.

#![cfg(target_os = "linux")]

use std::io;
use std::path::{Path, PathBuf};

use groundswell_api::calls::Caller;
use groundswell_protocol::identity::NodeId;
use groundswell_storage::blocking;

use super::transfer::pull;
use super::{Cipher, CopyStore, Head, StateCopy};
use crate::snapshots::Snapshots;

/// Where a copy arrives, in the data folder. It outlasts a failure, so that the next attempt resumes.
const INCOMING: &str = "incoming-copy";

/// Returns the store for a copy that is arriving.
pub fn incoming(data: &Path) -> CopyStore {
    CopyStore::new(data.join(INCOMING), None)
}

/// Fetches a copy from the members in `holders`, decrypts it into a snapshot, and returns the snapshot's id. Without
/// `holders`, the copy must have been sent to [`incoming`]. `allowed` are the folders outside `data` in which the
/// component may have state. Only one fetch may run at a time.
pub async fn fetch(
    caller: &impl Caller,
    data: &Path,
    copy: &StateCopy,
    holders: &[NodeId],
    cipher: Cipher,
    mut allowed: Vec<PathBuf>,
) -> io::Result<u64> {
    let snapshots = Snapshots::new(data, copy.head.component.as_str());
    let head = copy.head.clone();
    if let Some(id) = blocking(move || Ok(fetched_before(&snapshots, &head))).await? {
        return Ok(id);
    }

    let store = incoming(data);
    if !holders.is_empty() {
        pull_intact(caller, copy, holders, &store, &cipher).await?;
    }

    let data = data.to_owned();
    let head = copy.head.clone();
    allowed.push(Path::new("state").join(head.component.as_str()));
    blocking(move || {
        let read = |name| store.decrypt(&head, &name, &cipher);
        let index = store.names(&head)?.into_iter().take(head.index_pieces as usize).map(read);
        let imported = Snapshots::new(&data, head.component.as_str()).import(
            head.owner,
            &head.version,
            head.unix_ms,
            &allowed,
            index,
            |digest| read(cipher.name(digest)),
        );
        let id = imported.map_err(io::Error::other)?.id;
        std::fs::remove_dir_all(data.join(INCOMING))?;
        Ok(id)
    })
    .await
}

/// Returns the id of an intact snapshot that was made from this copy already.
fn fetched_before(snapshots: &Snapshots, head: &Head) -> Option<u64> {
    let existing = snapshots.list().ok()?;
    let found = existing
        .iter()
        .rfind(|snapshot| snapshot.copy_of == Some(head.owner) && snapshot.unix_ms == head.unix_ms)?;
    snapshots.verify(found.id).ok()?;
    Some(found.id)
}

/// Pulls from one holder after another until the copy verifies. Goes round twice, since each holder may lack another
/// part.
async fn pull_intact(
    caller: &impl Caller,
    copy: &StateCopy,
    holders: &[NodeId],
    store: &CopyStore,
    cipher: &Cipher,
) -> io::Result<()> {
    let mut problems = std::collections::BTreeSet::new();
    for holder in holders.iter().chain(holders) {
        let pulled = async {
            pull(caller, *holder, copy, store, drop).await?;
            let store = store.clone();
            let head = copy.head.clone();
            let cipher = cipher.clone();
            blocking(move || store.verify(&head, &cipher)).await
        };
        let Err(error) = pulled.await else { return Ok(()) };
        problems.insert(format!("from {}: {error}", holder.short()));
    }
    Err(io::Error::other(Vec::from_iter(problems).join("; ")))
}
