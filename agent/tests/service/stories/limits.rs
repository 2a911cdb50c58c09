//! What the machine and the policy allow holds for every command, at every start. Most of it needs root.

use std::os::unix::fs::PermissionsExt;

use groundswell_components::record::ComponentRecord;
use rustix::process::{Signal, geteuid};

use super::{SLEEPS, Story, read};
use crate::fixture::{is_running, signal};

impl Story {
    /// `None` without root.
    async fn with_users(web: &str) -> Option<Self> {
        if !geteuid().is_root() {
            return None;
        }
        let story = Self::begin(1, web).await;
        std::fs::set_permissions(story.directory.path(), std::fs::Permissions::from_mode(0o711))
            .expect("a mode");
        Some(story)
    }

    /// Releases the files of an earlier version of `web` again.
    fn publish_again(&self, files_of: &str, version: &str, flags: &str) {
        self.swell(&format!("release build --component web --release-version {version} --tree web-{files_of} --plan plan.toml --out {version}.release --dir FLEET --socket SOCKET{flags}"));
        self.swell(&format!("release sign {version}.release --key KEY --dir FLEET"));
        self.swell(&format!("release publish {version}.release --socket SOCKET --force"));
    }

    fn limit_users(&self) {
        std::fs::write(self.directory.path().join("limits.toml"), "users = ['nobody']").expect("written");
        self.swell("fleet rotate --limits limits.toml --dir FLEET --socket SOCKET");
    }

    fn configure_web(&self, old: &str, new: &str) {
        let config = self.data("../agent.toml");
        std::fs::write(&config, read(&config).replace(old, new)).expect("written");
        self.swell("reload --socket SOCKET");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plans_commands_and_a_definition_on_the_same_files_get_past_no_limit() {
    let Some(mut story) = Story::with_users("").await else { return };
    story.limit_users();
    story.plan = "trial_s = 1\nprobes = [{ exec = { command = ['true'] } }]";
    story.release("web", "1", SLEEPS, "user = 'nobody'").await;
    story.publish_again("1", "2", " --no-definition --end-service");
    story.until_status("the fleet's policy allows nobody").await;
    story.kill_and_start_agent().await;
    story.until_web_runs("1").await;
    let record = ComponentRecord::read(&story.data(""), "web").expect("a record");
    assert!(record.versions.iter().all(|version| version.definition.is_some()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_version_that_limits_now_forbid_runs_on_and_is_never_started_again() {
    let Some(mut story) = Story::with_users("allow.users = ['root', 'nobody']").await else { return };
    story.plan = "trial_s = 1";
    story.release("web", "1", SLEEPS, "state = {}\nhooks.backup = ['true']").await;
    let pid = story.until_web_runs("1").await;
    story.configure_web("'root', ", "");
    story.until_status("none of its programs is started again").await;
    story.kill_and_start_agent().await;
    assert!(story.until_web_runs("1").await == pid && is_running(pid));

    signal(pid, Signal::KILL);
    story.until_status("1 is not started").await;
    story.configure_web("allow.users = ['nobody']", "");
    story.until_web_runs("1").await;
    story.limit_users();
    story.until_status("the fleet's policy allows nobody").await;
    story.release("web", "2", SLEEPS, "user = 'nobody'\nstate = {}").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_commands_of_settings_run_as_their_own_user() {
    let Some(mut story) = Story::with_users("").await else { return };
    story.plan = "trial_s = 1";
    let settings = |story: &Story, version| {
        story.add_files("db", version, &[("component.toml", "kind = 'config'\nuser = 'nobody'")]);
        story.publish("db", version, "", "");
    };
    settings(&story, "1");
    story.release("web", "1", SLEEPS, "config = ['db']\nreload = 'none'").await;
    let seen = story.directory.path().join("seen");
    std::fs::write(&seen, "").expect("written");
    std::fs::set_permissions(&seen, std::fs::Permissions::from_mode(0o666)).expect("a mode");
    let command = format!("['sh', '-c', 'id -un >> {}; echo 1']", seen.display());
    story.plan =
        format!("trial_s = 2\nrules = [{{ metric = 'who', command = {command}, above = 5 }}]").leak();
    settings(&story, "2");
    let users =
        story.until("the command", async || Some(read(&seen)).filter(|text| text.ends_with('\n'))).await;
    assert!(users.lines().all(|user| user == "nobody"), "{users}");
}
