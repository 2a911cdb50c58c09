//! Secrets: rotated under a running Redis, given as files and variables, and kept from everybody else.

use std::process::Command;

use groundswell_release::encryption::envelope::Envelope;
use rustix::process::Signal;

use super::steps::{SETTINGS, begin, files_with, web_and_site};
use crate::support::{Fleet, Machine, block_on, component, read, until};

fn config(machine: &Machine) -> String {
    format!("{}ports.redis = '{}'{SETTINGS}", component("web"), machine.service())
}

fn password(fleet: &Fleet, machine: usize) -> String {
    read(fleet.current(machine, "site").with_file_name("secrets").join("db"))
}

fn redis(fleet: &Fleet, machine: usize, password: &str, command: &str) -> String {
    let port = fleet.machine(machine).service().port().to_string();
    let output = Command::new("redis-cli")
        .args(["-p", &port])
        .args(command.split(' '))
        .env("REDISCLI_AUTH", password)
        .output();
    String::from_utf8_lossy(&output.expect("redis-cli").stdout).trim().to_owned()
}

#[test]
#[ignore = "long, and needs Redis"]
fn a_password_is_rotated_under_a_running_redis() {
    let fleet = Fleet::running_with(3, config);
    fleet.new_settings();
    fleet.write("site/redis.conf", "bind 127.0.0.1\nport ${value:port}\nsave ''\nrequirepass ${secret:db}\n");
    fleet.ok("secret set db --generate --rotate-every 90d --wait");
    fleet.write(
        "web/component.toml",
        include_str!("../../../../deploy/examples/redis/component.toml")
            // No test may change this machine's firewall.
            .replace(r#", from = ["web"]"#, "")
            .replace("redis-settings", "site")
            .replace("REDIS_SETTINGS", "SITE"),
    );
    fleet.write("web/change-password", include_str!("../../../../deploy/examples/redis/change-password"));
    fleet.release_web("1.0", "");
    let old = password(&fleet, 0);
    let pid = fleet.pid(0);
    assert_eq!(redis(&fleet, 0, &old, "SET kept 1"), "OK");

    assert_eq!(fleet.ok("secret rotate --due --wait"), "no secret is due\n");
    fleet.ok("secret rotate db --wait");
    let new = password(&fleet, 0);
    for machine in 0..3 {
        assert_eq!(redis(&fleet, machine, &new, "PING"), "PONG");
        assert!(redis(&fleet, machine, &old, "PING").contains("NOAUTH"));
    }
    assert_eq!((redis(&fleet, 0, &new, "GET kept").as_str(), fleet.pid(0)), ("1", pid));
    let history = fleet.ok("history --kind secret");
    assert_eq!(history.matches("was given db").count(), 2, "{history}");
    for value in [&old, &new] {
        assert_eq!(files_with(&fleet.path(""), value), Vec::<std::path::PathBuf>::new());
    }
}

#[test]
#[ignore = "long"]
fn a_secret_reaches_late_members_and_restarted_ones_but_none_that_left() {
    let mut fleet = begin(4);
    fleet.write("site/component.toml", "kind = 'config'");
    fleet.write("value", "\u{feff}first-value\r\n");
    fleet.ok("secret set db --file value --wait");
    fleet.write(
        "web/component.toml",
        "run = ['sh', 'server']\nconfig = ['site']\nenvironment.URL = 'db://${secret:db}@host'",
    );
    fleet.write("web/server", "echo \"url $URL, file $(cat $CREDENTIALS_DIRECTORY/db)\"; echo $URL | rev > $CACHE_DIRECTORY/seen; exec sleep 600");
    fleet.release_web("1.0", "");
    let seen = |fleet: &Fleet, machine: usize| -> String {
        read(fleet.machine(machine).data("cache/web/seen")).trim().chars().rev().collect()
    };
    assert_eq!(seen(&fleet, 0), "db://first-value@host");
    assert!(fleet.ok("logs web").contains("url db://[secret]@host, file [secret]"));
    let leaks = files_with(fleet.machine(0).folder(), "first-value");
    assert!(
        leaks.iter().all(|path| path.parent().is_some_and(|folder| folder.ends_with("output"))),
        "{leaks:?}"
    );

    // As after a reboot.
    fleet.stop(1, Signal::TERM);
    let data = fleet.machine(1).data("");
    std::fs::remove_dir_all(data.join("memory").canonicalize().expect("a folder in memory"))
        .expect("removed");
    std::fs::remove_file(data.join("cache/web/seen")).expect("removed");
    fleet.start(1);
    fleet.until_ready();
    let late = fleet.enrol_late(" --labels ring=production", &web_and_site());
    for machine in [1, late] {
        until("it has the secret", || seen(&fleet, machine) == "db://first-value@host");
    }

    fleet.ok("release build --component site --release-version early --tree site");
    fleet.ok("release sign site-early.release --key fleet/keys/release.key");
    let gone = fleet.machine(3).node();
    fleet.change_census(&format!("retire {gone}"));
    assert!(fleet.exits("release publish site-early.release", 6).contains("has left the fleet"));
    fleet.write("value", "second-value");
    fleet.ok("secret rotate db --file value --wait");
    assert_eq!([seen(&fleet, late), seen(&fleet, 3)], ["db://second-value@host", "db://first-value@host"]);
    let sealed = std::fs::read(fleet.current(0, "site").with_file_name("active").join("secrets/db.secret"))
        .expect("a secret");
    let envelope = Envelope::parse(&sealed).expect("an envelope");
    assert!(envelope.recipients().count() == 4 && envelope.sealed_for(&gone).is_none());

    let ask = groundswell_api::calls::request::Key { header: envelope.binding.text.clone(), sealed: None };
    let client = fleet.client(3);
    let holder = fleet.machine(0).node();
    assert!(block_on(groundswell_api::calls::Caller::ask(&client, holder, &ask)).is_err());

    std::fs::remove_file(fleet.path("site/secrets/db.secret")).expect("removed");
    fleet.write("site/other.conf", "x");
    assert!(fleet.exits("config publish --wait", 1).contains("uses the secret db"));
}
