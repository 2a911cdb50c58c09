//! Imports tar streams into a data folder, and exports them from it.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt, chown, symlink};

use groundswell_api::calls::tar::Owners;
use tar::EntryType::{self, Char, Directory, Link, Regular, Symlink};

use super::*;
use crate::Format;
use crate::snapshots::content::Content;
use crate::snapshots::flush::Flush;

/// Makes a stream of entries with their content or target. It writes names that a builder would refuse.
fn stream(user: u64, entries: &[(EntryType, &str, &str)]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (kind, name, text) in entries {
        let mut header = tar::Header::new_gnu();
        let content = if matches!(kind, Regular | EntryType::XHeader) { text.as_bytes() } else { &[] };
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        header.set_link_name_literal(text).unwrap();
        header.set_entry_type(*kind);
        header.set_size(content.len() as u64);
        header.set_uid(user);
        header.set_gid(user);
        header.set_mode(0o4750);
        header.set_mtime(1_000);
        header.set_cksum();
        builder.append(&header, content).unwrap();
    }
    builder.into_inner().unwrap()
}

struct Machine {
    _data: tempfile::TempDir,
    state: PathBuf,
    snapshots: Snapshots,
}

impl Machine {
    fn new() -> Self {
        let data = tempfile::tempdir().unwrap();
        Self {
            state: data.path().join("state/db"),
            snapshots: Snapshots::new(data.path(), "db"),
            _data: data,
        }
    }

    fn import(&self, scope: &Scope, mut stream: &[u8]) -> Result<(), SnapshotError> {
        let place = Place::find(&self.state, &[], scope).unwrap();
        let rules = ImportRules { owners: Owners::Fitting, allows_outside_links: false };
        self.snapshots.restore(self.snapshots.import_tar(&mut stream, &place, rules)?.id)
    }

    fn entry(&self, path: &str) -> fs::Metadata {
        self.state.join(path).metadata().unwrap()
    }
}

fn volume(name: &str) -> Scope {
    Scope::Volume(name.to_owned())
}

#[test]
fn a_volume_goes_in_and_out_with_its_links_modes_and_holes() {
    let first = Machine::new();
    let unordered = [(Regular, "./z/rows", "Ada"), (Link, "a", "./z/rows"), (Symlink, "z/up", "../a")];
    first.import(&volume("data"), &stream(0, &unordered)).unwrap();
    first.import(&volume("other"), &stream(0, &[(Regular, "photo", "Bob")])).unwrap();
    let long_name = "n".repeat(200);
    let sparse = first.state.join("volumes/data").join(&long_name);
    File::create(&sparse).unwrap().write_all_at(b"end", 2 << 20).unwrap();

    let id = first.snapshots.create(std::slice::from_ref(&first.state), "1", Reason::Manual).unwrap().id;
    let place = Place::find(&first.state, &[], &volume("data")).unwrap();
    assert_eq!(first.snapshots.contents(id, &place).unwrap().files, 2);
    let mut exported = Vec::new();
    first.snapshots.export_tar(id, &place, &mut exported).unwrap();

    let second = Machine::new();
    second.import(&Scope::Whole, &exported).unwrap();
    assert_eq!(fs::read(second.state.join("z/up")).unwrap(), b"Ada");
    assert!(fs::read(second.state.join(long_name)).unwrap() == fs::read(sparse).unwrap());
    let rows = second.entry("z/rows");
    assert_eq!((rows.nlink(), rows.mode() & 0o7777, rows.mtime()), (2, 0o750, 1_000));
    assert_eq!(second.entry("").mode() & 0o777, 0o700);
}

#[test]
fn a_bad_stream_is_refused_and_leaves_nothing() {
    let machine = Machine::new();
    let good = stream(0, &[(Regular, "rows", "Ada")]);
    machine.import(&volume("data"), &good).unwrap();
    for (bad, why) in [
        (stream(0, &[(Regular, "../x", "")]), "leads outside"),
        (stream(0, &[(Link, "x", "../y")]), "leads outside"),
        (stream(0, &[(Symlink, "x", "/y")]), "leads outside"),
        (stream(0, &[(Symlink, "a/x", "../../y")]), "leads outside"),
        (stream(0, &[(Symlink, "a", "."), (Symlink, "x", "a/..")]), "leads outside"),
        (stream(0, &[(Symlink, "a", "b"), (Regular, "a/x", "")]), "below a link"),
        (stream(0, &[(Regular, "a/x", ""), (Symlink, "a", "b")]), "both a directory"),
        (stream(0, &[(Char, "x", "")]), "is no file"),
        (stream(0, &[(Directory, ".", "")]), "empty"),
        (stream(0, &[(EntryType::new(b'D'), ".", "")]), "incremental"),
        (stream(0, &[(EntryType::XHeader, "x", "18 GNU.dumpdir=Na\n"), (Directory, ".", "")]), "incremental"),
        (good[..513].to_vec(), "cut short"),
        (good[..1024].to_vec(), "cut short"),
        (good.repeat(2), "damaged"),
        (vec![b'x'; 2048], "no tar file"),
        (good, "--volume"),
    ] {
        let error = machine.import(&Scope::Whole, &bad).unwrap_err().to_string();
        assert!(error.contains(why), "{why}: {error}");
    }
    assert_eq!(fs::read(machine.state.join("volumes/data/rows")).unwrap(), b"Ada");
    assert_eq!(machine.snapshots.list().unwrap().len(), 1);
}

#[test]
fn an_export_with_a_link_that_leads_outside_goes_back_in_and_onto_a_new_machine() {
    const SOCKET: &str = "/var/run/mysqld/mysqld.sock";
    let first = Machine::new();
    first.import(&volume("db"), &stream(0, &[(Regular, "ibdata1", "rows")])).unwrap();
    symlink(SOCKET, first.state.join("volumes/db/mysql.sock")).unwrap();
    let id = first.snapshots.create(std::slice::from_ref(&first.state), "1", Reason::Manual).unwrap().id;

    for scope in [Scope::Whole, volume("db")] {
        let mut exported = Vec::new();
        let place = Place::find(&first.state, &[], &scope).unwrap();
        first.snapshots.export_tar(id, &place, &mut exported).unwrap();
        for machine in [&first, &Machine::new()] {
            machine.import(&scope, &exported).unwrap();
            let link = machine.state.join("volumes/db/mysql.sock");
            assert_eq!(link.read_link().unwrap(), Path::new(SOCKET));
            // The agent would follow a link of root's.
            assert_ne!(link.symlink_metadata().unwrap().uid(), 0);
        }
    }

    for new in [(Symlink, "mysql.sock", "/etc"), (Symlink, "other", SOCKET), (Symlink, "ibdata1", SOCKET)] {
        let error = first.import(&volume("db"), &stream(0, &[new])).unwrap_err().to_string();
        assert!(error.contains("--outside-links"), "{error}");
    }
}

/// Reads a stream of empty files into a tree, in a process that can allocate `available` bytes more.
fn read_tree(names: &[String], available: fn() -> u64) -> Result<Tree, SnapshotError> {
    let entries: Vec<_> = names.iter().map(|name| (Regular, name.as_str(), "")).collect();
    let machine = Machine::new();
    let scratch = tempfile::tempdir().unwrap();
    reading::read(
        &mut stream(0, &entries).as_slice(),
        &machine.state,
        Footprint::new(available),
        &Content::in_format(&machine.snapshots, 1, Format::Packed),
        &mut ChunkList::create(scratch.path()).unwrap(),
        &mut Flush::default(),
    )
}

#[test]
fn a_list_of_files_that_does_not_fit_into_memory_is_refused() {
    let names: Vec<String> = (0..10_000).map(|number| format!("{}/{number}", number / 100)).collect();
    let error = read_tree(&names, || 1 << 19).err().unwrap().to_string();
    assert!(error.contains("the agent's memory") && error.contains("--folder"), "{error}");

    // The remedies work: fewer files at once, or more memory.
    assert!(read_tree(&names[..100], || 1 << 19).is_ok());
    assert_eq!(read_tree(&names, || 2 << 20).unwrap().paths.all().count(), 10_101);
}

#[test]
fn a_folders_entries_follow_it_in_the_order_of_their_names() {
    let names = ["b", "a.b", "a/z", "a/c/d", "a-b/c", "b"].map(str::to_owned);
    let tree = read_tree(&names, || 0).unwrap();
    let top = tree.paths.top();
    let walked: Vec<PathBuf> = tree.paths.all().map(|(path, _)| path).collect();
    assert_eq!(
        walked,
        ["", "a", "a/c", "a/c/d", "a/z", "a-b", "a-b/c", "a.b", "b"].map(|name| top.join(name))
    );
    assert_eq!(tree.paths.within(&top.join("a")).count(), 4);
}

#[test]
fn a_folder_that_is_listed_after_its_files_keeps_them() {
    let machine = Machine::new();
    machine.import(&Scope::Whole, &stream(0, &[(Regular, "a/rows", "Ada"), (Directory, "a", "")])).unwrap();
    assert_eq!(fs::read(machine.state.join("a/rows")).unwrap(), b"Ada");
    assert_eq!(machine.entry("a").mode() & 0o777, 0o750);
}

#[test]
fn a_label_is_no_entry() {
    let mut label = tar::Header::new_old();
    label.set_entry_type(EntryType::new(b'V'));
    label.set_cksum();
    let mut labelled = label.as_bytes().to_vec();
    labelled.extend(stream(0, &[(Regular, "rows", "Ada")]));
    let machine = Machine::new();
    machine.import(&Scope::Whole, &labelled).unwrap();
    assert_eq!(machine.entry("rows").len(), 3);
}

#[test]
fn only_state_folders_are_places() {
    let folders = [PathBuf::from("db"), PathBuf::from("/srv/uploads")];
    let find = |path: &str| Place::find(Path::new("/state"), &folders, &Scope::Folder(path.to_owned()));
    assert_eq!(find("").unwrap().roots, [PathBuf::from("/state/db")]);
    assert!(find("/srv/uploads/2026").is_ok());
    for path in ["other", "db/../..", "/srv/other"] {
        assert!(find(path).is_err(), "{path}");
    }
}

#[test]
fn a_containers_numbers_stay_and_a_laptops_do_not() {
    if !rustix::process::geteuid().is_root() {
        return;
    }
    let container = Machine::new();
    for user in [999, 501] {
        container.import(&volume("data"), &stream(user, &[(Regular, "rows", "")])).unwrap();
        assert_eq!(container.entry("volumes/data/rows").uid(), 999);
    }

    let service = Machine::new();
    fs::create_dir_all(&service.state).unwrap();
    chown(&service.state, Some(1_234), None).unwrap();
    service.import(&Scope::Whole, &stream(501, &[(Regular, "rows", "")])).unwrap();
    assert_eq!(service.entry("rows").uid(), 1_234);
}

#[test]
fn no_import_goes_through_a_link_inside_the_state() {
    let machine = Machine::new();
    let private = tempfile::tempdir().unwrap();
    fs::create_dir_all(&machine.state).unwrap();
    symlink(private.path(), machine.state.join("uploads")).unwrap();
    for folder in ["uploads", "uploads/new"] {
        let imported = machine.import(&Scope::Folder(folder.to_owned()), &stream(0, &[(Regular, "cat", "")]));
        assert!(imported.unwrap_err().to_string().contains("symbolic link"));
    }
    assert_eq!(fs::read_dir(private.path()).unwrap().count(), 0);
}

#[test]
#[ignore = "needs root"]
fn an_imported_link_never_passes_for_the_administrators() {
    let private = tempfile::tempdir().unwrap();
    fs::write(private.path().join("key"), "secret").unwrap();
    let unchanged = Owners::Given { user: u32::MAX, group: 0 };
    for owners in [Owners::Fitting, Owners::Kept, unchanged] {
        let machine = Machine::new();
        let import = |folders: &[PathBuf], entry| {
            let place = Place::find(&machine.state, folders, &Scope::Whole).unwrap();
            let rules = ImportRules { owners, allows_outside_links: true };
            let imported = machine.snapshots.import_tar(&mut stream(0, &[entry]).as_slice(), &place, rules);
            machine.snapshots.restore(imported.unwrap().id).unwrap();
        };
        import(&[], (Symlink, "uploads", private.path().to_str().unwrap()));
        let folders = [machine.state.join("uploads")];
        assert_eq!(fs::read_link(&folders[0]).unwrap(), private.path());

        // A release then names the link as a state directory.
        assert!(machine.snapshots.create(&folders, "1", Reason::Manual).is_err());
        import(&folders, (Regular, "uploads/cat", ""));
        assert!(folders[0].join("cat").exists() && machine.state.join("unsaved-1").is_symlink());
        assert!(private.path().join("key").exists() && !private.path().join("cat").exists());
    }
}
