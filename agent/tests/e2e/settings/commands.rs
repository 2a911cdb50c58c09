//! Operators' mistakes: the fleet keeps what it has, and the message names the cause.

use std::process::{Command, Stdio};

use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::record::Ending;
use groundswell_release::encryption::envelope::Envelope;

use super::steps::begin;
use crate::support::{Fleet, SLEEPS, read, until};

#[test]
fn bad_input_and_a_second_operator_change_nothing_unseen() {
    let fleet = begin(3);
    fleet.write("site/component.toml", "kind = 'config'");
    fleet.write("site/app.yaml", "# kept\r\npool: 1\r\nname: a\r\n");
    fleet.ok("secret set db --generate");
    fleet.ok("config set pool 2 --zone local --wait");
    let served = || read(fleet.current(2, "site").join("app.yaml"));
    assert_eq!(served(), "# kept\npool: 2\nname: a\n");

    assert!(
        Command::new("cp")
            .arg("-r")
            .args([fleet.path("site"), fleet.path("copy")])
            .status()
            .expect("cp")
            .success()
    );
    fleet.ok("config set name b --tree site --wait");
    let said = fleet.exits("config set name c --tree copy --publish", 6);
    assert!(said.contains("the fleet has site 2, and this directory was last published as 1"), "{said}");
    assert!(fleet.ok("config diff --tree copy").contains("name: \"b\" → \"a\""));

    fleet.write("large", "x".repeat(10_000_000));
    assert!(fleet.exits("secret set db --file large --tree site", 3).contains("limited to 1 MiB"));
    fleet.ok("secret rekey --to next.key --tree site");
    assert!(fleet.exits("config publish --tree site", 6).contains("rotated away"));
    fleet.write("site/more.yaml", "a:\n\tb: 1\n");
    assert!(fleet.exits("config publish --tree site --secrets-key next.key", 3).contains("with a tab"));
    assert!(fleet.exits("config check --tree site", 1).contains("more.yaml: line 2"));
    assert_eq!(served(), "# kept\npool: 2\nname: \"b\"\n");
    let shown =
        fleet.ok(&format!("config show app.yaml --tree copy --machine {}", fleet.machine(0).node().short()));
    assert_eq!(shown, "# kept\npool: 2\nname: a\n");
}

#[test]
fn each_folder_keeps_its_audience_and_none_is_guessed() {
    let fleet = begin(2);

    let node = fleet.machine(0).node();
    fleet.change_census(&format!("enrol {node} --labels ring=staging"));
    for folder in ["site", "staging"] {
        fleet.write(&format!("{folder}/component.toml"), "kind = 'config'");
        fleet.write(&format!("{folder}/app.yaml"), format!("name: {folder}\n"));
    }
    let of_staging = "--tree staging --component site --wait";
    fleet.ok("config publish --tree site --wait");
    fleet.ok(&format!("config publish --ring staging --replace {of_staging}"));
    fleet.ok(&format!("config set name next {of_staging}"));
    let served = |machine| read(fleet.current(machine, "site").join("app.yaml"));
    assert!(served(0).contains("next") && served(1).contains("site"));
    let said = fleet.exits(&format!("config set name lost --ring default {of_staging}"), 6);
    assert!(said.contains("published only for environment staging"), "{said}");
    let said = fleet.exits("config set name other --tree site --publish --replace", 6);
    assert!(said.contains("3 for environment staging; 1 for environments production, staging"), "{said}");
}

/// Gives the first machine `staging` as this label, for which there are other code and an overlay.
fn relabelled_to_staging(label: &str) -> Fleet {
    let mut fleet = begin(2);
    fleet.plan = "whole_waves = true\ntrial_s = 1".to_owned();
    fleet.write_plan();
    let relabel = |machine: usize| {
        fleet.change_census(&format!("enrol {} --labels {label}=staging", fleet.machine(machine).node()));
    };
    relabel(1);
    fleet.write("site/component.toml", "kind = 'config'");
    fleet.write("site/db.txt", "production");
    fleet.write(&format!("site/overlays/{label}/staging/db.txt"), "staging");
    fleet.ok("config publish --wait --plan plan.toml");
    fleet.write("web/component.toml", "run = ['sh', 'server']\nconfig = ['site']");
    for (version, audience) in [("1", String::new()), ("2", format!(" --{label} staging"))] {
        let notes =
            format!("echo {version} $(cat $SWELL_CONFIG_SITE/db.txt) >> $CACHE_DIRECTORY/starts\n{SLEEPS}");
        fleet.write("web/server", &notes);
        fleet.ok(&format!(
            "release build --component web --release-version {version} --tree web --plan plan.toml{audience}"
        ));
        fleet.sign_and_publish(&format!("web-{version}.release"), "");
        fleet.until_rollout(version, |one| {
            one.component.as_str() == "web" && one.ending == Some(Ending::Done)
        });
    }
    relabel(0);
    fleet
}

#[test]
fn a_machine_that_moves_to_another_environment_takes_its_overlay_at_once() {
    until_staging_runs_with_its_settings(&relabelled_to_staging("ring"));
}

#[test]
fn a_machine_with_other_labels_takes_their_code_only_with_their_settings() {
    let fleet = relabelled_to_staging("class");
    until("the reason", || {
        fleet.ok("status").contains("lacks web 2: it cannot take it (site 1 was made for")
    });
    fleet.ok("config publish --wait --plan plan.toml");
    until_staging_runs_with_its_settings(&fleet);
}

fn until_staging_runs_with_its_settings(fleet: &Fleet) {
    let starts = || read(fleet.machine(0).data("cache/web/starts"));
    until("staging's code", || starts().ends_with("2 staging\n"));
    assert!(!starts().contains("2 production"), "{}", starts());
}

#[test]
fn the_wait_outlasts_a_restart_and_the_trial_a_readers_delayed_probe() {
    let mut fleet = begin(1);
    fleet.write("site/component.toml", "kind = 'config'");
    fleet.write("site/app.env", "MODE=good\n");
    fleet.ok("config publish --wait");
    fleet.write_plan();
    let probes = "ready = { exec = ['true'] }\n\
        live = { exec = ['sh', '-c', 'grep -q good $SWELL_CONFIG_SITE/app.env'], delay = '6s', period = '1s' }";
    fleet.write("web/component.toml", format!("run = ['sleep', '600']\nconfig = ['site']\n{probes}"));
    fleet.ok("release build --component web --release-version web --tree web --plan plan.toml --out w");
    fleet.sign_and_publish("w", "");
    fleet.until_rollout("web", |one| one.ending == Some(Ending::Done));

    let mut change = fleet.command("config set MODE bad --wait");
    let waiting = change.stdout(Stdio::piped()).spawn().expect("swell runs");
    fleet.until_rollout("2", |one| one.my_stage == Stage::Trial);
    fleet.kill(0);
    fleet.start(0);
    fleet.until_ready();
    let output = waiting.wait_with_output().expect("an end");
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.code() == Some(1) && said.contains("site 2 (for environment production) was stopped"),
        "{said}"
    );
    assert!(said.contains("the `delay` of web's [live] probe"), "{said}");
    assert_eq!(fleet.read("site/app.env"), "MODE=good\n");
}

#[test]
fn settings_that_are_called_stopped_cannot_go_live_later() {
    let mut fleet = begin(1);
    // For the plan's probe, an agent that is root would otherwise add a user to this host.
    fleet.write(
        "site/component.toml",
        format!("kind = 'config'\nuser = '{}'", groundswell_config::own_user()),
    );
    fleet.write("site/app.env", "MODE=good\n");
    // Without a version before, the fleet itself would only hold them, and try again.
    fleet.plan = "hold_s = 3600\n[[probes]]\nexec.command = ['false']\nperiod_ms = 200".to_owned();
    fleet.write_plan();

    let said = fleet.exits("config publish --wait --plan plan.toml", 1);
    assert!(said.contains("site 1 (for environment production) was stopped"), "{said}");
    fleet.until_rollout("1", |rollout| rollout.ending == Some(Ending::Stopped));
}

#[test]
fn secrets_reach_machines_without_a_reader_only_on_request() {
    let fleet = begin(2);
    fleet.change_census(&format!("enrol {} --labels class=web", fleet.machine(0).node()));
    fleet.write("site/component.toml", "kind = 'config'");
    fleet.ok("secret set db --generate");
    fleet.says("config publish --force", 6, &["secrets of site", "--class", "--everywhere"]);

    fleet.ok("config publish --class web --wait");
    let sealed = std::fs::read(fleet.machine(0).data("components/site/active/secrets/db.secret")).unwrap();
    let recipients: Vec<_> = Envelope::parse(&sealed).unwrap().recipients().collect();
    assert_eq!(recipients, [fleet.machine(0).node()]);

    fleet.ok("config publish --everywhere --wait");
    fleet.ok("secret rotate db --wait");
}
