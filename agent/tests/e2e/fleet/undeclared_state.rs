//! No service keeps data in `$STATE_DIRECTORY` that no backup has, unless its definition says so.

use crate::support::{Fleet, read, until};

const DEPLOY: &str = "deploy web --yes --plan plan.toml @a";
const WRITES: &str = r#"set -e; mkdir -p "$STATE_DIRECTORY"; echo "$SWELL_VERSION" >> "$STATE_DIRECTORY/notes"; exec sleep 600"#;

fn write_project(fleet: &Fleet, script: &str, lines: &str) {
    fleet.write_plan();
    fleet.write("web/server.sh", script);
    fleet.write("web/component.toml", format!("name = 'web'\nrun = ['sh', 'server.sh']\n{lines}"));
}

#[test]
fn a_new_service_cannot_write_there_and_is_told_the_line_to_add() {
    let fleet = Fleet::joined(&["a"]);
    write_project(&fleet, WRITES, "tasks.count = ['wc', '${STATE_DIRECTORY}/notes']");
    fleet.says(DEPLOY, 3, &["`[state]`", "`disposable_state = true`"]);

    write_project(&fleet, WRITES, "");
    fleet.says(DEPLOY, 1, &["server.sh names STATE_DIRECTORY"]);
    assert!(!fleet.data("state/web/notes").exists());

    write_project(&fleet, "echo > $STATE_DIRECTORY/notes; exec sleep 600", "");
    fleet.ok(DEPLOY);
    fleet.until_prints("logs web @a", "add-[state]-to-component.toml/notes");

    write_project(&fleet, WRITES, "disposable_state = true");
    fleet.ok(&format!("{DEPLOY} --release-version 3"));
    assert_eq!(read(fleet.data("state/web/notes")), "3\n");
    fleet.ok("fleet backup backup @a");
}

#[test]
fn files_that_are_there_stay_in_use_and_fail_backups_until_they_are_declared() {
    let fleet = Fleet::joined(&["a"]);
    // This stands for the data of a release that 0.5.0 has signed.
    fleet.write("a/data/state/web/notes", "old\n");
    write_project(&fleet, WRITES, "");
    fleet.ok(&format!("{DEPLOY} --release-version 1"));
    assert_eq!(read(fleet.data("state/web/notes")), "old\n1\n");

    let choices = ["`[state]`", "`disposable_state = true`"];
    fleet.says("fleet backup backup @a", 1, &choices);
    assert!(!fleet.run("fleet drill backup --scratch tmp").status.success());
    fleet.says("doctor @a", 1, &["web keeps files in $STATE_DIRECTORY on a"]);
    fleet.write("web/changed", "");
    fleet.says(DEPLOY, 6, &choices);

    write_project(&fleet, WRITES, "[state]");
    fleet.ok(&format!("{DEPLOY} --release-version 2"));
    assert_eq!(read(fleet.data("state/web/notes")), "old\n1\n2\n");
    until("a complete backup", || fleet.run("fleet backup backup @a").status.success());

    write_project(&fleet, WRITES, "state.folders = ['data']");
    fleet.says(&format!("{DEPLOY} --force"), 6, &["in its backups", "--accept lost-data"]);
    fleet.ok(&format!("{DEPLOY} --accept lost-data --dry-run"));
    write_project(&fleet, WRITES, "state.folders = ['.', 'data']");
    fleet.ok(&format!("{DEPLOY} --dry-run"));
}
