//! An application's processes are deployed, steered and taken back together.

use super::project::begin;
use crate::support::{Fleet, read, until};

const DEPLOY: &str = "deploy shop --yes --plan quick.toml";
/// It notes its start, and its end after a last job.
const WORK: &str = r#"
echo hello from $SWELL_COMPONENT
echo start $SWELL_COMPONENT $SWELL_VERSION >> $LOG
echo -n $SWELL_VERSION > $CACHE_DIRECTORY/runs
trap 'sleep 0.2; echo -n ended > $CACHE_DIRECTORY/runs; exit' TERM
while true; do sleep 600 & wait; done
"#;
const RUN: &str = "run = ['sh', 'work.sh']";

fn write_shop(fleet: &Fleet, more: &str) {
    let definition = format!(
        "name = 'shop'\nenvironment.LOG = '{}'\n\
         hooks.migrate = ['sh', '-c', 'sleep 1; echo migrate >> $LOG']\n{more}",
        fleet.path("log").display()
    );
    fleet.write("shop/component.toml", &definition);
    fleet.write("shop/work.sh", WORK);
}

fn runs(fleet: &Fleet, machine: usize, component: &str) -> String {
    read(fleet.machine(machine).data(&format!("cache/{component}/runs")))
}

#[test]
fn the_plan_of_a_rollback_has_the_downtime_of_processes_without_ports() {
    let fleet = begin(1);
    for version in [1, 2] {
        write_shop(
            &fleet,
            &format!("environment.EDITION = '{version}'\n{RUN}\nprocesses.mail.{RUN}\nprocesses.sms.{RUN}"),
        );
        fleet.exits(&format!("{DEPLOY} --release-version {version}"), 0);
    }
    let preview = fleet.exits("rollback shop --dry-run", 0);
    let line = preview.lines().find(|line| line.contains("downtime of") && line.contains("shop-mail"));
    assert!(line.is_some_and(|line| line.contains("shop-sms")), "{preview}");
}

#[test]
fn a_rollback_brings_a_dropped_process_back_and_ends_an_added_one() {
    let fleet = begin(1);
    let all = || ["shop", "shop-mail", "shop-sms"].map(|component| runs(&fleet, 0, component));
    write_shop(&fleet, &format!("{RUN}\nprocesses.mail.{RUN}"));
    fleet.says(&format!("{DEPLOY} --release-version 1"), 0, &["process shop-mail"]);
    assert_eq!(fleet.read("log"), "migrate\nstart shop 1\nstart shop-mail 1\n");
    fleet.says(DEPLOY, 0, &["nothing has changed"]);
    fleet.says(&format!("{DEPLOY} --component shop-mail"), 6, &["is a process of shop"]);

    write_shop(&fleet, &format!("{RUN}\nprocesses.sms.{RUN}"));
    fleet.exits(&format!("{DEPLOY} --release-version 2"), 0);
    assert_eq!(all(), ["2", "ended", "2"]);
    until("no machine to be chosen for the dropped process", || {
        fleet.command("run shop-mail").output().unwrap().status.code() == Some(4)
    });

    let preview = fleet.says("rollback shop --dry-run", 0, &["follow: shop-mail", "it removes shop-sms"]);
    assert!(preview.lines().filter(|line| !line.starts_with("signs: ")).count() <= 5, "{preview}");
    fleet.exits("rollback shop --yes", 0);
    fleet.exits("rollout wait shop", 0);
    assert!(fleet.status(0).node.rollouts.iter().all(|rollout| rollout.ending.is_some()));
    until("the processes of version 1", || all() == ["1", "1", "ended"]);

    // A stop outlasts the removal of its process.
    let roll_back_to = |version: &str| {
        fleet.exits(&format!("rollback shop {version} --yes"), 0);
        fleet.exits("rollout wait shop", 0);
    };
    fleet.exits("component stop shop-mail", 0);
    roll_back_to("2");
    fleet.exits("component stop shop-sms", 0);
    roll_back_to("1");
    assert_eq!(all(), ["1", "ended", "ended"]);
    fleet.says("component start shop-sms", 0, &["will start with its next release"]);
    fleet.says("component start shop-mail", 0, &["was started"]);
}

#[test]
fn a_stopped_worker_takes_releases_and_a_failing_one_stays_rolled_back() {
    let fleet = begin(1);
    let all = || ["shop", "shop-mail"].map(|component| runs(&fleet, 0, component));
    let worker = "test ! -e $LOG.outage && echo -n $COLOUR > $LOG.colour && exec sh work.sh";
    write_shop(&fleet, &format!("{RUN}\nprocesses.mail.run = ['sh', '-c', '{worker}']"));
    fleet.exits(&format!("{DEPLOY} --release-version 1"), 0);

    fleet.exits("component scale shop-mail 0", 0);
    fleet.write("shop/change", "");
    fleet.exits(&format!("{DEPLOY} --release-version 2"), 0);
    fleet.exits("env set shop COLOUR=red --plan quick.toml", 0);
    assert_eq!(all(), ["2", "ended"]);
    fleet.exits("component scale shop-mail 1", 0);
    until("the new worker", || all() == ["2", "2"]);
    assert_eq!(fleet.read("log.colour"), "red");

    fleet.write("log.outage", "");
    fleet.exits("rollback shop --yes", 0);
    fleet.until_prints("status", "shop-mail is unhealthy");
    std::fs::remove_file(fleet.path("log.outage")).unwrap();
    until("the earlier worker", || all() == ["1", "1"]);
    assert_eq!(fleet.read("log").matches("start shop-mail 2").count(), 1);
}

#[test]
fn a_worker_may_exit_after_each_batch_only_if_the_old_one_did() {
    let fleet = begin(1);
    let deploy = |work: &str, code| {
        let log = fleet.path("log");
        let definition = format!("name = 'shop'\nenvironment.LOG = '{}'\n{RUN}", log.display());
        fleet.write("shop/component.toml", &definition);
        fleet.write("shop/work.sh", work);
        fleet.exits("deploy shop --yes --plan longer.toml", code);
    };
    fleet.write("longer.toml", "trial_s = 3\nbake_s = 0");
    deploy("until test -e $LOG; do sleep 0.1; done; sleep 1; echo >> $LOG", 0);
    deploy("sleep 1", 1);

    fleet.write("log", "");
    until("some batches", || fleet.read("log").lines().count() >= 4);
    deploy("sleep 1.1", 0);
}

#[test]
fn a_worker_that_fails_takes_the_application_back() {
    let fleet = begin(1);
    let all = || ["shop", "shop-mail"].map(|component| runs(&fleet, 0, component));
    write_shop(&fleet, &format!("{RUN}\nprocesses.mail.{RUN}"));
    fleet.exits(&format!("{DEPLOY} --release-version 1"), 0);

    for command in ["logs shop", "logs shop --machine all"] {
        fleet.says(command, 0, &["hello from shop\n", "hello from shop-mail\n"]);
    }
    assert!(!fleet.exits("logs shop-main", 0).contains("shop-mail"));
    fleet.exits("component stop shop", 0);
    assert_eq!(all(), ["ended", "ended"]);
    fleet.exits("component start shop --machine all", 0);
    until("both to run", || all() == ["1", "1"]);

    write_shop(&fleet, &format!("{RUN}\nprocesses.mail.run = ['false']"));
    fleet.exits(&format!("{DEPLOY} --release-version 2"), 1);
    assert!(fleet.read("log").contains("start shop 2"));
    until("both to go back", || all() == ["1", "1"]);
}

#[test]
fn a_new_process_ends_when_the_application_goes_back() {
    let fleet = begin(1);
    let all = || ["shop", "shop-mail"].map(|component| runs(&fleet, 0, component));
    write_shop(&fleet, RUN);
    let mut said = fleet.exits(&format!("{DEPLOY} --release-version 1"), 0);

    write_shop(&fleet, &format!("{RUN}\nprocesses.mail.{RUN}\nprocesses.sms.run = ['false']"));
    said += &fleet.exits(&format!("{DEPLOY} --release-version 2"), 1);
    until("the new process to end", || all() == ["1", "ended"]);

    write_shop(&fleet, &format!("{RUN}\nprocesses.mail.{RUN}"));
    said += &fleet.exits(&format!("{DEPLOY} --release-version 3"), 0);
    said += &fleet.exits("env set shop COLOUR=red --plan quick.toml", 0);
    assert_eq!(all(), ["3", "3"]);
    assert_eq!(fleet.read("log").matches("start shop-mail 3").count(), 2);
    assert!(["epoch", "census", "juror", "‰"].iter().all(|word| !said.contains(word)), "{said}");
}

#[test]
fn a_lone_worker_goes_to_its_label_and_ends_with_its_application() {
    let fleet = begin(2);
    fleet.exits(&format!("fleet enrol {} --labels role=jobs", fleet.machine(1).node()), 0);
    fleet.write("db/component.toml", "name = 'shop-db'\nrun = ['sleep', '600']");
    fleet.exits("deploy db --yes --plan quick.toml --detach", 0);
    write_shop(&fleet, &format!("processes.db.{RUN}"));
    fleet.says(DEPLOY, 6, &["shop-db that is not a process of shop"]);

    write_shop(&fleet, &format!("[processes.mail]\n{RUN}\nreplicas = 1\nplacement.require.role = 'jobs'"));
    fleet.exits(&format!("{DEPLOY} --release-version 1"), 0);
    assert_eq!(fleet.read("log"), "migrate\nstart shop-mail 1\n");
    assert_eq!(runs(&fleet, 1, "shop-mail"), "1");

    assert!(!fleet.exits("component remove shop --yes --plan quick.toml", 0).contains("shop-db"));
    until("the worker to end", || runs(&fleet, 1, "shop-mail") == "ended");
}

#[test]
fn status_and_logs_tell_of_a_first_release_that_runs_nowhere() {
    let fleet = Fleet::joined(&["a"]);
    fleet.write(
        "web/component.toml",
        "name = 'web'\nrun = ['sh', '-c', 'echo no database; exit 1']\nready.settle = '5s'",
    );
    fleet.exits("deploy web --yes --release-version 7 @a", 1);
    fleet.says("logs web --machine all @a", 0, &["no database"]);
    fleet.says("status web @a", 0, &["web 7", "stopped: it failed"]);
}
