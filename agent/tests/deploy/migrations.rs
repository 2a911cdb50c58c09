//! A migration runs once, before any machine switches, and never beside another.

use std::path::Path;

use crate::fixture::{Story, read, until};
use crate::project::begin;

/// `migrate` is a line of the shell, in which `$LOG` is a file that all machines share.
fn write_version(story: &Story, migrate: &str) {
    let definition = format!(
        "name = 'jobs'\nrun = ['sh', '-c', 'echo run $SWELL_VERSION >> $LOG; exec sleep 600']\n\
         environment.LOG = '{}'\nhooks.migrate = ['sh', '-c', '{migrate}']",
        story.path("log").display()
    );
    story.write(&[("jobs/component.toml", &definition)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn it_runs_once_and_if_it_fails_nothing_switches() {
    let story = begin(3).await;
    write_version(&story, "sleep 2; echo migrate $SWELL_VERSION >> $LOG");
    story.says(0, "deploy jobs --yes --plan quick.toml --release-version 1", "its migration runs\n");
    let first = "migrate 1\nrun 1\nrun 1\nrun 1\n";
    assert_eq!(read(story.path("log")), first);

    write_version(&story, "echo from $SWELL_FROM_VERSION >> $LOG; echo no such table; exit 1");
    story.says(1, "deploy jobs --yes --release-version 2", "| no such table");
    assert_eq!(read(story.path("log")), format!("{first}from 1\n"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn it_is_killed_without_its_agent_before_another_machine_repeats_it() {
    let mut story = begin(4).await;
    // The first hangs, in a process that has left its group. The second says whether that still lives.
    write_version(
        &story,
        r#"if [ -e $LOG.first ]; then test -e /proc/$(cat $LOG.first) && echo together >> $LOG; echo again >> $LOG; else setsid sleep 600 & echo $STATE_DIRECTORY > $LOG.where; echo $! > $LOG.first; wait; fi"#,
    );
    story.exits(0, "deploy jobs --yes --plan quick.toml --release-version 1 --detach");
    let pid: u32 =
        until("the first attempt", async || read(story.path("log.first")).trim().parse().ok()).await;
    let place = read(story.path("log.where"));
    let holder = story
        .fleet
        .machines()
        .iter()
        .position(|machine| Path::new(&place).starts_with(machine.directory()))
        .unwrap();
    story.fleet.machine(holder).kill();
    assert!(Path::new(&format!("/proc/{pid}")).exists());
    let log =
        until("a switch", async || Some(read(story.path("log"))).filter(|log| log.contains("run 1"))).await;
    assert!(log.starts_with("again\nrun 1"), "{log}");
}
