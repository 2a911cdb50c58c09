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
/// The decrypted slots are a store of their own, with one component of this name.
const INNER_NAME: &str = "files";

/// Returns where the link to a slot's decrypted files belongs, or `None` if the release is not encrypted.
fn link_of(slot: &Slot) -> Option<PathBuf> {
    let link = slot.path.parent()?.with_file_name(FOLDER).join(slot.path.file_name()?);
    slot.path.join(KEYS_FILE).exists().then_some(link)
}

/// Returns the folder that programs use, or `None` if it has yet to be decrypted.
pub fn plain_files(slot: &Slot) -> Option<PathBuf> {
    let Some(link) = link_of(slot) else { return Some(slot.path.clone()) };
    let target = fs::read_link(&link).ok()?;
    let files = link.with_file_name(target);
    files.is_dir().then_some(files)
}

fn open_slots(folder: &Path) -> Result<Component, SlotError> {
    let slots = Slots::open(folder)?.component(INNER_NAME)?;
    open_for_passage(folder);
    open_for_passage(&folder.join(INNER_NAME));
    open_for_passage(&folder.join(INNER_NAME).join("slots"));
    Ok(slots)
}

/// Returns the slot with the path of its plain files, and decrypts them first if need be. `name` is the version's,
/// and `component` the folder of all its slots.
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
        // An envelope borrows its bytes, so this thread parses them again.
        let envelope = Envelope::parse(&keys).ok_or("its keys are damaged")?;
        let reader = Decrypter::open(&envelope, key, File::open(data)?)?;
        let source = StagingSource::Chunks { index: &reader.index, blobs: &|digest| reader.chunk(digest) };
        let slots = open_slots(&folder)?;
        if slots.has(&reader.digest) {
            // A slot that fails is built anew.
            let _ = slots.verify(&reader.digest);
        }
        let path = slots.stage(&reader.digest, reader.bytes, source, &|_| ControlFlow::Continue(()))?.path;

        let link = link.ok_or("its slot is gone")?;
        replace_link(&link, path.strip_prefix(&folder)?)?;
        Ok(path)
    });
    let path = staged.await?.map_err(|error| failed(&error))?;
    Ok(Slot { path, ..slot })
}

/// Removes the link to a version's decrypted files, so that the next start compares and rebuilds them. Returns
/// whether there was one.
pub(crate) fn forget(slots: &Component, tree: Digest) -> bool {
    let Some(slot) = slots.slots().into_iter().find(|slot| slot.tree == tree) else { return false };
    let Some(link) = link_of(&slot) else { return false };
    fs::remove_file(link).is_ok()
}

/// Removes what was decrypted from other slots than these.
pub(crate) async fn prune(component: &Path, slots: Vec<Slot>) -> Result<(), WorkError> {
    let folder = component.join(FOLDER);
    if folder.exists() {
        blocking(move || remove_unused(&folder, &slots)).await??;
    }
    Ok(())
}

fn remove_unused(folder: &Path, slots: &[Slot]) -> Result<(), SlotError> {
    let decrypted = open_slots(folder)?;
    let used: Vec<PathBuf> = slots.iter().filter_map(plain_files).collect();
    let keep: Vec<Digest> =
        decrypted.slots().iter().filter(|slot| used.contains(&slot.path)).map(|slot| slot.tree).collect();
    decrypted.remove_unused(&keep, Instant::now())?;
    remove_dangling_links(folder);
    Ok(())
}

fn remove_dangling_links(folder: &Path) {
    let Ok(entries) = fs::read_dir(folder) else { return };
    for entry in entries.filter_map(Result::ok) {
        let path = entry.path();
        if !path.exists() {
            // What fails is tried again next time.
            let _ = fs::remove_file(path);
        }
    }
}
