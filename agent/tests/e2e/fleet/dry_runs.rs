//! `--dry-run` shows a command's plan, and changes nothing.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use super::release_web;
use crate::support::{Fleet, SLEEPS, is_running, until};

const NOTES_ITS_PID: &str = "echo $$ >> $CACHE_DIRECTORY/pids";
const DEFINITION: &str = "tasks.note = ['sh', '-c', 'echo task >> $CACHE_DIRECTORY/pids']\n[state]";
/// The reason of each command that takes one, by which the history would give it away.
const REASON: &str = "only-a-rehearsal";

fn files_in(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(files_in(&path));
        } else {
            files.insert(path.clone(), fs::read(path).unwrap());
        }
    }
    files
}

#[test]
fn a_dry_run_shows_the_plan_and_changes_no_file_history_or_process() {
    let fleet = Fleet::joined(&["a", "b", "c"]);
    release_web(&fleet, "1", NOTES_ITS_PID, DEFINITION);
    fleet.exits("rollout wait web", 0);
    fleet.until_prints("status", "3 of 3  ");
    fleet.ok("pin web --machine c --until 1d --reason audit");
    fleet.write("mine/orders", "one");
    fleet.add_script("web", "2", SLEEPS, DEFINITION);
    let unsigned = fleet.build("web", "2", "");

    let pids = || ["a", "b", "c"].map(|name| fleet.read(&format!("{name}/data/cache/web/pids")));
    until("every process to note its id", || pids().iter().all(|noted| !noted.is_empty()));
    let files = || [files_in(&fleet.path("fleet")), files_in(&fleet.path(&unsigned))];
    let (pids_before, files_before) = (pids(), files());

    for command in [
        "component restart web @a".to_owned(),
        format!("component restart web --machine all --reason {REASON}"),
        format!("component stop web --machine b --yes --reason {REASON}"),
        format!("component start web --machine b --reason {REASON}"),
        format!("component scale web 1 --machine b --reason {REASON}"),
        format!("component task web note --machine b --reason {REASON}"),
        format!("fleet drain b --reason {REASON}"),
        format!("notifications silence web --reason {REASON}"),
        format!("pin web --machine b --until 1d --reason {REASON}"),
        "unpin web --machine c".to_owned(),
        "snapshot import web mine --machine b --yes".to_owned(),
        "fleet enrol b --labels team=shop".to_owned(),
        "fleet retire c --accept lost-data".to_owned(),
        "fleet admit --all".to_owned(),
        "fleet rotate --new release".to_owned(),
        "fleet sync".to_owned(),
        format!("release sign {unsigned}"),
    ] {
        fleet.says(&format!("{command} --dry-run"), 0, &["since this is a dry run"]);
    }
    // Without a terminal, only a dry run predicts what happens on this machine.
    let restart = fleet.json("component restart web --dry-run @a");
    assert!(restart["outline"]["downtime"][0].is_string(), "{restart}");
    fleet.says("snapshot restore web --at now --to copy --dry-run", 2, &["--dry-run"]);

    assert!(files() == files_before, "a file has changed");
    assert!(!fleet.path("copy").exists());
    assert_eq!(pids(), pids_before);
    for noted in &pids_before {
        assert!(is_running(noted.lines().last().unwrap().parse().unwrap()));
    }
    for name in ["a", "b", "c"] {
        let history = fleet.ok(&format!("history @{name}"));
        assert!(!history.contains(REASON) && !history.contains("asked for a restart"), "{history}");
    }
    assert!(fleet.ok("pins").contains("audit"));
}

#[test]
fn variables_and_settings_list_the_downtime_of_the_restart_that_they_cause() {
    let mut fleet = Fleet::founded();
    fleet.join("a", "--component web-settings --component web.variables");
    fleet.admit(&["a"]);
    fleet.write("web-settings/component.toml", "kind = 'config'");
    fleet.write("web-settings/app.toml", "workers = 1");
    fleet.write_plan();
    let publish = "config publish --tree web-settings --plan plan.toml";
    fleet.ok(&format!("{publish} --wait"));
    release_web(&fleet, "1", "", "config = ['web-settings']");
    fleet.exits("rollout wait web", 0);

    let downtime = |command: &str| fleet.json(&format!("{command} --dry-run"))["outline"]["downtime"].clone();
    until("web to be ready", || downtime("component restart web @a")[0].is_string());
    let of_restart = downtime("component restart web @a");
    fleet.write("web-settings/app.toml", "workers = 2");
    assert_eq!(downtime(publish), of_restart);
    assert_eq!(downtime("env set web WORKERS=2"), of_restart);
    fleet.says("env set web WORKERS=2 --plan plan.toml", 0, &["downtime: web: "]);
}
