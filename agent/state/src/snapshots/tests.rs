//! Snapshots of real folders. With `TMPDIR` on XFS or btrfs they use reflinks.

use std::assert_matches;
use std::collections::BTreeMap;
use std::fs::Permissions;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, lchown, symlink};

use rustix::fs::{CWD, FileType, Mode, XattrFlags, mknodat, setxattr};

use super::*;

struct Machine {
    data: tempfile::TempDir,
    state: PathBuf,
    snapshots: Snapshots,
}

impl Machine {
    fn new() -> Self {
        let data = tempfile::tempdir().unwrap();
        let state = data.path().join("state");
        fs::create_dir(&state).unwrap();
        Self { snapshots: Snapshots::new(data.path(), "web"), state, data }
    }

    fn write(&self, path: impl AsRef<Path>, bytes: impl AsRef<[u8]>) -> PathBuf {
        let path = self.state.join(path);
        fs::create_dir_all(parent(&path)).unwrap();
        fs::write(&path, bytes).unwrap();
        path
    }

    fn create(&self, folders: &[&str]) -> Result<Snapshot, SnapshotError> {
        let folders: Vec<_> = folders.iter().map(|folder| self.state.join(folder)).collect();
        self.snapshots.create(&folders, "1.0", Reason::Switch)
    }

    fn snapshot(&self) -> Snapshot {
        self.create(&[""]).unwrap()
    }

    fn draft(&self) -> Draft {
        self.snapshots.draft(std::slice::from_ref(&self.state), "1.0", Reason::Scheduled).unwrap()
    }

    fn chunks(&self) -> usize {
        picture(&self.snapshots.store(Format::Packed)).len()
    }
}

fn noise(length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    blake3::Hasher::new().finalize_xof().fill(&mut bytes);
    bytes
}

/// All that is kept of each entry below `folder`.
fn picture(folder: &Path) -> BTreeMap<PathBuf, String> {
    let mut all = BTreeMap::new();
    for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        let found = path.symlink_metadata().unwrap();
        let content = found.is_file().then(|| blake3::hash(&fs::read(&path).unwrap()));
        let mut colour = [0_u8; 3];
        let _ = rustix::fs::lgetxattr(&path, "user.colour", &mut colour[..]);
        let numbers = (found.mode(), found.uid(), found.gid(), found.nlink(), found.modified(), colour);
        all.insert(path.clone(), format!("{numbers:?} {content:?} {:?}", path.read_link().ok()));
        if found.is_dir() {
            all.extend(picture(&path));
        }
    }
    all
}

#[test]
fn every_kind_of_entry_comes_back_as_it_was() {
    let machine = Machine::new();
    let at = |name: &str| machine.state.join(name);
    let file = machine.write("read-only/deep/file", noise(9_000_000));
    let outside = machine.write("../outside/file", "before");
    machine.write(index::to_path(b"\xff\n"), "");
    // These two need root, and a file system with extended attributes.
    let _ = lchown(&file, Some(1234), Some(5678));
    let _ = setxattr(&file, "user.colour", b"red", XattrFlags::empty());
    fs::set_permissions(&file, Permissions::from_mode(0o4750)).unwrap();
    fs::set_permissions(at("read-only"), Permissions::from_mode(0o555)).unwrap();
    fs::hard_link(&file, at("second")).unwrap();
    fs::create_dir(at("empty")).unwrap();
    symlink("../outside", at("link")).unwrap();
    mknodat(CWD, at("pipe"), FileType::Fifo, Mode::RWXU, 0).unwrap();
    let sparse = File::create(at("sparse")).unwrap();
    sparse.set_len(32 << 20).and_then(|()| sparse.write_all_at(b"middle", 9_999_999)).unwrap();
    let before = picture(&machine.state);
    mknodat(CWD, at("socket"), FileType::Socket, Mode::RWXU, 0).unwrap();

    let id = machine.snapshot().id;
    for path in [&file, &outside, &at("empty/new")] {
        fs::write(path, "after").unwrap();
    }
    machine.snapshots.verify(id).unwrap();
    machine.snapshots.restore(id).unwrap();
    assert_eq!(picture(&machine.state), before);
    assert_eq!(fs::read(outside).unwrap(), b"after");
    assert!(at("sparse").metadata().unwrap().blocks() < 8_192);
    assert_eq!(machine.snapshots.root.metadata().unwrap().mode() & 0o077, 0);
    // Its read-only folders would outlast a user who is not root.
    fs::rename(&machine.state, machine.data.path().join(folder::STAGE)).unwrap();
    folder::remove_stage(&groundswell_storage::beneath::Handle::open_trusted(machine.data.path()).unwrap())
        .unwrap();
}

#[test]
fn shifted_content_is_stored_once() {
    let machine = Machine::new();
    machine.write("db", noise(10 << 20));
    machine.snapshot();
    machine.write("db", [&b"inserted"[..], &noise(10 << 20)].concat());
    assert!(machine.snapshot().added_bytes <= 1 << 20);
}

#[test]
fn skipped_files_outlive_the_earlier_snapshot_and_a_kept_mtime_hides_nothing() {
    let mut machine = Machine::new();
    machine.snapshots.settle_time = Duration::ZERO;
    machine.write("same", noise(900_000));
    let path = machine.write("changed", "one");
    let first = machine.snapshot();
    let old = path.metadata().unwrap();
    while index::Stamp::of(&path.metadata().unwrap()) == index::Stamp::of(&old) {
        File::open(machine.write("changed", "two")).unwrap().set_modified(old.modified().unwrap()).unwrap();
    }
    let second = machine.snapshot();
    let before = picture(&machine.state);
    machine.snapshots.remove(first.id).unwrap();
    fs::remove_dir_all(&machine.state).unwrap();
    machine.snapshots.restore(second.id).unwrap();
    assert_eq!(picture(&machine.state), before);
}

#[test]
fn damage_is_found_changes_no_state_and_is_not_inherited() {
    for victim in ["index", "content"] {
        let machine = Machine::new();
        machine.write("db", noise(900_000));
        let snapshot = machine.snapshot();
        machine.snapshots.verify(1).unwrap();
        let path = match victim {
            "index" => machine.snapshots.folder(1).join(index::PACKED_FILE),
            _ if snapshot.reflinked_bytes > 0 => machine.snapshots.folder(1).join("1"),
            _ => picture(&machine.snapshots.store(Format::Packed)).pop_first().unwrap().0,
        };
        File::options().write(true).open(path).unwrap().write_all_at(b"rot", 20).unwrap();
        machine.write("newer", "data");
        let before = picture(&machine.state);
        assert_matches!(machine.snapshots.restore(1), Err(SnapshotError::Damaged { .. }));
        assert_matches!(machine.snapshots.verify(1), Err(SnapshotError::Damaged { .. }));
        assert_eq!(picture(&machine.state), before);
        machine.snapshots.verify(machine.snapshot().id).unwrap();
    }
}

#[test]
fn pruning_spares_new_pinned_and_manual_ones_and_ids_do_not_repeat() {
    let machine = Machine::new();
    assert!(machine.snapshots.prune(0, &[]).unwrap().is_empty());
    machine.snapshots.create(&[], "1.0", Reason::Manual).unwrap();
    for number in 2..=5 {
        machine.write("db", [number]);
        machine.snapshot();
    }
    assert_eq!(machine.snapshots.prune(1, &[3]).unwrap(), [4, 2]);
    assert_eq!(machine.chunks(), 4, "a chunk and a piece of the index for each");
    machine.snapshots.remove(5).unwrap();
    assert_matches!(machine.snapshots.verify(5), Err(SnapshotError::NotFound { id: 5 }));
    assert_eq!(machine.snapshot().id, 6);
}

#[test]
fn a_failed_or_interrupted_snapshot_leaves_nothing() {
    let machine = Machine::new();
    machine.write("a/file", "content");
    machine.write("z/".repeat(130) + "file", "too deep");
    assert!(machine.snapshots.create(std::slice::from_ref(&machine.state), "1.0", Reason::Manual).is_err());
    assert_eq!((machine.chunks(), machine.snapshots.ids().unwrap()), (0, vec![]));

    // As after a power cut: no summary, and a chunk of the right length that never reached the disk.
    fs::remove_file(machine.snapshots.folder(machine.create(&["a"]).unwrap().id).join(SUMMARY)).unwrap();
    fs::write(picture(&machine.snapshots.store(Format::Packed)).pop_first().unwrap().0, [0; 7]).unwrap();
    machine.snapshots.verify(machine.create(&["a"]).unwrap().id).unwrap();
}

#[test]
fn nothing_that_a_service_leaves_fails_a_switch_or_is_lost_in_a_restore() {
    let machine = Machine::new();
    machine.write("z/".repeat(130) + "file", "too deep");
    machine.write("not-a-folder", "");
    File::create(machine.state.join("sparse")).unwrap().set_len(1 << 40).unwrap();
    let locked = machine.write("locked/file", "kept");
    for path in [&locked, parent(&locked)] {
        fs::set_permissions(path, Permissions::from_mode(0o000)).unwrap();
    }
    assert!(machine.create(&["not-a-folder"]).unwrap().left_out.unwrap().contains("not a directory"));
    let snapshot = machine.snapshot();
    assert!(snapshot.left_out.unwrap().contains("128 levels"));
    assert_eq!(machine.snapshots.bytes_to_restore(snapshot.id).unwrap(), 4);
    machine.snapshots.restore(snapshot.id).unwrap();
    assert_eq!(fs::read(machine.state.join("unsaved-1/z/file")).unwrap(), b"too deep");
    assert_eq!(parent(&locked).metadata().unwrap().permissions().mode() & 0o777, 0);
    fs::set_permissions(parent(&locked), Permissions::from_mode(0o700)).unwrap();
    assert_eq!(locked.metadata().unwrap().len(), 4);
}

#[test]
fn a_restore_that_died_half_way_can_be_repeated() {
    let machine = Machine::new();
    let moved = machine.write("a/file", "one");
    let id = machine.create(&["a", "", "missing"]).unwrap().id;
    let before = picture(&machine.state);
    fs::rename(moved, machine.write(Path::new(folder::STAGE).join("old/file"), "")).unwrap();
    assert_eq!(machine.snapshot().files, 0, "the stage is not state");
    machine.snapshots.restore(id).unwrap();
    assert_eq!(picture(&machine.state), before);
}

#[test]
fn a_missing_folder_counts_as_empty() {
    let machine = Machine::new();
    let id = machine.create(&["later"]).unwrap().id;
    machine.snapshots.restore(id).unwrap();
    let inside = machine.write("later/file", "");
    let beside = machine.write("file", "");
    machine.snapshots.restore(id).unwrap();
    assert!(!inside.exists() && beside.exists());
}

#[test]
fn only_an_administrators_link_is_followed() {
    let machine = Machine::new();
    let link = machine.state.join("db");
    symlink(machine.data.path().join("disk"), &link).unwrap();
    assert!(machine.create(&["db"]).unwrap_err().to_string().contains("mounted"));
    let file = machine.write("../disk/file", "one");
    let id = machine.create(&["db"]).unwrap().id;
    fs::remove_file(&file).unwrap();
    machine.snapshots.restore(id).unwrap();
    assert!(file.exists() && link.is_symlink());
}

#[test]
#[ignore = "needs root"]
fn a_services_link_is_not_followed() {
    let machine = Machine::new();
    let link = machine.state.join("db");
    symlink(machine.data.path().join("disk"), &link).unwrap();
    machine.write("../disk/file", "one");
    let id = machine.create(&["db"]).unwrap().id;
    lchown(&link, Some(1234), None).expect("this test needs root");
    let without = machine.create(&["db"]).unwrap();
    assert!(without.files == 0 && without.left_out.unwrap().contains("symbolic link"));
    assert!(machine.snapshots.restore(id).is_err());
    // In the service's own folder its link is set aside, so that it keeps no rollback away.
    lchown(&machine.state, Some(1234), None).unwrap();
    machine.snapshots.restore(id).unwrap();
    assert!(!link.is_symlink() && link.join("file").exists() && machine.state.join("unsaved-1").is_symlink());
}

#[test]
fn a_link_in_a_volume_leads_no_snapshot_outside() {
    let machine = Machine::new();
    machine.write("web/volumes/data/rows", "");
    let private = machine.write("../private/key", "secret");
    symlink(parent(&private), machine.state.join("web/volumes/data/dump")).unwrap();
    let snapshot = machine.create(&["web/volumes/data/dump"]).unwrap();
    assert!(snapshot.files == 0 && snapshot.left_out.unwrap().contains("symbolic link"));
}

#[test]
fn a_link_that_claims_to_be_a_file_changes_no_mode_outside() {
    let machine = Machine::new();
    let private = machine.write("../private/key", "secret");
    let before = private.metadata().unwrap();
    let link = machine.state.join("link");
    symlink(&private, &link).unwrap();
    let mut forged = attributes::Attributes::read(&private, &before).unwrap();
    forged.mode |= 0o777;
    forged.extended.clear();
    forged.apply(&link).unwrap();
    assert_eq!(private.metadata().unwrap().mode(), before.mode());
}

#[test]
fn folders_that_cannot_be_replaced_are_refused() {
    assert!(Machine::new().create(&[".."]).unwrap_err().to_string().contains("snapshots themselves"));
    let below =
        |folder| folder::mount_below(b"1 2 0:3 / /my\\040state/db rw\n", Path::new(folder), &[]).is_some();
    assert_eq!(["/my state", "/my state/db", "/my"].map(below), [true, false, false]);
    assert!(
        folder::mount_below(b"1 2 0:3 / /state/photos rw\n", Path::new("/state"), &["photos".into()])
            .is_none()
    );
}

#[test]
fn files_may_vanish_and_others_may_verify_meanwhile() {
    let machine = Machine::new();
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for _ in 0..10 {
                machine.snapshots.verify(machine.snapshot().id).unwrap();
                machine.snapshots.prune(1, &[]).unwrap();
            }
        });
        for round in (0_u64..).take_while(|_| !writer.is_finished()) {
            let file = machine.write("spool/job", round.to_le_bytes());
            for snapshot in machine.snapshots.list().unwrap() {
                let outcome = machine.snapshots.verify(snapshot.id);
                assert_matches!(outcome, Ok(()) | Err(SnapshotError::NotFound { .. }));
            }
            fs::remove_dir_all(parent(&file)).unwrap();
        }
    });
}

#[test]
fn every_write_since_a_snapshot_is_noticed_and_a_read_is_not() {
    const PATIENCE: Duration = Duration::from_secs(600);
    let writes: [fn(&Path) -> io::Result<()>; 6] = [
        |state| fs::write(state.join("db/old/rows"), "same"),
        |state| fs::write(state.join("db/old/more"), ""),
        |state| fs::write(state.join("db/more"), ""),
        |state| fs::write(state.join("uploads/first"), ""),
        |state| fs::remove_file(state.join("db/old/rows")),
        |state| fs::set_permissions(state.join("db/old/rows"), Permissions::from_mode(0o400)),
    ];
    for (number, write) in writes.into_iter().enumerate() {
        let machine = Machine::new();
        let rows = machine.write("db/old/rows", "rows");
        // The write may otherwise fall into the same tick of the kernel's clock.
        for path in rows.ancestors().take(3) {
            File::open(path).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        }
        let id = machine.create(&["db", "uploads"]).unwrap().id;
        fs::read(&rows).unwrap();
        fs::create_dir(machine.state.join("uploads")).unwrap();
        assert!(machine.snapshots.is_unchanged_since(id, PATIENCE).unwrap());
        assert!(!machine.snapshots.is_unchanged_since(id, Duration::ZERO).unwrap());

        write(&machine.state).unwrap();
        assert!(!machine.snapshots.is_unchanged_since(id, PATIENCE).unwrap(), "write {number}");
    }
}

#[test]
fn a_draft_has_the_state_of_its_capture_whatever_was_copied_ahead() {
    let machine = Machine::new();
    let limits = Limits::default();
    let open = |name: &str| File::options().write(true).open(machine.write(name, noise(3 << 20))).unwrap();
    let [edited, grown, cut, sparse] = ["edited", "grown", "cut", "sparse"].map(open);
    sparse.write_all_at(b"end", 9 << 20).unwrap();
    machine.write("small", "one");
    let gone = machine.write("gone", "copied in vain");

    let mut draft = machine.draft();
    for round in 0..3 {
        draft.copy_ahead(&limits).unwrap();
        edited.write_all_at(&[round; 20_000], 1_000_000 + 9_000 * u64::from(round)).unwrap();
    }
    grown.write_all_at(b"more", 3 << 20).unwrap();
    cut.set_len(2_000_001).unwrap();
    sparse.write_all_at(b"no hole", 6 << 20).unwrap();
    machine.write("small", "two");
    fs::remove_file(gone).unwrap();
    fs::rename(machine.state.join("edited"), machine.state.join("renamed")).unwrap();
    let captured = picture(&machine.state);
    draft.capture_frozen(&limits).unwrap();
    edited.write_all_at(b"after the thaw", 1_000_000).unwrap();
    let snapshot = draft.finish(&limits).unwrap();

    machine.snapshots.restore(snapshot.id).unwrap();
    assert_eq!(picture(&machine.state), captured);
    let chunks = machine.chunks();
    machine.snapshots.remove_chunks_except_of(&[snapshot.id]).unwrap();
    assert_eq!(machine.chunks(), chunks);
}

#[test]
fn scattered_writes_cost_no_chunk_during_a_capture() {
    let machine = Machine::new();
    let file = File::options().write(true).open(machine.write("db", noise(8 << 20))).unwrap();
    let mut draft = machine.draft();
    draft.copy_ahead(&Limits::default()).unwrap();
    let chunks = machine.chunks();
    for page in 0..80 {
        file.write_all_at(b"row", page * 100_000).unwrap();
    }
    draft.capture(&Limits::default()).unwrap();
    assert_eq!(machine.chunks(), chunks);
}

#[test]
fn what_was_only_copied_ahead_never_becomes_a_snapshot() {
    let machine = Machine::new();
    machine.write("db", "rows");
    let mut draft = machine.draft();
    draft.copy_ahead(&Limits::default()).unwrap();
    let late = Limits { deadline: Some(Instant::now()), ..Limits::default() };
    assert_matches!(draft.capture(&late), Err(SnapshotError::Interrupted));
    assert!(draft.finish(&Limits::default()).is_err());
    assert_eq!((machine.chunks(), machine.snapshots.ids().unwrap()), (0, vec![]));
}

#[test]
fn a_writer_that_was_not_frozen_is_noticed() {
    let machine = Machine::new();
    let mut draft = machine.draft();
    let mut is_noticed =
        || matches!(draft.capture_frozen(&Limits::default()), Err(SnapshotError::Written { .. }));
    std::thread::scope(|scope| {
        // On a busy machine the writer may get no turn during a capture.
        let reader = scope.spawn(|| (0..500).any(|_| is_noticed()));
        while !reader.is_finished() {
            machine.write("db", "rows");
        }
        assert!(reader.join().unwrap());
    });
}

#[test]
fn a_restore_leaves_alone_what_is_excluded_now_or_was_then() {
    let machine = Machine::new();
    let photos = machine.state.join("volume/photos");
    let rows = machine.write("volume/rows", "old");
    machine.write("volume/photos/first", "picture");
    let whole = machine.snapshot();
    let excluding = machine.snapshots.clone().excluding(vec![photos.clone()]);
    let partial = excluding.create(std::slice::from_ref(&machine.state), "1.0", Reason::Manual).unwrap();
    assert_eq!(partial.files, 1);

    machine.write("volume/photos/second", "picture");
    let before = picture(&photos);
    for (snapshots, id) in [(&machine.snapshots, partial.id), (&excluding, whole.id)] {
        machine.write("volume/rows", "new");
        let added = machine.write("volume/added", "new");
        snapshots.restore(id).unwrap();
        assert_eq!(picture(&photos), before);
        assert_eq!(fs::read(&rows).unwrap(), b"old");
        assert!(!added.exists());
    }

    // A new machine gets the folder empty, and only then can it be filled.
    fs::remove_dir_all(&machine.state).unwrap();
    excluding.restore(partial.id).unwrap();
    assert!(picture(&photos).is_empty());
    excluding.restore(whole.id).unwrap();
    assert_eq!(picture(&photos).len(), 1);
}

/// Runs `test` again with 8 MiB for temporary files, in a mount namespace. Returns whether this is that run.
fn is_on_small_disk(test: &str) -> bool {
    if std::env::var_os("ON_SMALL_DISK").is_some() {
        return true;
    }
    let folder = tempfile::tempdir().unwrap();
    let run = |program: &Path| {
        let mut command = std::process::Command::new("unshare");
        command.args(["-Urm", "sh", "-c", r#"mount -t tmpfs -o size=8m tmpfs "$TMPDIR" && exec "$0" "$1""#]);
        command.arg(program).arg(test).env("TMPDIR", folder.path()).env("ON_SMALL_DISK", "1").output()
    };
    // Not every machine allows user namespaces.
    if run(Path::new("true")).is_ok_and(|output| output.status.success()) {
        let output = run(&std::env::current_exe().unwrap()).unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains(" 1 passed"), "{output:?}");
    }
    false
}

#[test]
fn a_full_disk_is_named_and_leaves_the_state_whole() {
    use groundswell_api::calls::tar::{ImportRules, Owners, Scope};

    if !is_on_small_disk("a_full_disk_is_named_and_leaves_the_state_whole") {
        return;
    }
    let machine = Machine::new();
    let bytes = noise(7 << 20);
    machine.write("rows", &bytes[..2 << 20]);
    let earlier = machine.snapshot();
    machine.write("rows", &bytes[2 << 20..]);
    let before = picture(&machine.state);
    let chunks = machine.chunks();
    let check = |error: SnapshotError| {
        assert_matches!(error, SnapshotError::Full { .. });
        assert_eq!(picture(&machine.state), before);
        assert_eq!(machine.chunks(), chunks);
        assert_eq!(machine.snapshots.ids().unwrap(), [earlier.id]);
    };

    check(machine.create(&[""]).unwrap_err());
    let ahead = machine.draft().copy_ahead(&Limits { spares_disk: true, ..Limits::default() });
    check(ahead.unwrap_err());
    check(machine.snapshots.restore(earlier.id).unwrap_err());

    let mut builder = tar::Builder::new(Vec::new());
    builder.append_dir_all(".", &machine.state).unwrap();
    let stream = builder.into_inner().unwrap();
    let place = Place::find(&machine.state, &[], &Scope::Whole).unwrap();
    let rules = ImportRules { owners: Owners::Fitting, allows_outside_links: false };
    check(machine.snapshots.import_tar(&mut stream.as_slice(), &place, rules).unwrap_err());

    let copied = mirror::mirror(&machine.state, &machine.data.path().join("copy"), mirror::Pass::Last);
    assert_eq!(copied.unwrap_err().kind(), io::ErrorKind::StorageFull);
    machine.snapshots.verify(earlier.id).unwrap();
}

#[test]
fn what_a_restore_has_replaced_stays_until_it_is_removed() {
    let machine = Machine::new();
    let folders = std::slice::from_ref(&machine.state);
    let empty = machine.snapshots.create(folders, "1.0", Reason::BeforeRestore).unwrap();
    machine.write("rows", "only here");
    let replaced = machine.snapshots.create(folders, "1.0", Reason::BeforeRestore).unwrap();
    assert_eq!(replaced.set_aside, Some(SetAside::Replaced));
    assert_eq!(machine.snapshots.prune(0, &[]).unwrap(), [empty.id]);
    machine.snapshots.remove(replaced.id).unwrap();
}

#[test]
fn a_restore_that_fails_at_its_second_folder_takes_the_first_back() {
    let machine = Machine::new();
    machine.write("a/rows", "old");
    let file = machine.write("b/media", "old");
    let id = machine.create(&["a", "b"]).unwrap().id;
    fs::remove_file(file).unwrap();
    let rows = machine.write("a/rows", "new");
    let photo = machine.write("b/media/photo", "new");

    let error = machine.snapshots.clone().excluding(vec![photo]).restore(id).unwrap_err();
    assert!(error.to_string().contains("holds an excluded path"), "{error}");
    assert_eq!(fs::read(&rows).unwrap(), b"new");
    assert!(!rows.with_file_name(folder::STAGE).exists());
}

/// Overwrites a few bytes of one page in fifty, and other pages in each round.
fn scatter(content: &mut [u8], round: usize) {
    for page in content.chunks_mut(4096).skip(round % 50).step_by(50) {
        page[round % 1_000..][..8].copy_from_slice(&(round as u64).to_le_bytes());
    }
}

#[test]
fn scattered_writes_cost_their_bytes_and_every_snapshot_outlives_the_others() {
    let machine = Machine::new();
    let mut content = noise(9 << 20);
    let path = machine.write("db", &content);
    machine.snapshot();
    let mut kept = Vec::new();
    for round in 1..=30 {
        scatter(&mut content, round);
        fs::write(&path, &content).unwrap();
        let snapshot = machine.snapshot();
        assert!(snapshot.added_bytes < 40_000, "round {round} added {}", snapshot.added_bytes);
        if round % 7 == 0 {
            kept.push((snapshot.id, blake3::hash(&content)));
        }
    }
    let pinned: Vec<u64> = kept.iter().map(|(id, _)| *id).collect();
    machine.snapshots.prune(0, &pinned).unwrap();
    for (id, hash) in kept {
        machine.snapshots.restore(id).unwrap();
        assert_eq!(blake3::hash(&fs::read(&path).unwrap()), hash);
        let mut segments =
            index::read(&machine.snapshots, id).unwrap().filter_map(|record| record.unwrap().segment());
        assert!(segments.all(|segment| segment.patches.len() <= 12));
    }
}

#[test]
fn no_patch_builds_on_a_damaged_chunk() {
    let machine = Machine::new();
    let mut content = noise(2 << 20);
    machine.write("db", &content);
    machine.snapshot();
    let store = machine.snapshots.store(Format::Packed);
    let largest = picture(&store).into_keys().max_by_key(|path| path.metadata().unwrap().len()).unwrap();
    File::options().write(true).open(largest).unwrap().write_all_at(b"rot", 1_000).unwrap();
    scatter(&mut content, 1);
    machine.write("db", &content);
    machine.snapshots.verify(machine.snapshot().id).unwrap();
}

/// Rewrites a snapshot without patches in the plain format.
fn make_plain(snapshots: &Snapshots, id: u64) {
    let chunks = snapshots.root.join("chunks");
    fs::create_dir(&chunks).unwrap();
    let content = Content::of(snapshots, id);
    let mut writer = index::Writer::at(snapshots.folder(id).join("index")).unwrap();
    for record in index::read(snapshots, id).unwrap().map(Result::unwrap) {
        let Some(segment) = record.segment() else {
            writer.push(&record).unwrap();
            continue;
        };
        let mut offset = segment.offset;
        for chunk in segment.chunks {
            fs::write(chunks.join(chunk.digest.to_string()), content.read(chunk).unwrap()).unwrap();
            writer.push(&Record::Part(chunk.at(offset))).unwrap();
            offset += chunk.length;
        }
    }
    writer.finish().unwrap();
    fs::remove_file(snapshots.folder(id).join(index::PACKED_FILE)).unwrap();
    fs::remove_dir_all(snapshots.store(Format::Packed)).unwrap();
}

#[test]
fn a_plain_snapshot_restores_and_the_next_is_packed() {
    let machine = Machine::new();
    let snapshots = &machine.snapshots;
    let content = noise(3 << 20);
    let path = machine.write("db", &content);
    let plain = machine.snapshot().id;
    make_plain(snapshots, plain);

    let packed = machine.snapshot().id;
    assert_eq!([plain, packed].map(|id| snapshots.format_of(id)), [Format::Plain, Format::Packed]);
    machine.write("db", "later");
    snapshots.restore(plain).unwrap();
    assert!(fs::read(path).unwrap() == content);

    snapshots.remove(plain).unwrap();
    assert!(picture(&snapshots.store(Format::Plain)).is_empty());
    snapshots.verify(packed).unwrap();
}

#[test]
fn packing_turns_a_reflink_into_a_patch() {
    let machine = Machine::new();
    let snapshots = &machine.snapshots;
    let mut content = noise(3 << 20);
    let path = machine.write("db", &content);
    let first = machine.snapshot();
    scatter(&mut content, 1);

    // A plain copy stands in for the reflink, which few file systems can make.
    let linked = snapshots.add("1.0", Reason::Scheduled, |_, snapshot| {
        fs::write(snapshots.folder(snapshot.id).join("1"), &content).unwrap();
        snapshot.reflinked_bytes = content.len() as u64;
        let mut packer = packer::Packer::new(snapshots, snapshot.id)?;
        for record in
            index::read(snapshots, first.id)?.map(Result::unwrap).filter(|record| record.segment().is_none())
        {
            packer.push(&record)?;
        }
        packer.push(&Record::Part(Part::Reflink { number: 1, length: snapshot.reflinked_bytes }))?;
        packer.finish().map(drop)
    });
    let id = linked.unwrap().id;
    snapshots.pack(id, &Limits::default()).unwrap();

    let packed = snapshots.get(id).unwrap();
    assert!(packed.reflinked_bytes == 0 && packed.added_bytes < 10_000, "{packed:?}");
    assert!(!snapshots.folder(id).join("1").exists());
    snapshots.remove(first.id).unwrap();
    snapshots.restore(id).unwrap();
    assert!(fs::read(path).unwrap() == content);
}

#[test]
fn a_capture_finds_every_change_among_files_at_rest() {
    let mut machine = Machine::new();
    machine.snapshots.settle_time = Duration::ZERO;
    for number in 0..600 {
        machine.write(format!("deep/many/{number}"), "same");
    }
    let changed = machine.state.join("deep/many/599");
    let stamp = index::Stamp::of(&changed.metadata().unwrap());
    let mut draft = machine.draft();
    draft.copy_ahead(&Limits::default()).unwrap();
    while index::Stamp::of(&changed.metadata().unwrap()) == stamp {
        fs::write(&changed, "news").unwrap();
    }
    fs::set_permissions(machine.state.join("deep/many/1"), Permissions::from_mode(0o400)).unwrap();
    fs::remove_file(machine.state.join("deep/many/2")).unwrap();
    machine.write("deep/added", "new");
    let captured = picture(&machine.state);
    draft.capture(&Limits::default()).unwrap();
    let id = draft.finish(&Limits::default()).unwrap().id;
    machine.snapshots.restore(id).unwrap();
    assert_eq!(picture(&machine.state), captured);
}

#[test]
fn a_restore_removes_only_the_directories_that_it_replaces_and_lacks() {
    let machine = Machine::new();
    machine.write("db/wal/1", "");
    machine.write("db/file", "");
    symlink("db", machine.state.join("link")).unwrap();
    let whole = machine.snapshot().id;
    let part = machine.create(&["db"]).unwrap().id;
    let removes = |id, path: &str| machine.snapshots.removes(id, &machine.state.join(path)).unwrap();

    assert!(!removes(whole, "db/wal") && !removes(whole, "link/wal"));
    assert!(removes(whole, "wal") && removes(whole, "db/file"));
    assert!(!removes(part, "db") && !removes(part, "wal"));
    assert!(removes(part, "db/log"));
}

#[test]
fn a_link_to_data_outside_the_state_is_named() {
    let machine = Machine::new();
    let elsewhere = tempfile::tempdir().unwrap();
    machine.write("rows/1", "");
    symlink("/var/run/mysqld/mysqld.sock", machine.state.join("mysql.sock")).unwrap();
    symlink("../state/rows", machine.state.join("current")).unwrap();
    assert_eq!(machine.snapshot().left_out, None);

    symlink(elsewhere.path(), machine.state.join("pg_wal")).unwrap();
    assert!(machine.snapshot().left_out.unwrap().contains("pg_wal"));
    assert_eq!(machine.create(&["", elsewhere.path().to_str().unwrap()]).unwrap().left_out, None);
}

#[test]
fn a_restore_that_cannot_leave_its_mark_changes_nothing() {
    let machine = Machine::new();
    machine.write("rows", "old");
    let id = machine.snapshot().id;
    let rows = machine.write("rows", "new");
    fs::create_dir_all(machine.snapshots.root.join(RESTORING).join("in the way")).unwrap();
    assert!(machine.snapshots.restore(id).is_err());
    assert_eq!(fs::read(rows).unwrap(), b"new");
}

#[test]
fn history_leaves_room_for_a_restore_and_shrinks_as_the_data_grows() {
    if !is_on_small_disk("history_leaves_room_for_a_restore_and_shrinks_as_the_data_grows") {
        return;
    }
    let machine = Machine::new();
    let bytes = noise(12 << 20);
    let mut ids = Vec::new();
    for content in bytes.chunks(1 << 20) {
        machine.write("rows", content);
        let mut draft = machine.draft();
        draft.capture(&Limits::default()).unwrap();
        ids.push(draft.finish(&Limits::default()).unwrap().id);
        machine.snapshots.prune_scheduled().unwrap();
    }
    let kept = machine.snapshots.ids().unwrap();
    assert!(kept.len() >= 3 && kept[0] == ids[0], "{kept:?}");
    machine.snapshots.restore(kept[1]).unwrap();

    machine.write("more", &bytes[..3 << 19]);
    machine.snapshots.tidy(0).unwrap();
    assert!(machine.snapshots.ids().unwrap().len() < kept.len());
}

/// Unpacks the machine's state as a standby does with its copy.
fn unpack_ahead(machine: &Machine, files_max: usize) -> Unpacked {
    let copy = Snapshot { is_standby_copy: true, ..machine.snapshot() };
    machine.snapshots.commit(&copy).unwrap();
    machine.snapshots.unpack_standby_copy(files_max).unwrap()
}

#[test]
fn a_restore_onto_what_was_unpacked_ahead_has_every_later_change() {
    let machine = Machine::new();
    let bytes = noise(1_000_000);
    for (index, name) in
        ["same", "patched", "grown", "cut", "holed", "renamed", "gone", "other"].iter().enumerate()
    {
        machine.write(name, &bytes[index * 1_000..][..600_000]);
    }
    let ahead = unpack_ahead(&machine, 7);
    assert_eq!(machine.state.read_dir().unwrap().count(), 8, "it has no names");

    let open = |name: &str| File::options().write(true).open(machine.state.join(name)).unwrap();
    open("patched").write_all_at(b"new", 300_000).unwrap();
    open("grown").write_all_at(&bytes, 600_000).unwrap();
    open("cut").set_len(1_234).unwrap();
    open("holed").set_len(4_096).unwrap();
    open("holed").write_all_at(b"end", 599_000).unwrap();
    fs::rename(machine.state.join("renamed"), machine.state.join("a-new-name")).unwrap();
    fs::remove_file(machine.state.join("gone")).unwrap();
    fs::hard_link(machine.state.join("same"), machine.state.join("twin")).unwrap();
    machine.write("new", "new");
    let last = machine.snapshot();
    let expected = picture(&machine.state);

    machine.write("patched", "what the standby has from an earlier time");
    machine.snapshots.restore_onto(last.id, ahead).unwrap();
    assert_eq!(picture(&machine.state), expected);
}

#[test]
fn what_was_unpacked_ahead_is_not_unpacked_again() {
    let machine = Machine::new();
    let mut bytes = noise(400_000);
    let rows = machine.write("rows", &bytes);
    let ahead = unpack_ahead(&machine, 1);
    bytes[200_000] ^= 1;
    machine.write("rows", &bytes);
    let last = machine.snapshot();

    let store = machine.snapshots.store(Format::Packed);
    let records = index::read(&machine.snapshots, last.id).unwrap();
    for segment in records.filter_map(|record| record.unwrap().segment()).collect::<Vec<_>>() {
        for chunk in segment.chunks {
            fs::remove_file(store.join(chunk.digest.to_string())).unwrap();
        }
    }
    fs::remove_dir_all(&machine.state).unwrap();
    machine.snapshots.restore_onto(last.id, ahead).unwrap();
    assert!(fs::read(rows).unwrap() == bytes);
}
