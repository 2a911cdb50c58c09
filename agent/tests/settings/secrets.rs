//! Secrets: rotated under a running Redis, given as files and variables, and kept from everybody else.

use std::process::Command;

use groundswell_lab::demo::machine::Machine;
use groundswell_release::encryption::envelope::Envelope;

use crate::fixture::{Story, is_installed, read, until};
use crate::steps::{SETTINGS, files_with};

fn lines(machine: &Machine) -> (String, String) {
    (String::new(), format!("ports.redis = '{}'\n{SETTINGS}", machine.service()))
}

fn password(story: &Story, machine: usize) -> String {
    read(story.current(machine, "site").with_file_name("secrets").join("db"))
}

fn redis(story: &Story, machine: usize, password: &str, command: &str) -> String {
    let port = story.fleet.machines()[machine].service().port().to_string();
    let output = Command::new("redis-cli")
        .args(["-p", &port])
        .args(command.split(' '))
        .env("REDISCLI_AUTH", password)
        .output();
    String::from_utf8_lossy(&output.expect("redis-cli").stdout).trim().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_password_is_rotated_under_a_running_redis() {
    if !is_installed("redis-server") {
        return;
    }
    let story = Story::begin_with(3, lines).await;
    story.new_settings();
    story.write("site/redis.conf", "bind 127.0.0.1\nport ${value:port}\nsave ''\nrequirepass ${secret:db}\n");
    story.swell("secret set db --generate --rotate-every 90d --wait --dir FLEET");
    story.write(
        "web/component.toml",
        include_str!("../../../deploy/examples/redis/component.toml")
            .replace("redis-settings", "site")
            .replace("REDIS_SETTINGS", "SITE")
            .as_str(),
    );
    story.write("web/change-password", include_str!("../../../deploy/examples/redis/change-password"));
    story.release_web("1.0", "").await;
    let (old, pid) = (password(&story, 0), story.pid(0).await);
    assert_eq!(redis(&story, 0, &old, "SET kept 1"), "OK");

    assert_eq!(story.swell("secret rotate --due --wait --dir FLEET"), "no secret is due\n");
    story.swell("secret rotate db --wait --dir FLEET");
    let new = password(&story, 0);
    for machine in 0..3 {
        assert_eq!(redis(&story, machine, &new, "PING"), "PONG");
        assert!(redis(&story, machine, &old, "PING").contains("NOAUTH"));
    }
    assert_eq!((redis(&story, 0, &new, "GET kept").as_str(), story.pid(0).await), ("1", pid));
    let history = story.swell("history --kind secret");
    assert_eq!(history.matches("was given db").count(), 2, "{history}");
    for value in [&old, &new] {
        assert_eq!(files_with(&story.path(""), value), Vec::<std::path::PathBuf>::new());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_secret_reaches_late_members_and_restarted_ones_but_none_that_left() {
    let lines = |_: &Machine| (String::new(), SETTINGS.to_owned());
    let mut story = Story::begin_with(4, lines).await;
    story.write("site/component.toml", "kind = 'config'");
    story.write("value", "\u{feff}first-value\r\n");
    story.swell("secret set db --file value --wait --dir FLEET");
    story.write(
        "web/component.toml",
        "run = ['sh', 'server']\nconfig = ['site']\nenvironment.URL = 'db://${secret:db}@host'",
    );
    story.write("web/server", "echo \"url $URL, file $(cat $CREDENTIALS_DIRECTORY/db)\"; echo $URL | rev > $CACHE_DIRECTORY/seen; exec sleep 600");
    story.release_web("1.0", "").await;
    let seen = |story: &Story, machine: usize| -> String {
        read(story.fleet.machines()[machine].data().join("cache/web/seen")).trim().chars().rev().collect()
    };
    assert_eq!(seen(&story, 0), "db://first-value@host");
    assert!(story.swell("component logs web").contains("url db://[secret]@host, file [secret]"));
    let leaks = files_with(story.fleet.machines()[0].directory(), "first-value");
    assert!(
        leaks.iter().all(|path| path.parent().is_some_and(|folder| folder.ends_with("output"))),
        "{leaks:?}"
    );

    // As after a reboot.
    groundswell_lab::demo::machine::shut_down_all(std::slice::from_mut(story.fleet.machine(1)));
    let data = story.fleet.machines()[1].data();
    std::fs::remove_dir_all(data.join("memory").canonicalize().expect("a folder in memory"))
        .expect("removed");
    std::fs::remove_file(data.join("cache/web/seen")).expect("removed");
    story.start_again(1).await;
    let late = story.join("", lines).await;
    for machine in [1, late] {
        until("it has the secret", async || (seen(&story, machine) == "db://first-value@host").then_some(()))
            .await;
    }

    story.swell("release build --component site --release-version early --tree site --dir FLEET");
    story.swell("release sign site-early.release --key FLEET/keys/release.key --dir FLEET");
    let gone = story.fleet.machines()[3].node();
    story.change_census(&format!("retire {gone}"));
    assert!(story.refused("release publish site-early.release", 6).contains("has left the fleet"));
    story.write("value", "second-value");
    story.swell("secret rotate db --file value --wait --dir FLEET");
    assert_eq!([seen(&story, late), seen(&story, 3)], ["db://second-value@host", "db://first-value@host"]);
    let sealed = std::fs::read(story.current(0, "site").with_file_name("active").join("secrets/db.secret"))
        .expect("a secret");
    let envelope = Envelope::parse(&sealed).expect("an envelope");
    assert!(envelope.recipients().count() == 4 && envelope.sealed_for(&gone).is_none());

    let ask = groundswell_api::calls::Call::Key { header: envelope.binding.text.clone(), sealed: None };
    let (client, holder) = (story.fleet.client(3), story.fleet.machines()[0].node());
    assert!(groundswell_api::calls::Caller::call::<String>(&client, holder, ask).await.is_err());

    std::fs::remove_file(story.path("site/secrets/db.secret")).expect("removed");
    story.write("site/other.conf", "x");
    assert!(story.refused("config publish --wait --dir FLEET", 1).contains("uses the secret db"));
}
