//! Maintenance jobs: by the agent, or by timers on systemd.

use std::path::Path;
use std::process::Command;

use groundswell_api::components::RunnerKind;
use groundswell_api::maintenance::{JobView, Outcome, Run, RunRequest, StartedBy};
use groundswell_storage::snapshots::Snapshots;

use super::{SLEEPS, Story, read};
use crate::fixture::{SWELL, tested_runner, until_gone};

/// Far enough apart that no test meets a regular run.
const RARELY: &str = "every = '366d'";

impl Story {
    /// Replaces the jobs in `agent.toml`.
    fn write_jobs(&self, jobs: &[&str]) {
        let (file, runner) =
            (self.data("../agent.toml"), serde_json::to_string(&tested_runner()).expect("a name"));
        let mut text = read(&file).split("\n[[maintenance]]").next().expect("a start").to_owned();
        text.extend(jobs.iter().map(|job| format!("\n[[maintenance]]\nrunner = {runner}\n{job}\n")));
        std::fs::write(file, text).expect("written");
    }

    fn set_jobs(&self, jobs: &[&str]) -> String {
        self.write_jobs(jobs);
        self.swell("reload --socket SOCKET")
    }

    async fn until_job(&self, name: &str, holds: impl Fn(&JobView) -> bool) -> JobView {
        self.until(name, async || {
            let jobs = self.fleet.client(0).status().await.ok()?.maintenance.jobs;
            jobs.into_iter().find(|job| job.name == name && holds(job))
        })
        .await
    }

    async fn run_job(&self, name: &str) -> Run {
        self.fleet
            .client(0)
            .run_job(name, RunRequest::default())
            .await
            .expect("an answer")
            .run
            .expect("a run")
    }
}

fn successes(job: &JobView) -> Vec<&Run> {
    job.runs.iter().filter(|run| run.outcome == Outcome::Ok).collect()
}

fn script(name: &str, script: &str, more: &str) -> String {
    format!("name = '{name}'\nrun = ['sh', '-c', '{script}']\n{more}")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_four_jobs_do_their_work() {
    let story = Story::begin(1, "").await;
    story.set_jobs(&[&format!("job = 'backup'\nname = 'early'\n{RARELY}")]);
    let early = story.run_job("early").await;
    assert!(early.outcome == Outcome::Failed && early.what.contains("nothing was saved"), "{early:?}");
    let server = "echo $SWELL_VERSION | tee $STATE_DIRECTORY/data $LOGS_DIRECTORY/web.log; exec sleep 600";
    for version in ["1", "2", "3"] {
        story.release("web", version, server, "[state]").await;
    }
    let jobs = [
        "job = 'backup'\nkeep = 2",
        "job = 'clean'\nkeep = 0",
        "job = 'rotate-logs'",
        "job = 'check-disks'\nfree = '100%'",
    ];
    let jobs = jobs.map(|job| format!("{job}\n{RARELY}"));
    assert!(story.set_jobs(&jobs.each_ref().map(String::as_str)).contains("maintenance backup (new)"));

    assert!(story.swell("maintenance run ROTATE-LOGS --socket SOCKET").contains("web: rotated"));
    assert!(story.data("logs/web/web.log.1.gz").exists() && read(&story.data("logs/web/web.log")).is_empty());
    assert!(story.run_job("clean").await.what.contains("web: removed 1 version"));
    for _ in 0..3 {
        assert!(story.run_job("backup").await.what.starts_with("web: snapshot"));
    }
    let snapshots = Snapshots::new(&story.data(""), "web").list().expect("snapshots");
    assert_eq!(snapshots.iter().filter(|one| one.job.is_some()).count(), 2);
    assert_eq!(snapshots.len(), 4, "those of the switches stay");
    story.until_web_runs("3").await;

    assert_eq!(story.run_job("check-disks").await.outcome, Outcome::Failed);
    story.until_status("failed  job check-disks").await;
    story.until_status("warning the policy that names the fleet's keys expires in 24 h").await;
    let metrics = story.fleet.client(0).metrics().await.expect("metrics");
    for line in [
        r#"maintenance_runs_total{name="backup",outcome="ok"} 3"#,
        r#"maintenance_last_run_ok{name="check-disks"} 0"#,
        r#"running_out{what="policy"} 1"#,
        "disk_free_bytes{path=",
    ] {
        assert!(metrics.contains(line), "{line}\n{metrics}");
    }
    let log = read(&story.fleet.machines()[0].log());
    assert!(
        log.contains("maintenance check-disks: failed") && log.contains("Running out: the policy"),
        "{log}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_runs_in_its_window_only_and_goes_with_its_section() {
    let story = Story::begin(1, "").await;
    let hour = std::time::UNIX_EPOCH.elapsed().expect("a clock").as_secs() / 3_600;
    let window =
        |from: u64| format!("every = '6s'\nwindow = '{:02}:00-{:02}:00 UTC'", from % 24, (from + 3) % 24);
    let jobs = [script("open", "true", &window(hour - 1)), script("closed", "true", &window(hour + 5))];
    story.set_jobs(&[&jobs[0], &jobs[1]]);
    let open = story.until_job("open", |job| successes(job).len() >= 2).await;
    let closed = story.until_job("closed", |job| job.next.is_some()).await;
    assert_eq!(closed.next.map(|slot| slot.at), Some((hour + 5) * 3_600));
    assert!(story.swell("maintenance run closed --if-due --socket SOCKET").contains("it is not due"));
    assert_eq!(story.until_job("closed", |_| true).await.runs, []);

    let units = || {
        let listed = Command::new("systemctl")
            .args(["list-units", "--all", "swell-job:closed*", "swell-job:open*"])
            .output();
        String::from_utf8_lossy(&listed.expect("systemctl").stdout).into_owned()
    };
    if tested_runner() == RunnerKind::Systemd {
        story
            .until_job("open", |job| {
                job.runs.iter().filter(|run| run.started_by == StartedBy::Timer).count() >= 2
            })
            .await;
        let timer = closed.timer.expect("a timer");
        assert!(units().contains(&timer), "{}", units());
        story.set_jobs(&[]);
        let file = Path::new("/run/systemd/system").join(timer);
        story
            .until("no units", async || (!units().contains("swell-job:") && !file.exists()).then_some(()))
            .await;
    } else {
        assert_eq!((successes(&open)[0].started_by, closed.timer), (StartedBy::Agent, None));
        story.set_jobs(&[]);
    }
    story.until("no record", async || (!story.data("maintenance/open").exists()).then_some(())).await;
    assert!(story.swell("maintenance list --socket SOCKET").starts_with("no jobs"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_waits_for_the_trial_of_its_own_components() {
    let mut story = Story::begin(1, "").await;
    story.plan = "trial_s = 600";
    story.publish("web", "1", SLEEPS, "");
    story.until_web_runs("1").await;
    let [web, db] = ["web", "db"]
        .map(|name| script(&format!("of-{name}"), "true", &format!("every = '4s'\ncomponents = '{name}'")));
    story.set_jobs(&[&web, &db]);
    story.until_job("of-db", |job| !successes(job).is_empty()).await;
    let waited = story
        .until_job("of-web", |job| job.runs.iter().any(|run| run.what.contains("web is on trial")))
        .await;
    assert!(waited.runs.iter().all(|run| run.outcome == Outcome::Missed));
    let refused = story.fleet.client(0).run_job("of-web", RunRequest::default()).await.expect_err("a trial");
    assert_eq!(refused.why, "web is on trial");
    // A first release cannot be undone, and must not hold the job for ever.
    story.swell("rollout abort web --key OPERATOR --socket SOCKET --yes");
    story.until_job("of-web", |job| !successes(job).is_empty()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_ends_at_its_limit_or_with_its_agent_and_results_last() {
    let mut story = Story::begin(1, "").await;
    let file = story.data("child");
    let hangs = format!("setsid sleep 600 & echo $! > {}; echo busy with $SWELL_JOB; wait", file.display());
    story.set_jobs(&[
        &script("short", &hangs, &format!("timeout = '2s'\n{RARELY}")),
        &script("long", &hangs, RARELY),
    ]);
    let short = story.run_job("short").await;
    assert_eq!(short.what, "it did not end within 2s; its last output: busy with short");
    until_gone(read(&file).trim().parse().expect("a pid")).await;

    std::fs::remove_file(&file).expect("removed");
    let client = story.fleet.client(0);
    tokio::spawn(async move { client.run_job("long", RunRequest::default()).await });
    let child = story.until("a child", async || read(&file).trim().parse().ok()).await;
    let second = story.fleet.client(0).run_job("long", RunRequest::default()).await.expect_err("it runs");
    assert!(second.why.contains("has been running"), "{second:?}");
    story.kill_and_start_agent().await;
    story.until_status("the agent ended during the run").await;
    until_gone(child).await;
    assert_eq!(story.until_job("short", |job| job.next.is_some()).await.runs, [short]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_that_this_machine_cannot_run_is_refused() {
    let story = Story::begin(1, "").await;
    story.write_jobs(&[&script("own", "true", "user = 'no-such-user'")]);
    let refused = story.fleet.client(0).reload().await.expect_err("no such user");
    assert!(refused.why.contains("maintenance job own: this machine has no user"), "{refused:?}");
    let checked =
        Command::new(SWELL).args(["agent", "--check", "--config"]).arg(story.data("../agent.toml")).output();
    assert!(String::from_utf8_lossy(&checked.expect("swell runs").stdout).contains("maintenance job own"));
}
