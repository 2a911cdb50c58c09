//! Resolves paths through links of all owners.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::{chown, lchown, symlink};
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, RenameFlags, renameat_with};

use super::*;

const SERVICE: u32 = 1_234;

struct Machine(tempfile::TempDir);

impl Machine {
    fn with(folders: &[&str]) -> Self {
        let machine = Self(tempfile::tempdir().unwrap());
        for folder in folders {
            fs::create_dir_all(machine.at(folder)).unwrap();
        }
        machine
    }

    fn at(&self, path: &str) -> PathBuf {
        self.0.path().canonicalize().unwrap().join(path)
    }

    fn link(&self, link: &str, target: &str) -> PathBuf {
        symlink(self.at(target), self.at(link)).unwrap();
        self.at(link)
    }
}

fn is_refused(bounds: &Bounds, path: &Path) -> bool {
    bounds.create_all(path).is_err_and(|error| error.kind() == ErrorKind::NotADirectory)
}

#[test]
fn an_administrators_links_are_followed() {
    let machine = Machine::with(&["real/state", "disk/web", "disk/srv", "disk/db"]);
    machine.link("data", "real");
    machine.link("data/state/web", "disk/web");
    machine.link("data/state/web/db", "disk/db");
    symlink("disk/srv", machine.at("srv")).unwrap();
    let allowed = [machine.at("srv")];
    let bounds =
        Bounds::of_component(&machine.at("data"), "web").allowing(&allowed).written_by_root(&allowed);
    for (path, real) in [("data/state/web/db/new", "disk/db/new"), ("srv/a/b", "disk/srv/a/b")] {
        assert_eq!(bounds.create_all(&machine.at(path)).unwrap().real_path().unwrap(), machine.at(real));
    }
}

#[test]
fn a_link_that_may_be_a_containers_stays_within_the_allowed_directories() {
    let machine = Machine::with(&["state/web/volumes/data", "srv/inner", "private"]);
    let outward = machine.link("srv/media", "private");
    let allowed = [machine.at("srv"), outward.clone()];
    let bounds = Bounds::of_component(&machine.at(""), "web").allowing(&allowed).written_by_root(&allowed);
    let in_volume = machine.link("state/web/volumes/data/link", "private");
    for link in [outward, in_volume, machine.link("srv/chain", "srv/media"), machine.link("srv/up", "srv/..")]
    {
        assert!(is_refused(&bounds, &link.join("new")), "{link:?}");
    }
    assert!(!machine.at("private/new").exists());
    assert!(!is_refused(&bounds, &machine.link("srv/inward", "srv/inner")));
    assert!(bounds.find(&machine.link("srv/loop", "srv/loop")).is_err());
}

#[test]
#[ignore = "needs root"]
fn a_users_link_leads_only_to_that_users_allowed_files() {
    let machine = Machine::with(&["srv/own", "srv/roots", "own"]);
    for folder in ["srv", "srv/own", "own"] {
        chown(machine.at(folder), Some(SERVICE), None).expect("this test needs root");
    }
    let link = |link: &str, target: &str| {
        lchown(machine.link(link, target), Some(SERVICE), None).unwrap();
        machine.at(link)
    };
    let bounds = Bounds::default().allowing(&[machine.at("srv"), link("entry", "srv/own")]);
    assert!(is_refused(&bounds, &link("srv/a", "srv/roots")));
    assert!(is_refused(&bounds, &link("srv/b", "own")));
    assert!(is_refused(&bounds, &link("srv/c", "missing")));
    // The service may have moved root's relative link.
    symlink("roots", machine.at("srv/moved")).unwrap();
    assert!(is_refused(&bounds, &machine.at("srv/moved")));

    for followed in [link("srv/d", "srv/own"), machine.at("entry")] {
        assert!(!is_refused(&bounds, &followed));
        assert!(is_refused(&bounds.clone().without_users_links(), &followed));
    }
}

#[test]
fn a_directory_that_keeps_turning_into_a_link_redirects_nothing() {
    let machine = Machine::with(&["srv/media", "private"]);
    let link = machine.link("srv/link", "private");
    let media = machine.at("srv/media");
    let bounds = Bounds::inside(&machine.at("srv"));
    std::thread::scope(|scope| {
        let agent = scope.spawn(|| {
            for number in 0..2_000 {
                let _ = bounds.create_all(&media.join(format!("{number}/thumbnails")));
            }
        });
        while !agent.is_finished() {
            renameat_with(CWD, &media, CWD, &link, RenameFlags::EXCHANGE).unwrap();
        }
    });
    assert_eq!(fs::read_dir(machine.at("private")).unwrap().count(), 0);
}

#[test]
fn nothing_beneath_a_handle_is_reached_through_a_link() {
    let machine = Machine::with(&["slot/real"]);
    machine.link("slot/link", "slot/real");
    let slot = Handle::open_trusted(&machine.at("slot")).unwrap();
    for path in ["link/file", "../file", "/file", "real/..", ""] {
        assert!(slot.locate(Path::new(path)).is_err(), "{path}");
    }
    assert!(slot.locate(Path::new("link")).is_ok());
}
