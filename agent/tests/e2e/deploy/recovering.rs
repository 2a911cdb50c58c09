//! What has ended holds nothing up, and what the agent says of it is true.

use std::fs;

use super::project::begin;
use crate::support::{Fleet, SWELL, is_running, until, until_gone};

const DEPLOY: &str = "deploy jobs --yes --plan quick.toml";

/// `script` is a line of the shell, in which `$HERE` is the workspace.
fn write_jobs(fleet: &Fleet, script: &str, more: &str) {
    let here = fleet.path("").display().to_string();
    let definition =
        format!("name = 'jobs'\nrun = ['sh', '-c', '{script}']\nenvironment.HERE = '{here}'\n{more}");
    fleet.write("jobs/component.toml", &definition);
}

#[test]
fn the_agent_ends_with_any_of_its_tasks_and_its_service_runs_on() {
    let mut fleet = begin(1);
    write_jobs(&fleet, "echo $$ > $HERE/pid; exec sleep 600", "");
    fleet.exits(DEPLOY, 0);
    let service: u32 = fleet.read("pid").trim().parse().unwrap();
    let files = fleet.path("tasks");
    fs::create_dir(&files).unwrap();
    let machine = fleet.machine_mut(0);
    machine.program = "env".into();
    machine.command = format!("GROUNDSWELL_TASK_FILES={} {SWELL} agent", files.display());
    fleet.crash_and_restart(0);
    until("the tasks", || {
        ["event loop", "link", "transfer", "component jobs"].map(|name| files.join(name).exists())
            == [true; 4]
    });

    let tasks: Vec<_> = fs::read_dir(&files).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    for task in tasks {
        let agent = fleet.machine(0).pid().unwrap();
        // A task makes its file when it first runs, which may be after the agent is ready.
        until("the agent's end", || fs::remove_file(files.join(&task)).is_err() && !is_running(agent));
        assert!(fleet.machine(0).log().contains(&format!("the task `{}` has panicked", task.display())));
        fleet.crash_and_restart(0);
    }
    assert!(is_running(service));
    assert_eq!(fleet.read("pid").trim(), service.to_string());
}

#[test]
fn a_release_for_which_deploy_exits_with_1_is_stopped_for_good() {
    let fleet = begin(1);
    write_jobs(&fleet, "exit 1", "");
    fleet.says(DEPLOY, 1, &["runs on no machine, and is stopped"]);
    fleet.says("rollout wait jobs", 1, &["stopped"]);
}

#[test]
fn an_aborted_migration_is_ended_and_the_next_release_goes_live() {
    let fleet = begin(1);
    write_jobs(
        &fleet,
        "exec sleep 600",
        "hooks.migrate = ['sh', '-c', 'echo $$ > $HERE/pid; exec sleep 600']",
    );
    fleet.exits(&format!("{DEPLOY} --detach"), 0);
    let migration: u32 = until("the migration", || fleet.read("pid").trim().parse().ok());
    fleet.exits("rollout abort jobs --yes", 0);
    until_gone(migration);
    write_jobs(&fleet, "exec sleep 600", "hooks.migrate = ['true']");
    fleet.exits(DEPLOY, 0);
}

#[test]
fn the_busy_file_of_a_process_that_has_ended_puts_nothing_off() {
    let fleet = begin(1);
    let script = "until [ -e $HERE/sale ]; do sleep 0.1; done; rm $HERE/sale; touch $CACHE_DIRECTORY/swell.busy; exit 1";
    write_jobs(&fleet, script, "");
    fleet.exits(DEPLOY, 0);
    fleet.write("sale", "");
    until("the file", || fleet.machine(0).data("cache/jobs/swell.busy").exists());
    write_jobs(&fleet, "exec sleep 600", "");
    fleet.exits(&format!("{DEPLOY} --detach"), 0);
    fleet.until_prints("rollout show jobs", "done");
}
