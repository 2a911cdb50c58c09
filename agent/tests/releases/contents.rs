//! What a build refuses to send or to take away, and what it says.

use std::fs;

use crate::fixture::{KEY, Operator};
use crate::{NOT_FOUND, REFUSED};

fn build(version: &str) -> String {
    format!("release build --component web --release-version {version} --tree web --plan plan.toml")
}

#[test]
fn no_kind_of_release_carries_a_key() {
    let operator = Operator::offline();
    operator.write("web/version", "1");
    operator.says("fleet init --name other --dir web/other", 0, &[]);
    assert!(fs::read_to_string(operator.path("web/other/.gitignore")).unwrap().contains("/keys/"));
    let named = ["other/keys/recovery.key", "other/keys/root.key", "web/.swellignore"];
    operator.says(&format!("{} --force", build("1")), REFUSED, &named);
    operator.says(&format!("{} --encrypt", build("1")), REFUSED, &named);
    operator.write("web/component.toml", "kind = 'config'");
    operator.says("config check", REFUSED, &named);
    operator.write("web/.swellignore", "other");
    operator.write("web/.env", "API_TOKEN=abc");
    operator.says(&build("1"), 0, &["without other", "looks like credentials: .env"]);
}

#[test]
fn a_plan_that_sets_only_times_keeps_the_usual_rules() {
    let operator = Operator::offline();
    operator.write("web/component.toml", "run = ['sleep', '600']");
    operator.says(&build("1"), 0, &[]);
    operator.says(&format!("release sign web-1.release {KEY}"), 0, &["(usual rule)", "as root", "`user = "]);
    operator.write("plan.toml", "trial = '5 s'\njudge = 1");
    operator.write("web/component.toml", "run = ['sleep', '600']\nuser = 'nobody'");
    operator.says(&build("2"), 0, &[]);
    let review = operator.json("release show web-2.release");
    assert_eq!((&review["manifest"]["plan"]["judge"], review.get("as_root")), (&1.into(), None));
}

#[tokio::test]
async fn a_service_ends_only_on_request() {
    let mut operator = Operator::offline();
    let staging = operator.fleet.machines()[2].node();
    operator.says(&format!("fleet enrol {staging} --ring staging"), 0, &[]);
    operator.write("web/version", "2");
    // Built before anything is known of the service, so only publishing can tell.
    operator.says(&format!("{} --sequence 9", build("blind")), 0, &[]);
    operator.write("web/component.toml", "run = ['sleep', '600']");
    operator.says(&build("1"), 0, &[]);
    operator.write("web/component.toml", "kind = 'application'");
    operator.says(
        &format!("{} --from web-1.release", build("2")),
        REFUSED,
        &["has no `run`", "--end-service"],
    );

    operator.start_agents().await;
    operator.says(&format!("release sign web-1.release {KEY}"), 0, &[]);
    operator.says("release publish web-1.release", 0, &["not watched: whether it answers", "error_ratio"]);
    operator.until_done("web", "1").await;
    operator.says(&format!("release sign web-blind.release {KEY}"), 0, &[]);
    operator.says("release publish web-blind.release --force", REFUSED, &["web 1 runs a program"]);

    fs::remove_file(operator.path("web/component.toml")).unwrap();
    operator.says(&format!("{} --ring staging --end-service", build("2")), 0, &["ENDS the service"]);
    operator.publish("web-2.release");
    operator.says(&format!("{} --ring staging", build("3")), 0, &[]);
    // The others still run it. The agent is all that the build needs to know that.
    operator.says(&format!("{} --dir nowhere", build("4")), REFUSED, &["web 1 runs a program"]);

    let show = "release show web-2.release --dir nowhere";
    let advice = operator.says(show, NOT_FOUND, &["`swell fleet sync --trust-agent --dir nowhere`"]);
    assert!(!advice.contains("fleet init"));
    operator.says("fleet sync --trust-agent --dir nowhere", 0, &["the agent's word"]);
    operator.says(show, 0, &["ENDS the service"]);
}

#[test]
fn what_goes_along_by_a_link_or_despite_an_outer_list_is_named() {
    let operator = Operator::offline();
    operator.write("web/component.toml", "kind = 'config'");
    for file in ["web/dump.sql", "web/local/notes.txt", "web/app.txt", "outside.txt"] {
        operator.write(file, "text");
    }
    operator.write(".swellignore", "*.sql");
    operator.write("web/.swellignore", "local\n!meant");
    for (link, target) in
        [("a", "local/notes.txt"), ("b", "../outside.txt"), ("c", "app.txt"), ("meant", "../outside.txt")]
    {
        std::os::unix::fs::symlink(target, operator.path("web").join(link)).unwrap();
    }
    operator.says(&build("1"), 0, &["which does not count: dump.sql;", "to what is left out: a, b;"]);
}

#[test]
fn a_trial_outlasts_the_delay_of_the_live_probe() {
    let operator = Operator::offline();
    operator.write("plan.toml", "trial = '5 s'");
    let live = "live = { exec = ['false'], delay = '30s', timeout = '2s' }";
    operator.write("web/component.toml", &format!("run = ['sleep', '600']\n{live}"));
    operator.says(&build("1"), 0, &["its trial lasts 33 s instead of 5 s"]);
    assert_eq!(operator.json("release show web-1.release")["manifest"]["plan"]["trial_s"], 33);
    let review =
        operator.says(&format!("release sign web-1.release {KEY}"), 0, &["probes of its definition"]);
    assert!(!review.contains("no probe"));
}

#[test]
fn a_lower_version_is_pointed_out() {
    let operator = Operator::offline();
    operator.write("web/version", "1");
    operator.says(&build("1.10"), 0, &[]);
    operator.says(
        &format!("{} --from web-1.10.release", build("1.9.5")),
        0,
        &["it replaces web 1.10, although"],
    );
    assert!(
        !operator.says(&format!("{} --from web-1.10.release", build("1.11")), 0, &[]).contains("although")
    );
}
