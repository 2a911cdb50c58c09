//! What a build refuses to send or to take away, and what it says.

use std::fs;

use groundswell_release::directory::ReleaseDirectory;

use super::steps::{KEY, offline, start_agents, until_done};
use super::{BAD_INPUT, NOT_FOUND, REFUSED};

fn build(version: &str) -> String {
    format!("release build --component web --release-version {version} --tree web --plan plan.toml")
}

#[test]
fn no_kind_of_release_carries_a_key() {
    let fleet = offline();
    fleet.write("web/version", "1");
    fleet.says("fleet init --name other --dir web/other", 0, &[]);
    assert!(fs::read_to_string(fleet.path("web/other/.gitignore")).unwrap().contains("/keys/"));
    let named = ["other/keys/recovery.key", "other/keys/root.key", "web/.swellignore"];
    fleet.says(&format!("{} --force", build("1")), REFUSED, &named);
    fleet.says(&format!("{} --encrypt", build("1")), REFUSED, &named);
    fleet.write("web/component.toml", "kind = 'config'");
    fleet.says("config check", REFUSED, &named);
    fleet.write("web/.swellignore", "other");
    fleet.write("web/.env", "API_TOKEN=abc");
    fleet.says(
        &format!("{} --force", build("1")),
        BAD_INPUT,
        &[".env: it holds a private key or a password"],
    );
    fleet.write("web/.swellignore", "other\n!/.env");
    fleet.says(&build("1"), 0, &["without other"]);
}

#[test]
fn an_env_file_stays_out_but_is_not_taken_from_a_program_unasked() {
    let fleet = offline();
    fleet.write_all(&[("web/version", "1"), ("web/.env", "A=1")]);
    let has_env_file = |version: &str| {
        let release = ReleaseDirectory::open(&fleet.path(&format!("web-{version}.release"))).unwrap();
        release.read_tree().unwrap().entries().iter().any(|entry| entry.path.as_str() == ".env")
    };
    fleet.says(&build("1"), 0, &["they hold credentials: .env"]);
    fleet.write("web/.swellignore", "!/.env");
    fleet.says(&build("2"), 0, &[]);
    assert_eq!(["1", "2"].map(has_env_file), [false, true]);

    let next = format!("{} --from web-2.release", build("3"));
    fleet.write("web/.swellignore", "");
    fleet.says(&next, REFUSED, &["version 2 has it", "`/.env`", "`!/.env`"]);
    fleet.write("web/.swellignore", "/.env");
    fleet.says(&next, 0, &["without .env"]);
}

#[test]
fn a_plan_that_sets_only_times_keeps_the_usual_rules() {
    let fleet = offline();
    fleet.write("web/component.toml", "run = ['sleep', '600']\nuser = 'root'");
    fleet.says(&build("1"), 0, &[]);
    fleet.says(&format!("release sign web-1.release {KEY}"), 0, &["(usual rule)", "as root", "`user = "]);
    fleet.write("plan.toml", "trial = '5 s'\njudge = 1");
    fleet.write("web/component.toml", "run = ['sleep', '600']\nuser = 'nobody'");
    fleet.says(&build("2"), 0, &[]);
    let review = fleet.json("release show web-2.release");
    assert_eq!((&review["manifest"]["plan"]["judge"], review.get("as_root")), (&1.into(), None));
}

#[test]
fn an_audience_widens_only_on_request() {
    let mut fleet = offline();
    let staging = fleet.machine(2).node();
    fleet.says(&format!("fleet enrol {staging} --labels ring=staging"), 0, &[]);
    fleet.write("web/version", "1");
    // Built before anything is known of the first release, so only publishing can tell.
    fleet.says(&format!("{} --sequence 8", build("blind")), 0, &[]);
    fleet.says(&format!("{} --sequence 9 --everywhere", build("meant")), 0, &[]);
    fleet.says(&format!("{} --ring staging", build("1")), 0, &[]);
    let refusal = ["web is for environment staging", "--everywhere"];
    fleet.says(&format!("{} --from web-1.release --force", build("2")), REFUSED, &refusal);

    start_agents(&mut fleet);
    for version in ["1", "blind", "meant"] {
        fleet.says(&format!("release sign web-{version}.release {KEY}"), 0, &[]);
    }
    fleet.says("release publish web-1.release", 0, &[]);
    fleet.says("release publish web-blind.release --force", REFUSED, &refusal);
    fleet.says("release publish web-meant.release", 0, &[]);
}

#[test]
fn a_service_ends_only_on_request() {
    let mut fleet = offline();
    let staging = fleet.machine(2).node();
    fleet.says(&format!("fleet enrol {staging} --labels ring=staging"), 0, &[]);
    fleet.write("web/version", "2");
    // Built before anything is known of the service, so only publishing can tell.
    fleet.says(&format!("{} --sequence 9", build("blind")), 0, &[]);
    fleet.write("web/component.toml", "run = ['sleep', '600']");
    fleet.says(&build("1"), 0, &[]);
    fleet.write("web/component.toml", "kind = 'application'");
    fleet.says(&format!("{} --from web-1.release", build("2")), REFUSED, &["has no `run`", "--end-service"]);

    start_agents(&mut fleet);
    fleet.says(&format!("release sign web-1.release {KEY}"), 0, &[]);
    fleet.says("release publish web-1.release", 0, &["not watched: whether it answers", "error_ratio"]);
    until_done(&fleet, "web", "1");
    fleet.says(&format!("release sign web-blind.release {KEY}"), 0, &[]);
    fleet.says("release publish web-blind.release --force", REFUSED, &["web 1 runs a program"]);

    fs::remove_file(fleet.path("web/component.toml")).unwrap();
    fleet.says(&format!("{} --ring staging --end-service", build("2")), 0, &["STOPS the service"]);
    fleet.sign_and_publish("web-2.release", "");
    fleet.says(&format!("{} --ring staging", build("3")), 0, &[]);
    // The others still run it. The agent is all that the build needs to know that.
    fleet.says(&format!("{} --dir nowhere", build("4")), REFUSED, &["web 1 runs a program"]);

    let show = "release show web-2.release --dir nowhere";
    let advice = fleet.says(show, NOT_FOUND, &["`swell fleet sync --trust-agent --dir nowhere`"]);
    assert!(!advice.contains("fleet init"));
    fleet.says("fleet sync --trust-agent --dir nowhere", 0, &["the agent reports that your fleet"]);
    fleet.says(show, 0, &["STOPS the service"]);
}

#[test]
fn what_goes_along_by_a_link_or_despite_an_outer_list_is_named() {
    let fleet = offline();
    fleet.write("web/component.toml", "kind = 'config'");
    for file in ["web/dump.sql", "web/local/notes.txt", "web/app.txt", "outside.txt"] {
        fleet.write(file, "text");
    }
    fleet.write(".swellignore", "*.sql");
    fleet.write("web/.swellignore", "local\n!meant");
    for (link, target) in
        [("a", "local/notes.txt"), ("b", "../outside.txt"), ("c", "app.txt"), ("meant", "../outside.txt")]
    {
        std::os::unix::fs::symlink(target, fleet.path("web").join(link)).unwrap();
    }
    fleet.says(&build("1"), 0, &["which does not count: dump.sql;", "to what is left out: a, b;"]);
}

#[test]
fn a_trial_outlasts_the_delay_of_the_live_probe() {
    let fleet = offline();
    fleet.write("plan.toml", "trial = '5 s'");
    let live = "live = { exec = ['false'], delay = '30s', timeout = '2s' }";
    fleet.write("web/component.toml", format!("run = ['sleep', '600']\n{live}"));
    fleet.says(&build("1"), 0, &["its trial lasts 33 s instead of 5 s"]);
    assert_eq!(fleet.json("release show web-1.release")["manifest"]["plan"]["trial_s"], 33);
    let review = fleet.says(&format!("release sign web-1.release {KEY}"), 0, &["probes of its definition"]);
    assert!(!review.contains("no probe"));
}

#[test]
fn a_lower_version_is_pointed_out() {
    let fleet = offline();
    fleet.write("web/version", "1");
    fleet.says(&build("1.10"), 0, &[]);
    fleet.says(
        &format!("{} --from web-1.10.release", build("1.9.5")),
        0,
        &["it replaces web 1.10, although"],
    );
    assert!(!fleet.says(&format!("{} --from web-1.10.release", build("1.11")), 0, &[]).contains("although"));
}
