//! Tests of detecting, restoring and salvaging files that a program changed in its slot.

use std::assert_matches;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::time::Duration;

use super::*;

/// Paths of the salvaged files, relative to their former slot.
fn salvaged_files(dir: &tempfile::TempDir) -> Vec<String> {
    let mut files = Vec::new();
    let mut unread = vec![dir.path().join("components/web/kept")];
    while let Some(directory) = unread.pop() {
        for entry in fs::read_dir(directory).into_iter().flatten().map(|entry| entry.unwrap().path()) {
            if entry.is_dir() {
                unread.push(entry);
            } else {
                let below = entry.strip_prefix(dir.path().join("components/web/kept")).unwrap();
                files.push(below.components().skip(1).collect::<PathBuf>().display().to_string());
            }
        }
    }
    files.sort();
    files
}

/// Changes a slot as a program might: overwrites at the same size, deletes, replaces and adds.
fn modify_slot(slot: &Path) {
    let settings = fs::read(slot.join("etc/deep/er/settings")).unwrap();
    fs::write(slot.join("etc/deep/er/settings"), vec![b'!'; settings.len()]).unwrap();
    fs::remove_dir(slot.join("etc/empty")).unwrap();
    fs::remove_file(slot.join("share/nothing")).unwrap();
    fs::remove_file(slot.join("bin/latest")).unwrap();
    symlink("elsewhere", slot.join("bin/latest")).unwrap();
    fs::create_dir_all(slot.join("uploads/deep")).unwrap();
    fs::write(slot.join("uploads/deep/picture"), "of somebody").unwrap();
    fs::create_dir(slot.join("bin/__pycache__")).unwrap();
    fs::write(slot.join("bin/__pycache__/server.pyc"), "compiled").unwrap();
}

/// Long enough for file timestamps to advance on any kernel.
const TICK: Duration = Duration::from_millis(30);

fn no_blobs(_: &Digest) -> io::Result<Option<Vec<u8>>> {
    Ok(None)
}

#[test]
fn scan_finds_changes_and_reports_none_for_an_intact_slot() {
    let dir = tempdir().unwrap();
    let component = open(&dir);
    let one = Version::numbered(1);
    let slot = one.stage_by_chunks(&component).unwrap().path;
    assert!(component.scan_for_changes().iter().all(|(_, changes)| changes.is_empty()));
    // Changes the ctime but not the content.
    fs::set_permissions(slot.join("share/data"), fs::Permissions::from_mode(0o644)).unwrap();
    assert!(component.scan_for_changes().iter().all(|(_, changes)| changes.is_empty()));

    modify_slot(&slot);
    // Found after a restart too.
    for component in [component, open(&dir)] {
        let (tree, changes) = component.scan_for_changes().remove(0);
        assert_eq!(tree, one.digest);
        let altered: Vec<&str> = changes.altered.iter().map(groundswell_delta::TreePath::as_str).collect();
        assert_eq!(altered, ["bin/latest", "etc/deep/er/settings", "etc/empty", "share/nothing"]);
        assert_eq!(changes.added, [Path::new("uploads")]);
        assert_eq!((changes.added_files, changes.added_bytes), (1, 11));
        assert_eq!(changes.caches, [Path::new("bin/__pycache__")]);
        assert!(
            changes.describe().contains("etc/deep/er/settings") && changes.describe().contains("uploads")
        );
    }
}

#[test]
fn a_scan_of_the_active_slot_reads_no_other() {
    let dir = tempdir().unwrap();
    let component = open(&dir);
    let versions = [1, 2].map(Version::numbered);
    for version in &versions {
        let slot = version.stage_by_chunks(&component).unwrap().path;
        fs::write(slot.join("upload"), "new").unwrap();
    }
    component.activate(&versions[1].digest).unwrap();
    component.scan_active_for_changes();
    let added = versions.map(|version| component.inventory(&version.digest).unwrap().changes().added.len());
    assert_eq!(added, [0, 1]);
}

#[test]
fn restore_brings_back_released_files_and_salvages_changes() {
    let dir = tempdir().unwrap();
    let component = open(&dir);
    let one = Version::numbered(1);
    let slot = one.stage_by_chunks(&component).unwrap().path;
    modify_slot(&slot);
    let lost = component.lost_chunks(&one.digest).unwrap();
    assert_eq!(lost.len(), 1, "the settings alone: {lost:?}");
    let error = component.restore(&one.digest, &no_blobs).unwrap_err();
    assert_matches!(error.to_driver_error(), DriverError::Unreachable(_), "{error}");
    assert!(slot.join("uploads").exists(), "nothing was touched");

    component.restore(&one.digest, &|digest| Ok(one.chunks.get(digest).cloned())).unwrap();
    one.assert_in(&slot);
    assert_eq!(salvaged_files(&dir), ["bin/latest", "etc/deep/er/settings", "uploads/deep/picture"]);
    assert_eq!(names(&dir).len(), 2);
    component.restore(&one.digest, &no_blobs).unwrap();
    assert!(component.scan_for_changes()[0].1.is_empty() && open(&dir).scan_for_changes()[0].1.is_empty());
}

#[test]
fn active_slot_is_restored_on_reactivation_but_not_on_restart() {
    let dir = tempdir().unwrap();
    let component = open(&dir);
    let one = Version::numbered(1);
    let slot = one.stage_by_chunks(&component).unwrap().path;
    component.activate(&one.digest).unwrap();
    modify_slot(&slot);
    component.activate(&one.digest).unwrap();
    assert!(slot.join("uploads").exists(), "a restart keeps what the program wrote");

    let blobs = |digest: &Digest| Ok(one.chunks.get(digest).cloned());
    component.restore(&one.digest, &blobs).unwrap();
    assert!(slot.join("uploads").exists() && slot.join("bin/__pycache__").exists(), "it still runs");
    component.activate(&one.digest).unwrap();
    one.assert_in(&slot);

    // An agent restart drops the pending repair; the release is then staged again.
    modify_slot(&slot);
    component.restore(&one.digest, &blobs).unwrap();
    let component = open(&dir);
    component.activate(&one.digest).unwrap();
    assert!(slot.join("uploads").exists());
    assert_eq!(names(&dir).len(), 2);
}

#[test]
fn revert_keeps_changes_in_the_slot() {
    let dir = tempdir().unwrap();
    let component = open(&dir);
    let one = Version::numbered(1);
    let two = Version::numbered(2);
    let slot = one.stage_by_chunks(&component).unwrap().path;
    two.stage_by_chunks(&component).unwrap();
    component.activate(&one.digest).unwrap();
    modify_slot(&slot);
    component.activate(&two.digest).unwrap();
    assert_eq!(component.revert_to(&one.digest).unwrap(), slot);
    assert!(slot.join("uploads/deep/picture").exists());
}

#[test]
fn chunks_of_changed_files_are_not_offered_but_intact_ones_stay_readable() {
    let dir = tempdir().unwrap();
    let slots = Slots::open(&dir.path().join("components")).unwrap();
    let component = slots.component("web").unwrap();
    let one = Version::sized(1, 300_000, 2_000_000);
    let slot = one.stage_by_chunks(&component).unwrap().path;
    let mut data = fs::read(slot.join("share/data")).unwrap();
    data[0] ^= 1;
    let offered = || one.chunks.keys().filter(|digest| slots.locate_chunk(digest).is_some()).count();
    assert_eq!(offered(), one.chunks.len());
    std::thread::sleep(TICK);
    fs::write(slot.join("share/data"), data).unwrap();
    let at_once = offered();
    slots.scan_for_changes();
    assert_eq!(at_once, offered());
    let offered = offered();
    let held = one.chunks.keys().filter(|digest| slots.holds_chunk(digest)).count();
    assert!(offered < held && held == one.chunks.len() - 1, "{offered}, {held} of {}", one.chunks.len());
}

#[test]
fn salvaged_files_outlive_their_slot_until_space_is_needed() {
    let dir = tempdir().unwrap();
    let component = open(&dir);
    let one = Version::numbered(1);
    let two = Version::numbered(2);
    let slot = one.stage_by_chunks(&component).unwrap().path;
    modify_slot(&slot);
    two.stage_by_chunks(&component).unwrap();
    component.remove_unused(&[], Instant::now()).unwrap();
    assert_eq!(names(&dir), [""; 0]);
    assert_eq!(salvaged_files(&dir), ["bin/latest", "etc/deep/er/settings", "uploads/deep/picture"]);
    let folder = dir.path().join("components/web/kept");
    assert_eq!(fs::read_dir(&folder).unwrap().count(), 1, "an untouched version leaves nothing");
    assert!(salvage::remove_oldest(&folder) && !salvage::remove_oldest(&folder));
    assert_eq!(fs::read_dir(&folder).unwrap().count(), 0);
}

#[test]
fn private_modes_are_staged_and_restored() {
    let dir = tempdir().unwrap();
    let component = open(&dir);
    let version = Version::new(&[
        ("keys/server", TestEntry::Private(0o600, b"secret".to_vec())),
        ("keys/shared", TestEntry::Private(0o440, b"secret".to_vec())),
        ("open", TestEntry::File(b"for all".to_vec())),
    ]);
    let slot = version.stage_by_chunks(&component).unwrap().path;
    let mode = |path: &str| fs::metadata(slot.join(path)).unwrap().permissions().mode() & 0o7777;
    let modes = || [mode("keys"), mode("keys/server"), mode("keys/shared"), mode("open")];
    assert_eq!(modes(), [0o755, 0o600, 0o440, 0o644]);
    component.verify(&version.digest).unwrap();

    fs::set_permissions(slot.join("keys/server"), fs::Permissions::from_mode(0o644)).unwrap();
    fs::set_permissions(slot.join("open"), fs::Permissions::from_mode(0o600)).unwrap();
    assert_eq!(component.scan_for_changes()[0].1.altered.len(), 1, "a program may close more");
    component.restore(&version.digest, &no_blobs).unwrap();
    assert_eq!(mode("keys/server"), 0o600);

    let next = Version::new(&[("keys/server", TestEntry::Private(0o600, b"another".to_vec()))]);
    let slot = next.stage_by_delta(&component, &version.digest, &next.delta_from(&version)).unwrap().path;
    assert_eq!(fs::metadata(slot.join("keys/server")).unwrap().permissions().mode() & 0o7777, 0o600);
}

/// The store drops the index of a release that was replaced. A rollback to other machines must still find it.
#[test]
fn a_slot_offers_its_index_beside_its_chunks() {
    let dir = tempdir().unwrap();
    let slots = Slots::open(&dir.path().join("components")).unwrap();
    let version = Version::numbered(1);
    version.stage_by_chunks(&slots.component("web").unwrap()).unwrap();

    let index = slots.locate_blob(&version.digest).unwrap();
    assert_eq!(fs::read(index.path).unwrap(), version.index);
    assert_eq!(index.bytes as usize, version.index.len());
    assert!(version.chunks.keys().all(|chunk| slots.locate_blob(chunk).is_some()));
    assert!(slots.locate_blob(&Version::numbered(2).digest).is_none());
}

#[test]
fn the_link_to_the_state_is_no_change_and_is_never_followed() {
    let dir = tempdir().unwrap();
    let state = tempdir().unwrap();
    let component = open(&dir);
    let one = Version::numbered(1);
    let slot = one.stage_by_chunks(&component).unwrap().path;
    fs::write(state.path().join("upload"), "kept").unwrap();
    symlink(state.path(), slot.join(groundswell_release::tree_files::STATE_LINK)).unwrap();
    assert!(component.scan_for_changes()[0].1.is_empty());
    component.verify(&one.digest).unwrap();

    open(&dir).remove_unused(&[], Instant::now()).unwrap();
    assert!(!slot.exists() && state.path().join("upload").exists());
}
