//! A scheduled task runs once for the fleet, and people hear when it does not.

use groundswell_units::clock::unix_seconds;
use serde_json::Value;

use super::project::begin;
use crate::support::{Fleet, until};

/// `mail` fails until the file `log.mended` is there, and lasts while `log.hold` is. `tidy` is for every machine.
fn deploy(fleet: &Fleet, schedule: &str) {
    let definition = format!(
        "name = 'jobs'\nrun = ['sleep', '600']\nenvironment.LOG = '{}'\n\
         [tasks.mail]\nschedule = '{schedule}'\n\
         run = ['sh', '-c', 'printenv SWELL_SCHEDULED_AT >> $LOG; echo no mail server; \
         while test -e $LOG.hold; do sleep 0.1; done; test -e $LOG.mended']\n\
         [tasks.tidy]\nschedule = '{schedule}'\nevery_machine = true\nrun = ['sh', '-c', 'echo tidy >> $LOG.tidy']",
        fleet.path("log").display()
    );
    fleet.write("jobs/component.toml", &definition);
    fleet.exits("deploy jobs --yes --plan quick.toml", 0);
}

/// Makes it look as if the machine had been off for a day, which spares the test the wait for a run.
fn sleep_for_a_day(fleet: &mut Fleet, machine: usize) {
    for task in ["mail", "tidy"] {
        let path = fleet.machine(machine).data(&format!("schedules/jobs.{task}.json"));
        let text = until("the schedule", || std::fs::read_to_string(&path).ok());
        let mut arrival: Value = serde_json::from_str(&text).unwrap();
        arrival["since"] = (unix_seconds() - 86_400).into();
        std::fs::write(path, arrival.to_string()).unwrap();
    }
    fleet.crash_and_restart(machine);
}

#[test]
fn a_missed_run_is_made_up_once_and_its_failure_needs_attention_until_an_operator_repeats_it() {
    let mut fleet = begin(2);
    let due = (unix_seconds() / 3_600 - 12) * 3_600;
    deploy(&fleet, &format!("0 {} * * *", due / 3_600 % 24));
    fleet.until_prints("status jobs", "none yet");
    fleet.write("log.hold", "");
    for machine in fleet.all() {
        sleep_for_a_day(&mut fleet, machine);
    }

    until("a run on each machine", || fleet.read("log.tidy") == "tidy\ntidy\n");
    until("the run", || !fleet.read("log").is_empty());
    for machine in fleet.machines() {
        let refusal = fleet.run(&format!("component task jobs mail --machine {}", machine.node()));
        assert!(String::from_utf8_lossy(&refusal.stderr).contains("has not finished"), "{refusal:?}");
    }
    std::fs::remove_file(fleet.path("log.hold")).unwrap();
    fleet.until_prints("status", "a scheduled task of jobs");
    fleet.until_prints("status", "| no mail server");
    assert_eq!(fleet.read("log"), format!("{due}\n"));
    let logs = fleet
        .machines()
        .iter()
        .map(|machine| fleet.ok(&format!("logs jobs --agent {}", machine.socket().display())));
    assert!(logs.collect::<String>().contains("no mail server"));

    fleet.write("log.mended", "");
    fleet.says("component task jobs mail", 0, &["no mail server"]);
    fleet.until_output("status", |status| !status.contains("a scheduled task of jobs"));
}

#[test]
fn a_run_that_hangs_is_ended_at_its_timeout_and_a_receiver_hears_of_it_without_its_output() {
    let fleet = begin(1);
    fleet.machine(0).append(&format!(
        "[[receiver]]\nrun = ['sh', '-c', 'printenv SWELL_MESSAGE_TEXT >> {}']\nevents = 'task_failed'",
        fleet.path("said").display()
    ));
    fleet.ok("reload");
    fleet.write(
        "jobs/component.toml",
        "name = 'jobs'\nrun = ['sleep', '600']\n[tasks.mail]\nschedule = '0 0 29 2 *'\ntimeout = '3s'\n\
         run = ['sh', '-c', 'echo dialling; sleep 600']",
    );
    fleet.exits("deploy jobs --yes --plan quick.toml", 0);
    fleet.until_prints("status jobs", "none yet");

    assert!(!fleet.run("component task jobs mail").status.success());
    until("the message", || fleet.read("said").contains("did not finish within 3s"));
    assert!(!fleet.read("said").contains("dialling"));
    fleet.until_prints("status", "| dialling");
}

#[test]
fn a_run_keeps_its_files_through_further_releases_and_a_clean_up() {
    let fleet = begin(1);
    let definition = format!(
        "name = 'jobs'\nrun = ['sleep', '600']\nenvironment.LOG = '{}'\n\
         tasks.report = ['sh', '-c', 'cat edition >> $LOG; while test -e $LOG.hold; do sleep 0.1; done; cat edition >> $LOG']",
        fleet.path("log").display()
    );
    fleet.write("jobs/component.toml", &definition);
    fleet.write("log.hold", "");
    let release = |edition: &str| {
        fleet.write("jobs/edition", edition);
        fleet.exits("deploy jobs --yes --plan quick.toml", 0);
    };
    release("1");
    let mut task = fleet.command("component task jobs report").spawn().unwrap();
    until("the run", || fleet.read("log") == "1");

    release("2");
    release("3");
    fleet.says("component clean jobs --versions 0", 0, &["needs it"]);
    std::fs::remove_file(fleet.path("log.hold")).unwrap();
    assert!(task.wait().unwrap().success());
    assert_eq!(fleet.read("log"), "11");
}

#[test]
#[ignore = "long"]
fn a_task_for_each_minute_runs_once_in_each() {
    let fleet = begin(3);
    fleet.write("log.mended", "");
    deploy(&fleet, "* * * * *");
    for runs in 1..=2 {
        until("the next run", || fleet.read("log").lines().count() >= runs);
    }
    let times: Vec<u64> = fleet.read("log").lines().map(|line| line.parse().unwrap()).collect();
    assert_eq!(times, [times[0], times[0] + 60]);
}

#[test]
fn a_component_may_have_nothing_but_a_task() {
    let fleet = begin(1);
    fleet.write("jobs/component.toml", "name = 'jobs'\ntasks.mail = { run = ['true'], schedule = '@daily' }");
    fleet.exits("deploy jobs --yes --plan quick.toml", 0);
    fleet.until_prints("status jobs", "none yet");
}
