//! Maintenance jobs: by the agent, or by timers on systemd.

use std::path::Path;
use std::process::Command;

use groundswell_api::components::RunnerKind;
use groundswell_api::maintenance::{JobView, Outcome, Run, RunRequest, StartedBy};
use groundswell_state::snapshots::Snapshots;

use super::begin;
use crate::support::{
    Fleet, SLEEPS, SWELL, block_on, read, runner_line, spawn, tested_runner, until, until_gone,
};

/// Far enough apart that no test meets a regular run.
const RARELY: &str = "every = '366d'";

impl Fleet {
    /// Replaces the jobs in `agent.toml`.
    fn write_jobs(&self, jobs: &[&str]) {
        let mut text =
            self.machine(0).config().split("\n[[maintenance]]").next().expect("a start").to_owned();
        text.extend(jobs.iter().map(|job| format!("\n[[maintenance]]\n{}{job}\n", runner_line())));
        self.machine(0).set_config(&text);
    }

    fn set_jobs(&self, jobs: &[&str]) -> String {
        self.write_jobs(jobs);
        self.ok("reload")
    }

    fn until_job(&self, name: &str, holds: impl Fn(&JobView) -> bool) -> JobView {
        until(name, || {
            let jobs = self.machine(0).status()?.maintenance.jobs;
            jobs.into_iter().find(|job| job.name == name && holds(job))
        })
    }

    fn run_job(&self, name: &str) -> Run {
        block_on(self.client(0).run_job(name, RunRequest::default())).expect("an answer").run.expect("a run")
    }
}

fn successes(job: &JobView) -> Vec<&Run> {
    job.runs.iter().filter(|run| run.outcome == Outcome::Ok).collect()
}

fn script(name: &str, script: &str, more: &str) -> String {
    format!("name = '{name}'\nrun = ['sh', '-c', '{script}']\n{more}")
}

#[test]
fn the_four_jobs_do_their_work() {
    let fleet = begin(1, "");
    fleet.set_jobs(&[&format!("job = 'backup'\nname = 'early'\n{RARELY}")]);
    let early = fleet.run_job("early");
    assert!(early.outcome == Outcome::Failed && early.what.contains("nothing was saved"), "{early:?}");
    let server = "echo $SWELL_VERSION | tee $STATE_DIRECTORY/data $LOGS_DIRECTORY/web.log; exec sleep 600";
    for version in ["1", "2", "3"] {
        fleet.release("web", version, server, "[state]");
    }
    let jobs = [
        "job = 'backup'\nkeep = 2",
        "job = 'clean'\nkeep = 0",
        "job = 'rotate-logs'",
        "job = 'check-disks'\nfree = '100%'",
    ];
    let jobs = jobs.map(|job| format!("{job}\n{RARELY}"));
    assert!(fleet.set_jobs(&jobs.each_ref().map(String::as_str)).contains("maintenance backup (new)"));

    assert!(fleet.ok("maintenance run ROTATE-LOGS").contains("web: rotated"));
    assert!(fleet.data("logs/web/web.log.1.gz").exists() && read(fleet.data("logs/web/web.log")).is_empty());
    assert!(fleet.run_job("clean").what.contains("web: removed 1 version"));
    for _ in 0..3 {
        assert!(fleet.run_job("backup").what.starts_with("web: snapshot"));
    }
    let snapshots = Snapshots::new(&fleet.data(""), "web").list().expect("snapshots");
    assert_eq!(snapshots.iter().filter(|one| one.job.is_some()).count(), 2);
    assert_eq!(snapshots.len(), 4, "those of the switches stay");
    fleet.until_web_runs("3");

    assert_eq!(fleet.run_job("check-disks").outcome, Outcome::Failed);
    fleet.until_prints("status", "failed  job check-disks");
    fleet.until_prints("status", "warning the policy that names the fleet's keys expires in 24 h");
    let metrics = fleet.metrics();
    for line in [
        r#"maintenance_runs_total{name="backup",outcome="ok"} 3"#,
        r#"maintenance_last_run_ok{name="check-disks"} 0"#,
        r#"running_out{what="policy"} 1"#,
        "disk_free_bytes{path=",
    ] {
        assert!(metrics.contains(line), "{line}\n{metrics}");
    }
    let log = fleet.machine(0).log();
    assert!(
        log.contains("maintenance check-disks: failed") && log.contains("Running out: the policy"),
        "{log}"
    );
}

#[test]
fn a_job_runs_in_its_window_only_and_goes_with_its_section() {
    let fleet = begin(1, "");
    let hour = std::time::UNIX_EPOCH.elapsed().expect("a clock").as_secs() / 3_600;
    let window =
        |from: u64| format!("every = '6s'\nwindow = '{:02}:00-{:02}:00 UTC'", from % 24, (from + 3) % 24);
    let jobs = [script("open", "true", &window(hour - 1)), script("closed", "true", &window(hour + 5))];
    fleet.set_jobs(&[&jobs[0], &jobs[1]]);
    let open = fleet.until_job("open", |job| successes(job).len() >= 2);
    let closed = fleet.until_job("closed", |job| job.next.is_some());
    assert_eq!(closed.next.map(|slot| slot.at), Some((hour + 5) * 3_600));
    assert!(fleet.ok("maintenance run closed --if-due").contains("it is not due"));
    assert_eq!(fleet.until_job("closed", |_| true).runs, []);

    let units = || {
        let listed = Command::new("systemctl")
            .args(["list-units", "--all", "swell-job:closed*", "swell-job:open*"])
            .output();
        String::from_utf8_lossy_owned(listed.expect("systemctl").stdout)
    };
    if tested_runner() == RunnerKind::Systemd {
        fleet.until_job("open", |job| {
            job.runs.iter().filter(|run| run.started_by == StartedBy::Timer).count() >= 2
        });
        let timer = closed.timer.expect("a timer");
        assert!(units().contains(&timer), "{}", units());
        fleet.set_jobs(&[]);
        let file = Path::new("/run/systemd/system").join(timer);
        until("no units", || !units().contains("swell-job:") && !file.exists());
    } else {
        assert_eq!((successes(&open)[0].started_by, closed.timer), (StartedBy::Agent, None));
        fleet.set_jobs(&[]);
    }
    until("no record", || !fleet.data("maintenance/open").exists());
    assert!(fleet.ok("maintenance list").starts_with("no jobs"));
}

#[test]
fn a_job_waits_for_the_trial_of_its_own_components() {
    let mut fleet = begin(1, "");
    fleet.plan = "trial_s = 600".to_owned();
    fleet.publish("web", "1", SLEEPS, "");
    fleet.until_web_runs("1");
    let [web, db] = ["web", "db"]
        .map(|name| script(&format!("of-{name}"), "true", &format!("every = '4s'\ncomponents = '{name}'")));
    fleet.set_jobs(&[&web, &db]);
    fleet.until_job("of-db", |job| !successes(job).is_empty());
    let waited =
        fleet.until_job("of-web", |job| job.runs.iter().any(|run| run.what.contains("web is on trial")));
    assert!(waited.runs.iter().all(|run| run.outcome == Outcome::Missed));
    let refused = block_on(fleet.client(0).run_job("of-web", RunRequest::default())).expect_err("a trial");
    assert_eq!(refused.why, "web is on trial");
    // A first release cannot be undone, and must not hold the job for ever.
    fleet.ok("rollout abort web --key fleet/keys/operator.key --yes");
    fleet.until_job("of-web", |job| !successes(job).is_empty());
}

#[test]
fn a_command_ends_at_its_limit_or_with_its_agent_and_results_last() {
    let mut fleet = begin(1, "");
    let file = fleet.data("child");
    let hangs = format!("setsid sleep 600 & echo $! > {}; echo busy with $SWELL_JOB; wait", file.display());
    fleet.set_jobs(&[
        &script("short", &hangs, &format!("timeout = '2s'\n{RARELY}")),
        &script("long", &hangs, RARELY),
    ]);
    let short = fleet.run_job("short");
    assert_eq!(short.what, "it did not finish within 2s; its last output: busy with short");
    until_gone(read(&file).trim().parse().expect("a pid"));

    std::fs::remove_file(&file).expect("removed");
    let client = fleet.client(0);
    spawn(async move { client.run_job("long", RunRequest::default()).await });
    let child = until("a child", || read(&file).trim().parse().ok());
    let second = block_on(fleet.client(0).run_job("long", RunRequest::default())).expect_err("it runs");
    assert!(second.why.contains("has been running"), "{second:?}");
    fleet.crash_and_restart(0);
    fleet.until_prints("status", "the agent exited during the run");
    until_gone(child);
    assert_eq!(fleet.until_job("short", |job| job.next.is_some()).runs, [short]);
}

#[test]
fn a_job_that_this_machine_cannot_run_is_refused() {
    let fleet = begin(1, "");
    fleet.write_jobs(&[&script("own", "true", "user = 'no-such-user'")]);
    let refused = block_on(fleet.client(0).reload()).expect_err("no such user");
    assert!(refused.why.contains("maintenance job own: this machine has no user"), "{refused:?}");
    let checked = Command::new(SWELL)
        .args(["agent", "--check", "--config"])
        .arg(fleet.machine(0).config_path())
        .output();
    assert!(String::from_utf8_lossy(&checked.expect("swell runs").stdout).contains("maintenance job own"));
}
