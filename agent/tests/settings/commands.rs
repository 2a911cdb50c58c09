//! Operators' mistakes: the fleet keeps what it has, and the message names the cause.

use std::process::{Command, Stdio};

use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::record::Ending;

use crate::fixture::{QUICK, SLEEPS, Story, read, until};
use crate::steps::SETTINGS;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_input_and_a_second_operator_change_nothing_unseen() {
    let story = Story::begin(3, "", SETTINGS).await;
    story.write("site/component.toml", "kind = 'config'");
    story.write("site/app.yaml", "# kept\r\npool: 1\r\nname: a\r\n");
    story.swell("secret set db --generate --dir FLEET");
    story.swell("config set pool 2 --zone local --wait --dir FLEET");
    let served = || read(story.current(2, "site").join("app.yaml"));
    assert_eq!(served(), "# kept\npool: 2\nname: a\n");

    assert!(
        Command::new("cp")
            .arg("-r")
            .args([story.path("site"), story.path("copy")])
            .status()
            .expect("cp")
            .success()
    );
    story.swell("config set name b --tree site --wait --dir FLEET");
    let said = story.refused("config set name c --tree copy --publish --dir FLEET", 6);
    assert!(said.contains("the fleet has site 2, and this folder was last published as 1"), "{said}");
    assert!(story.swell("config diff --tree copy --dir FLEET").contains("name: \"b\" → \"a\""));

    story.write("large", &"x".repeat(10_000_000));
    assert!(story.refused("secret set db --file large --tree site --dir FLEET", 3).contains("at most 1 MiB"));
    story.swell("secret rekey --to next.key --tree site --dir FLEET");
    assert!(story.refused("config publish --tree site --dir FLEET", 6).contains("rotated away"));
    story.write("site/more.yaml", "a:\n\tb: 1\n");
    assert!(
        story
            .refused("config publish --tree site --secrets-key next.key --dir FLEET", 3)
            .contains("with a tab")
    );
    assert!(story.refused("config check --tree site --dir FLEET", 1).contains("more.yaml: line 2"));
    assert_eq!(served(), "# kept\npool: 2\nname: \"b\"\n");
    let shown = story.swell(&format!(
        "config show app.yaml --tree copy --for {} --dir FLEET",
        story.fleet.machines()[0].node().short()
    ));
    assert_eq!(shown, "# kept\npool: 2\nname: a\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_folder_keeps_its_audience_and_none_is_guessed() {
    let story = Story::begin(2, "", SETTINGS).await;
    let socket = story.fleet.machines()[0].socket();
    let node = story.fleet.machines()[0].node();
    story.swell(&format!("fleet enrol {node} --ring staging --dir FLEET --socket {}", socket.display()));
    for folder in ["site", "staging"] {
        story.write(&format!("{folder}/component.toml"), "kind = 'config'");
        story.write(&format!("{folder}/app.yaml"), &format!("name: {folder}\n"));
    }
    let of_staging = "--tree staging --component site --wait --dir FLEET";
    story.swell("config publish --tree site --wait --dir FLEET");
    story.swell(&format!("config publish --ring staging --replace {of_staging}"));
    story.swell(&format!("config set name next {of_staging}"));
    let served = |machine| read(story.current(machine, "site").join("app.yaml"));
    assert!(served(0).contains("next") && served(1).contains("site"));
    let said = story.refused(&format!("config set name lost --ring default {of_staging}"), 6);
    assert!(said.contains("published only for ring staging"), "{said}");
    let said = story.refused("config set name other --tree site --publish --replace --dir FLEET", 6);
    assert!(said.contains("3 for ring staging; 1 for all machines"), "{said}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_machine_with_other_labels_takes_their_code_only_with_their_settings() {
    let story = Story::begin(2, "", SETTINGS).await;
    let relabel = |machine: usize| {
        story.change_census(&format!("enrol {} --ring staging", story.fleet.machines()[machine].node()));
    };
    relabel(1);
    story.write("site/component.toml", "kind = 'config'");
    story.write("site/db.txt", "production");
    story.write("site/overlays/environment/staging/db.txt", "staging");
    story.swell("config publish --wait --dir FLEET");
    story.write("plan.toml", &format!("beacon_ms = 500\n{QUICK}"));
    story.write("web/component.toml", "run = ['sh', 'server']\nconfig = ['site']");
    for (version, audience) in [("1", ""), ("2", " --ring staging")] {
        let notes =
            format!("echo {version} $(cat $SWELL_CONFIG_SITE/db.txt) >> $STATE_DIRECTORY/starts\n{SLEEPS}");
        story.write("web/server", &notes);
        story.swell(&format!("release build --component web --release-version {version} --tree web --plan plan.toml --dir FLEET{audience}"));
        story.swell(&format!("release sign web-{version}.release --key FLEET/keys/release.key --dir FLEET"));
        story.swell(&format!("release publish web-{version}.release"));
        story
            .until_rollout(version, |one| one.component.as_str() == "web" && one.ending == Some(Ending::Done))
            .await;
    }
    relabel(0);
    until("the reason", async || {
        story.swell("status").contains("lacks web 2: it cannot take it (site 1 was made for").then_some(())
    })
    .await;
    story.swell("config publish --wait --dir FLEET");
    let starts = || read(story.fleet.machines()[0].data().join("state/web/starts"));
    until("staging's code", async || starts().ends_with("2 staging\n").then_some(())).await;
    assert!(!starts().contains("2 production"), "{}", starts());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_wait_outlasts_a_restart_and_the_trial_a_readers_delayed_probe() {
    let mut story = Story::begin(1, "", SETTINGS).await;
    story.write("site/component.toml", "kind = 'config'");
    story.write("site/app.env", "MODE=good\n");
    story.swell("config publish --wait --dir FLEET");
    story.write("plan.toml", &format!("beacon_ms = 500\n{QUICK}"));
    let probes = "ready = { exec = ['true'] }\n\
        live = { exec = ['sh', '-c', 'grep -q good $SWELL_CONFIG_SITE/app.env'], delay = '6s', period = '1s' }";
    story.write("web/component.toml", &format!("run = ['sleep', '600']\nconfig = ['site']\n{probes}"));
    story.swell(
        "release build --component web --release-version web --tree web --plan plan.toml --out w --dir FLEET",
    );
    story.swell("release sign w --key FLEET/keys/release.key --dir FLEET");
    story.swell("release publish w");
    story.until_rollout("web", |one| one.ending == Some(Ending::Done)).await;

    let mut change = story.command("config set MODE bad --wait --dir FLEET");
    let waiting = change.stdout(Stdio::piped()).spawn().expect("swell runs");
    story.until_rollout("2", |one| one.my_stage == Stage::Trial).await;
    story.fleet.machine(0).kill();
    story.start_again(0).await;
    let output = tokio::task::block_in_place(|| waiting.wait_with_output()).expect("an end");
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.code() == Some(1) && said.contains("site 2 was stopped"), "{said}");
    assert!(said.contains("the `delay` of web's [live] probe"), "{said}");
    assert_eq!(read(story.path("site/app.env")), "MODE=good\n");
}
