//! Decrypts an encrypted release into slots of its own, which are never served to peers.
//!
//! They are in `components/NAME/decrypted/`, where a link with the name of the encrypted slot leads to each.

use std::fs::{self, File};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::time::Instant;

use groundswell_protocol::digest::Digest;
use groundswell_release::encryption::envelope::Envelope;
use groundswell_release::encryption::release::{DATA_FILE, Decrypter, KEYS_FILE};
use groundswell_secrets::keyring::Keyring;
use groundswell_storage::access::{open_for_passage, replace_link};
use groundswell_storage::slots::{Component, Slot, SlotError, Slots, StagingSource};

use crate::error::{WorkError, blocking};

const FOLDER: &str = "decrypted";
const INNER_NAME: &str = "files";

/// `None` for a release that is not encrypted.
fn link_of(slot: &Slot) -> Option<PathBuf> {
    let link = slot.path.parent()?.with_file_name(FOLDER).join(slot.path.file_name()?);
    slot.path.join(KEYS_FILE).exists().then_some(link)
}

/// The folder that programs use; `None` while it is not decrypted.
pub fn plain_files(slot: &Slot) -> Option<PathBuf> {
    let Some(link) = link_of(slot) else { return Some(slot.path.clone()) };
    Some(link.with_file_name(fs::read_link(&link).ok()?)).filter(|path| path.is_dir())
}

fn open_slots(folder: &Path) -> Result<Component, SlotError> {
    let slots = Slots::open(folder)?.component(INNER_NAME)?;
    [folder.to_owned(), folder.join(INNER_NAME), folder.join(INNER_NAME).join("slots")]
        .iter()
        .for_each(|path| open_for_passage(path));
    Ok(slots)
}

/// The slot with the path of its plain files. `name` is the version's, and `component` the folder of all its slots.
pub(crate) async fn decrypt(
    slot: Slot,
    name: &str,
    component: &Path,
    keyring: &Keyring,
) -> Result<Slot, WorkError> {
    if let Some(path) = plain_files(&slot) {
        return Ok(Slot { path, ..slot });
    }
    let failed =
        |why: &dyn std::fmt::Display| WorkError::Failed(format!("version {name} cannot be decrypted: {why}"));
    let keys = tokio::fs::read(slot.path.join(KEYS_FILE)).await.map_err(|error| failed(&error))?;
    let envelope = Envelope::parse(&keys).ok_or_else(|| failed(&"its keys are damaged"))?;
    let key = keyring
        .key(&envelope)
        .await
        .map_err(|why| WorkError::Blocked(format!("the encrypted release {name} {why}")))?;
    let folder = component.join(FOLDER);
    let link = link_of(&slot);
    let data = slot.path.join(DATA_FILE);
    let staged = blocking(move || -> Result<PathBuf, Box<dyn std::error::Error + Send + Sync>> {
        let reader =
            Decrypter::open(&Envelope::parse(&keys).ok_or("its keys are damaged")?, key, File::open(data)?)?;
        let source = StagingSource::Chunks { index: &reader.index, blobs: &|digest| reader.chunk(digest) };
        let slots = open_slots(&folder)?;
        if slots.has(&reader.digest) {
            // A slot that fails is built anew.
            let _ = slots.verify(&reader.digest);
        }
        let path = slots.stage(&reader.digest, reader.bytes, source, &|_| ControlFlow::Continue(()))?.path;
        replace_link(&link.ok_or("its slot is gone")?, path.strip_prefix(&folder)?)?;
        Ok(path)
    });
    Ok(Slot { path: staged.await?.map_err(|error| failed(&error))?, ..slot })
}

/// Has the files compared and rebuilt at the next start. Returns whether the version is encrypted.
pub(crate) fn forget(slots: &Component, tree: Digest) -> bool {
    let slot = slots.slots().into_iter().find(|slot| slot.tree == tree);
    slot.and_then(|slot| link_of(&slot)).is_some_and(|link| fs::remove_file(link).is_ok())
}

/// Removes what was decrypted from other slots than these.
pub(crate) async fn prune(component: &Path, slots: Vec<Slot>) -> Result<(), WorkError> {
    let folder = component.join(FOLDER);
    if !folder.exists() {
        return Ok(());
    }
    let pruned = blocking(move || {
        let inner = open_slots(&folder)?;
        let used: Vec<PathBuf> = slots.iter().filter_map(plain_files).collect();
        let keep: Vec<Digest> =
            inner.slots().iter().filter(|slot| used.contains(&slot.path)).map(|slot| slot.tree).collect();
        inner.remove_unused(&keep, Instant::now())?;
        let entries = fs::read_dir(&folder).into_iter().flatten().flatten().map(|entry| entry.path());
        entries.filter(|path| !path.exists()).for_each(|dangling| drop(fs::remove_file(dangling)));
        Ok::<_, SlotError>(())
    });
    Ok(pruned.await??)
}
