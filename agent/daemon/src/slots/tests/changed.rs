//! Tests of detecting, restoring and salvaging files that a program changed in its slot.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::time::Duration;

use super::*;

/// Paths of the salvaged files, relative to their former slot.
fn kept(room: &tempfile::TempDir) -> Vec<String> {
    let mut files = Vec::new();
    let mut unread = vec![room.path().join("components/web/kept")];
    while let Some(directory) = unread.pop() {
        for entry in fs::read_dir(directory).into_iter().flatten().map(|entry| entry.unwrap().path()) {
            if entry.is_dir() {
                unread.push(entry);
            } else {
                let below = entry.strip_prefix(room.path().join("components/web/kept")).unwrap();
                files.push(below.components().skip(1).collect::<PathBuf>().display().to_string());
            }
        }
    }
    files.sort();
    files
}

/// Changes a slot as a program might: overwrites at the same size, deletes, replaces and adds.
fn spoil(slot: &Path) {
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
fn what_a_program_changed_is_found_and_an_untouched_slot_is_not_suspected() {
    let room = tempdir().unwrap();
    let component = open(&room);
    let one = Version::numbered(1);
    let slot = one.stage_by_chunks(&component).unwrap().path;
    assert!(component.review().iter().all(|(_, changes)| changes.is_empty()));
    // Changes the ctime but not the content.
    fs::set_permissions(slot.join("share/data"), fs::Permissions::from_mode(0o644)).unwrap();
    assert!(component.review().iter().all(|(_, changes)| changes.is_empty()));

    spoil(&slot);
    // Found after a restart too.
    for component in [component, open(&room)] {
        let (tree, changes) = component.review().remove(0);
        assert_eq!(tree, one.digest);
        let altered: Vec<&str> = changes.altered.iter().map(groundswell_delta::TreePath::as_str).collect();
        assert_eq!(altered, ["bin/latest", "etc/deep/er/settings", "etc/empty", "share/nothing"]);
        assert_eq!(changes.added, [Path::new("uploads")]);
        assert_eq!((changes.added_files, changes.added_bytes), (1, 11));
        assert_eq!(changes.caches, [Path::new("bin/__pycache__")]);
        assert!(changes.words().contains("etc/deep/er/settings") && changes.words().contains("uploads"));
    }
}

#[test]
fn a_version_begins_again_with_its_own_files_and_what_was_written_is_kept() {
    let room = tempdir().unwrap();
    let component = open(&room);
    let one = Version::numbered(1);
    let slot = one.stage_by_chunks(&component).unwrap().path;
    spoil(&slot);
    let lost = component.lost_chunks(&one.digest).unwrap();
    assert_eq!(lost.len(), 1, "the settings alone: {lost:?}");
    let error = component.restore(&one.digest, &no_blobs).unwrap_err();
    assert!(matches!(error.trouble(), Trouble::Unreachable(_)), "{error}");
    assert!(slot.join("uploads").exists(), "nothing was touched");

    component.restore(&one.digest, &|digest| Ok(one.chunks.get(digest).cloned())).unwrap();
    one.assert_in(&slot);
    assert_eq!(kept(&room), ["bin/latest", "etc/deep/er/settings", "uploads/deep/picture"]);
    assert_eq!(names(&room).len(), 2);
    component.restore(&one.digest, &no_blobs).unwrap();
    assert!(component.review()[0].1.is_empty() && open(&room).review()[0].1.is_empty());
}

#[test]
fn the_files_of_a_running_version_are_restored_when_it_is_activated_anew_and_not_by_a_restart() {
    let room = tempdir().unwrap();
    let component = open(&room);
    let one = Version::numbered(1);
    let slot = one.stage_by_chunks(&component).unwrap().path;
    component.activate(&one.digest).unwrap();
    spoil(&slot);
    component.activate(&one.digest).unwrap();
    assert!(slot.join("uploads").exists(), "a restart keeps what the program wrote");

    let blobs = |digest: &Digest| Ok(one.chunks.get(digest).cloned());
    component.restore(&one.digest, &blobs).unwrap();
    assert!(slot.join("uploads").exists() && slot.join("bin/__pycache__").exists(), "it still runs");
    component.activate(&one.digest).unwrap();
    one.assert_in(&slot);

    // An agent restart drops the pending repair; the release is then staged again.
    spoil(&slot);
    component.restore(&one.digest, &blobs).unwrap();
    let component = open(&room);
    component.activate(&one.digest).unwrap();
    assert!(slot.join("uploads").exists());
    assert_eq!(names(&room).len(), 2);
}

#[test]
fn going_back_is_to_the_folder_as_the_version_left_it() {
    let room = tempdir().unwrap();
    let component = open(&room);
    let (one, two) = (Version::numbered(1), Version::numbered(2));
    let slot = one.stage_by_chunks(&component).unwrap().path;
    two.stage_by_chunks(&component).unwrap();
    component.activate(&one.digest).unwrap();
    spoil(&slot);
    component.activate(&two.digest).unwrap();
    assert_eq!(component.revert_to(&one.digest).unwrap(), slot);
    assert!(slot.join("uploads/deep/picture").exists());
}

#[test]
fn chunks_of_changed_files_are_not_offered_and_those_that_were_spared_count_as_here() {
    let room = tempdir().unwrap();
    let slots = Slots::open(&room.path().join("components")).unwrap();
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
    slots.review();
    assert_eq!(at_once, offered());
    let offered = offered();
    let held = one.chunks.keys().filter(|digest| slots.holds_chunk(digest)).count();
    assert!(offered < held && held == one.chunks.len() - 1, "{offered}, {held} of {}", one.chunks.len());
}

#[test]
fn what_a_program_wrote_outlives_its_version_until_the_room_is_needed() {
    let room = tempdir().unwrap();
    let component = open(&room);
    let (one, two) = (Version::numbered(1), Version::numbered(2));
    let slot = one.stage_by_chunks(&component).unwrap().path;
    spoil(&slot);
    two.stage_by_chunks(&component).unwrap();
    component.collect(&[], Instant::now()).unwrap();
    assert_eq!(names(&room), [""; 0]);
    assert_eq!(kept(&room), ["bin/latest", "etc/deep/er/settings", "uploads/deep/picture"]);
    let folder = room.path().join("components/web/kept");
    assert_eq!(fs::read_dir(&folder).unwrap().count(), 1, "an untouched version leaves nothing");
    assert!(kept::make_room(&folder) && !kept::make_room(&folder));
    assert_eq!(fs::read_dir(&folder).unwrap().count(), 0);
}

#[test]
fn what_is_not_for_everybody_arrives_so_and_is_closed_again() {
    let room = tempdir().unwrap();
    let component = open(&room);
    let version = Version::new(&[
        ("keys/server", Thing::Private(0o600, b"secret".to_vec())),
        ("keys/shared", Thing::Private(0o440, b"secret".to_vec())),
        ("open", Thing::File(b"for all".to_vec())),
    ]);
    let slot = version.stage_by_chunks(&component).unwrap().path;
    let mode = |path: &str| fs::metadata(slot.join(path)).unwrap().permissions().mode() & 0o7777;
    let modes = || [mode("keys"), mode("keys/server"), mode("keys/shared"), mode("open")];
    assert_eq!(modes(), [0o755, 0o600, 0o440, 0o644]);
    component.verify(&version.digest).unwrap();

    fs::set_permissions(slot.join("keys/server"), fs::Permissions::from_mode(0o644)).unwrap();
    fs::set_permissions(slot.join("open"), fs::Permissions::from_mode(0o600)).unwrap();
    assert_eq!(component.review()[0].1.altered.len(), 1, "a program may close more");
    component.restore(&version.digest, &no_blobs).unwrap();
    assert_eq!(mode("keys/server"), 0o600);

    let next = Version::new(&[("keys/server", Thing::Private(0o600, b"another".to_vec()))]);
    let slot = next.stage_by_delta(&component, &version.digest, &next.delta_from(&version)).unwrap().path;
    assert_eq!(fs::metadata(slot.join("keys/server")).unwrap().permissions().mode() & 0o7777, 0o600);
}
