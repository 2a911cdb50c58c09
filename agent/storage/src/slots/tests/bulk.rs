//! Tests of the small files that versions share in folders with very many.

use std::os::unix::fs::MetadataExt;

use tempfile::TempDir;

use super::*;
use crate::slots::FileAccess::{ReadOnly, Writable};
use crate::slots::bulk::BULK_ENTRIES_MIN;
use crate::store::blobs::{BlobStore, StoreLimits};

/// Returns a version in which `modules/0` and `app` depend on the number.
fn version(number: u8) -> Version {
    let names: Vec<String> = (1..BULK_ENTRIES_MIN).map(|file| format!("modules/{file}")).collect();
    let mut entries: Vec<_> =
        names.iter().map(|name| (name.as_str(), TestEntry::File(name.clone().into_bytes()))).collect();
    entries.extend([
        ("app", TestEntry::File(vec![number])),
        ("modules/0", TestEntry::File(vec![number; 2])),
        ("modules/private", TestEntry::Private(0o600, b"private".to_vec())),
        ("source/page", TestEntry::File(b"page".to_vec())),
    ]);
    Version::new(&entries)
}

struct Machine {
    slots: Slots,
    store: BlobStore,
    web: Component,
    _dir: TempDir,
}

impl Machine {
    fn new() -> Self {
        let dir = tempdir().unwrap();
        let store = BlobStore::open(&dir.path().join("blobs"), StoreLimits { total_bytes: 1 << 30 }).unwrap();
        let slots = Slots::open(&dir.path().join("components")).unwrap();
        Self { web: slots.component("web").unwrap(), slots, store, _dir: dir }
    }

    fn install_from(&self, version: &Version, source: StagingSource<'_>, access: FileAccess) -> PathBuf {
        let sharing = Sharing { access, slots: &self.slots, store: &self.store };
        let progress = |_| ControlFlow::Continue(());
        self.web.stage_sharing(&version.digest, version.tree.bytes(), source, sharing, &progress).unwrap();
        self.web.verify(&version.digest).unwrap();
        self.web.activate(&version.digest).unwrap()
    }

    fn install(&self, version: &Version, access: FileAccess) -> PathBuf {
        let blobs = |chunk: &Digest| Ok(version.chunks.get(chunk).cloned());
        self.install_from(version, StagingSource::Chunks { index: &version.index, blobs: &blobs }, access)
    }
}

fn is_shared(slot: &Path, file: &str) -> bool {
    slot.join(file).metadata().unwrap().nlink() > 1
}

/// Changes a file but not its size or modification time, and waits until its ctime is later than the slot's index.
fn edit_unseen(slot: &Path, file: &str) {
    let path = slot.join(file);
    let before = path.metadata().unwrap();
    let ctime = |path: &Path| path.metadata().map(|found| (found.ctime(), found.ctime_nsec())).unwrap();
    loop {
        fs::write(&path, vec![b'x'; before.len().try_into().unwrap()]).unwrap();
        fs::File::open(&path).unwrap().set_modified(before.modified().unwrap()).unwrap();
        if ctime(&path) > ctime(&slot.with_extension("tree")) {
            return;
        }
    }
}

#[test]
fn only_unchanged_public_files_of_a_large_folder_are_linked() {
    let machine = Machine::new();
    let [one, two, three] = [1, 2, 3].map(version);
    machine.install(&one, ReadOnly);
    let delta = two.delta_from(&one);
    let steps = [DeltaSource {
        tree: two.digest,
        tree_bytes: two.tree.bytes(),
        delta: &delta,
        delta_bytes: delta.len() as u64,
    }];
    let source = StagingSource::Deltas { old: one.digest, steps: &steps, cancelled: None };
    let second = machine.install_from(&two, source, ReadOnly);
    assert!(is_shared(&second, "modules/1"));
    for file in ["app", "modules/0", "modules/private", "source/page"] {
        assert!(!is_shared(&second, file), "{file}");
    }
    assert!(machine.web.inventory(&one.digest).unwrap().locate(&Digest::of(b"modules/1")).is_some());
    assert!(machine.web.scan_for_changes().iter().all(|(_, changes)| changes.is_empty()));

    // Removing a link changes the ctime too.
    fs::remove_file(second.with_file_name(layout::short_name(&one.digest)).join("modules/1")).unwrap();
    assert!(is_shared(&machine.install(&three, ReadOnly), "modules/1"));
}

#[test]
fn a_file_that_was_altered_in_the_version_before_is_written_anew() {
    let machine = Machine::new();
    let first = machine.install(&version(1), ReadOnly);
    fs::write(first.join("modules/1"), "modules/x").unwrap();
    fs::set_permissions(first.join("modules/2"), fs::Permissions::from_mode(0o666)).unwrap();
    fs::remove_file(first.join("modules/3")).unwrap();
    edit_unseen(&first, "modules/4");

    let second = machine.install(&version(2), ReadOnly);
    let shared = [1, 2, 3, 4, 5].map(|file| is_shared(&second, &format!("modules/{file}")));
    assert_eq!(shared, [false, false, false, false, true]);

    edit_unseen(&second, "modules/5");
    for (_, changes) in machine.web.scan_for_changes() {
        assert!(changes.altered.iter().any(|path| path.as_str() == "modules/5"));
    }
}

#[test]
fn a_version_whose_program_can_write_shares_nothing() {
    let machine = Machine::new();
    let [one, two, three, four, five] = [1, 2, 3, 4, 5].map(version);
    machine.install(&one, ReadOnly);
    assert!(!is_shared(&machine.install(&two, Writable), "modules/1"));
    assert!(!is_shared(&machine.install(&three, ReadOnly), "modules/1"));

    let fourth = machine.install(&four, ReadOnly);
    assert!(is_shared(&fourth, "modules/1"));
    machine.web.stop_sharing(&four.digest).unwrap();
    machine.web.verify(&four.digest).unwrap();
    machine.install(&five, ReadOnly);
    assert!(!is_shared(&fourth, "modules/0") && !is_shared(&fourth, "modules/1"));
}
