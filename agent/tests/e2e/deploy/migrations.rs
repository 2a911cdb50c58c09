//! A migration runs once, before any machine switches, and never beside another.

use std::path::Path;

use super::project::begin;
use crate::support::{Fleet, until};

/// `migrate` is a line of the shell, in which `$LOG` is a file that all machines share.
fn write_version(fleet: &Fleet, migrate: &str) {
    let definition = format!(
        "name = 'jobs'\nrun = ['sh', '-c', 'echo run $SWELL_VERSION >> $LOG; exec sleep 600']\n\
         environment.LOG = '{}'\nhooks.migrate = ['sh', '-c', '{migrate}']",
        fleet.path("log").display()
    );
    fleet.write("jobs/component.toml", &definition);
}

#[test]
fn it_runs_once_and_if_it_fails_nothing_switches() {
    let fleet = begin(3);
    write_version(&fleet, "sleep 2; echo migrate $SWELL_VERSION >> $LOG");
    fleet.says("deploy jobs --yes --plan quick.toml --release-version 1", 0, &["its migration runs\n"]);
    let first = "migrate 1\nrun 1\nrun 1\nrun 1\n";
    assert_eq!(fleet.read("log"), first);

    write_version(&fleet, "echo from $SWELL_FROM_VERSION >> $LOG; echo no such table; exit 1");
    fleet.says("deploy jobs --yes --release-version 2", 1, &["| no such table"]);
    assert_eq!(fleet.read("log"), format!("{first}from 1\n"));
}

#[test]
#[ignore = "long"]
fn it_is_killed_without_its_agent_before_another_machine_repeats_it() {
    let mut fleet = begin(4);
    // The first hangs, in a process that has left its group. The second says whether that still lives.
    write_version(
        &fleet,
        r#"if [ -e $LOG.first ]; then test -e /proc/$(cat $LOG.first) && echo together >> $LOG; echo again >> $LOG; else setsid sleep 600 & echo $CACHE_DIRECTORY > $LOG.where; echo $! > $LOG.first; wait; fi"#,
    );
    fleet.exits("deploy jobs --yes --plan quick.toml --release-version 1 --detach", 0);
    let pid: u32 = until("the first attempt", || fleet.read("log.first").trim().parse().ok());
    let place = fleet.read("log.where");
    let holder =
        fleet.machines().iter().position(|machine| Path::new(&place).starts_with(machine.folder())).unwrap();
    fleet.kill(holder);
    assert!(Path::new(&format!("/proc/{pid}")).exists());
    let log = until("a switch", || Some(fleet.read("log")).filter(|log| log.contains("run 1")));
    assert!(log.starts_with("again\nrun 1"), "{log}");
}
