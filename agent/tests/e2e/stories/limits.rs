//! What the machine and the policy allow holds for every command, at every start.

use groundswell_components::record::ComponentRecord;
use rustix::process::Signal;

use super::begin;
use crate::support::{Fleet, SLEEPS, assert_root, is_running, read, set_mode, signal, until, write};

fn with_users(web: &str) -> Fleet {
    assert_root();
    let fleet = begin(1, web);
    set_mode(fleet.path(""), 0o711);
    fleet
}

impl Fleet {
    /// Releases the files of an earlier version of `web` again.
    fn publish_again(&self, files_of: &str, version: &str, flags: &str) {
        self.ok(&format!("release build --component web --release-version {version} --tree web-{files_of} --plan plan.toml --out {version}.release{flags}"));
        self.ok(&format!("release sign {version}.release --key fleet/keys/release.key"));
        self.ok(&format!("release publish {version}.release --force"));
    }

    fn limit_users(&self) {
        write(self.path("limits.toml"), "users = ['nobody']");
        self.ok("fleet rotate --limits limits.toml @n01");
    }

    fn configure_web(&self, old: &str, new: &str) {
        self.machine(0).edit(old, new);
        self.ok("reload");
    }
}

#[test]
#[ignore = "needs root"]
fn a_plans_commands_and_a_definition_on_the_same_files_get_past_no_limit() {
    let mut fleet = with_users("");
    fleet.limit_users();
    fleet.plan = "trial_s = 1\nprobes = [{ exec = { command = ['true'] } }]".to_owned();
    fleet.release("web", "1", SLEEPS, "user = 'nobody'");
    fleet.publish_again("1", "2", " --no-definition --end-service");
    fleet.until_prints("status", "the fleet's policy allows nobody");
    fleet.crash_and_restart(0);
    fleet.until_web_runs("1");
    let record = ComponentRecord::read(&fleet.data(""), "web").expect("a record");
    assert!(record.versions.iter().all(|version| version.definition.is_some()));
}

#[test]
#[ignore = "needs root"]
fn a_version_that_limits_now_forbid_runs_on_and_is_never_started_again() {
    let mut fleet = with_users("allow.users = ['root', 'nobody']");
    fleet.plan = "trial_s = 1".to_owned();
    fleet.release("web", "1", SLEEPS, "state = {}\nhooks.backup = ['true']");
    let pid = fleet.until_web_runs("1");
    fleet.configure_web("'root', ", "");
    fleet.until_prints("status", "none of its programs is started again");
    fleet.crash_and_restart(0);
    assert!(fleet.until_web_runs("1") == pid && is_running(pid));

    signal(pid, Signal::KILL);
    fleet.until_prints("status", "1 is not started");
    fleet.configure_web("allow.users = ['nobody']", "");
    fleet.until_web_runs("1");
    fleet.limit_users();
    fleet.until_prints("status", "the fleet's policy allows nobody");
    fleet.release("web", "2", SLEEPS, "user = 'nobody'\nstate = {}");
}

#[test]
#[ignore = "needs root"]
fn the_commands_of_settings_run_as_their_own_user() {
    let mut fleet = with_users("");
    fleet.plan = "trial_s = 1".to_owned();
    let settings = |fleet: &Fleet, version| {
        fleet.add_files("db", version, &[("component.toml", "kind = 'config'\nuser = 'nobody'")]);
        fleet.publish("db", version, "", "");
    };
    settings(&fleet, "1");
    fleet.release("web", "1", SLEEPS, "config = ['db']\nreload = 'none'");
    let seen = fleet.path("seen");
    write(&seen, "");
    set_mode(&seen, 0o666);
    let command = format!("['sh', '-c', 'id -un >> {}; echo 1']", seen.display());
    fleet.plan = format!("trial_s = 2\nrules = [{{ metric = 'who', command = {command}, above = 5 }}]");
    settings(&fleet, "2");
    let users = until("the command", || Some(read(&seen)).filter(|text| text.ends_with('\n')));
    assert!(users.lines().all(|user| user == "nobody"), "{users}");
}
