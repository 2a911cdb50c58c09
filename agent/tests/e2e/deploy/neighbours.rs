//! What one application's user can do to another application, and to the agent.

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::process::Signal;

use super::project::{SERVER, begin};
use crate::support::https::{fetch, front_section};
use crate::support::{Fleet, SLEEPS, assert_root, set_mode, until};

/// The id of `nobody`, as whom `blog` runs.
const NEIGHBOUR: u32 = 65_534;
/// Lists of components' names, and the program that starts services.
const OPEN_TO_ALL: [&str; 6] = ["cache", "components", "logs", "services", "state", "swell-for-units"];

fn as_neighbour(program: &str) -> Command {
    let mut command = Command::new(program);
    command.uid(NEIGHBOUR).gid(NEIGHBOUR).current_dir("/");
    command
}

/// Root lists the paths, since a name that is merely hidden can be guessed.
fn paths_below(directory: &Path) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        // It leads from the files in memory back to the data directory.
        if entry.file_name() == ".data" {
            continue;
        }
        if !entry.path().is_symlink() || entry.file_name() == "memory" {
            paths.extend(paths_below(&entry.path()));
        }
        paths.push(entry.path());
    }
    paths
}

/// Lists all in the data directory that `blog` can open, other than its own.
fn open_to_neighbour(fleet: &Fleet) -> Vec<String> {
    let data = fleet.data("");
    let script = r#"for path; do if [ -r "$path" ] || [ -w "$path" ]; then echo "$path"; fi; done"#;
    let output = as_neighbour("sh").args(["-c", script, "sh"]).args(paths_below(&data)).output().unwrap();
    let mut open = Vec::new();
    for line in String::from_utf8_lossy(&output.stdout).lines() {
        let path = Path::new(line).strip_prefix(&data).unwrap();
        let is_own = path.iter().nth(1).is_some_and(|component| component == "blog");
        if !is_own || line.ends_with(".lock") {
            open.push(path.display().to_string());
        }
    }
    open.sort();
    open
}

fn assert_kept_apart(fleet: &Fleet) {
    until("the review of all directories", || {
        !open_to_neighbour(fleet)
            .iter()
            .any(|path| path.starts_with("services/") || path.starts_with("memory/"))
    });
    assert_eq!(open_to_neighbour(fleet), OPEN_TO_ALL);
    let front = fleet.machine(0).front("https");
    until("web's answer", || fetch(front, "https://shop.test/", None) == (200, "one two".to_owned()));
}

#[test]
#[ignore = "needs root"]
fn a_neighbour_opens_only_its_own_files_blocks_nothing_and_is_not_the_front() {
    assert_root();
    let mut fleet = begin(1);
    set_mode(fleet.path(""), 0o711);
    fleet.machine(0).append(&front_section());
    fleet.ok("reload");
    fleet.publish("blog", "1", SLEEPS, "user = 'nobody'");
    fleet.publish_files("settings", "1", &[("component.toml", "kind = 'config'"), ("more.txt", " two")]);
    fleet.add_script("vault", "1", SLEEPS, "user = 'daemon'");
    fleet.sign_and_publish(&fleet.build("vault", "1", "--encrypt"), "");
    for component in ["blog", "settings", "vault"] {
        fleet.until_confirmed(component, "1");
    }
    let keys = "user = 'daemon'\nconfig = ['settings']\nhost = 'shop.test'\nhttps.authority = 'own'";
    fleet.write("web/text", "one");
    fleet.write("web/component.toml", format!("{SERVER}{keys}"));
    fleet.ok("deploy web --yes --plan quick.toml");
    fleet.ok("env set web CUSTOMER=one --plan quick.toml");
    assert_kept_apart(&fleet);

    let is_answered_from = |source: &str| {
        let url = format!("http://{}/", fleet.machine(0).service());
        let output =
            as_neighbour("curl").args(["-q", "--noproxy", "*", "--interface", source, &url]).output();
        output.unwrap().status.success()
    };
    assert!(is_answered_from("127.0.0.1"));
    assert!(!is_answered_from("127.83.87.1"));

    // An agent of 0.4.0 leaves these modes, and anybody may have taken its locks.
    fleet.stop(0, Signal::HUP);
    for component in ["web", "web.variables", "settings", "vault"] {
        set_mode(fleet.data(&format!("components/{component}")), 0o755);
        set_mode(fleet.data(&format!("services/{component}")), 0o755);
    }
    set_mode(fleet.data("services/web/supervisor.lock"), 0o644);
    let locks = ["", "services/web/supervisor.lock"].map(|path| File::open(fleet.data(path)).unwrap());
    for lock in &locks {
        lock.lock().unwrap();
    }
    fleet.start(0);
    assert_kept_apart(&fleet);
}
