//! Variables that are no secrets: they are sealed all the same, open for those who may deploy, and stay in their environment.

use std::fs;

use groundswell_lab::demo::fleet::enrolment;
use groundswell_protocol::trust::census::Enrolment;

use super::project::{SERVER, begin};
use crate::support::{Fleet, read, until};

const DEPLOY: &str = "deploy web --yes --plan quick.toml";

/// The first machine is in staging, and the second in production.
fn two_environments() -> Fleet {
    let fleet = begin(2);
    let within = |machine: usize, ring: &str| Enrolment {
        ring: ring.to_owned(),
        ..enrolment(fleet.machine(machine).node())
    };
    fleet.enrol(&[within(0, "staging"), within(1, "production")]);
    fleet
}

/// Lets the build write the text that is served.
fn build_with(fleet: &Fleet, command: &str) {
    fleet.write("web/component.toml", format!("{SERVER}build.command = '{command}'"));
}

fn add_key(fleet: &Fleet, name: &str, limit: &str) {
    let public = fleet.ok(&format!("fleet key --new {name}.key"));
    fleet.ok(&format!("fleet rotate --add release={} --name {name} {limit}", public.trim()));
}

fn in_clear(fleet: &Fleet) -> String {
    read(fleet.machine(0).data("components/web.variables/active/application-variables"))
}

#[test]
fn they_open_only_for_keys_that_may_deploy_there_even_if_those_are_newer() {
    let fleet = two_environments();
    fleet.ok("env set web --ring production COLOUR=hunter API_TOKEN=sesame");
    fs::remove_file(fleet.directory().secrets_key_path()).unwrap();
    fleet.says("env list web", 0, &["hunter"]);

    add_key(&fleet, "tester", "--environment staging");
    add_key(&fleet, "ci", "--environment production");
    let listed = fleet.says("env list web --key tester.key", 0, &["COLOUR", "(sealed)"]);
    assert!(!listed.contains("hunter"), "{listed}");
    until("the policy to reach production", || fleet.ok("env list web --key ci.key").contains("hunter"));

    build_with(&fleet, "printf %s \"$COLOUR$API_TOKEN\" > text");
    fleet.says(&format!("{DEPLOY} --ring production --key tester.key --dry-run"), 4, &["COLOUR", "sealed"]);
    fleet.ok(&format!("{DEPLOY} --ring production --key ci.key"));
    assert_eq!(fleet.get(1, "/").unwrap(), "hunter");

    fleet.ok("env set web --ring production COLOUR=green --key ci.key --plan quick.toml");
    fleet.ok("rollback web.variables --ring production --key ci.key --yes");
    fleet.ok("rollout wait web.variables");
    fleet.says("env list web --key ci.key", 0, &["hunter", "(secret)"]);
}

#[test]
fn they_follow_a_new_name_of_their_environment_and_go_back_beyond_it() {
    let fleet = begin(1);
    fs::remove_file(fleet.directory().secrets_key_path()).unwrap();
    fleet.ok("env set web COLOUR=green");
    fleet.ok("env set web COLOUR=blue");
    let node = fleet.machine(0).node();
    fleet.ok(&format!("fleet enrol {node} --labels ring=live --applications keep"));
    fleet.says("env list web --ring live", 0, &["blue"]);

    fleet.ok("rollback web.variables --yes");
    fleet.ok("rollout wait web.variables");
    fleet.says("env list web --ring live", 0, &["green"]);
}

#[test]
fn they_are_in_clear_only_by_consent_which_a_deployment_respects() {
    let fleet = begin(1);
    fleet.write("web/text", "");
    fleet.ok("env set web COLOUR=hunter --accept unencrypted");
    fleet.ok(DEPLOY);
    assert!(in_clear(&fleet).contains("hunter"));
    let report = fleet.command("doctor").output().unwrap();
    assert!(String::from_utf8_lossy(&report.stdout).contains("every member can read COLOUR"), "{report:?}");

    fleet.says("env set web SIZE=2", 6, &["guests"]);
    fleet.ok("env set web --force --plan quick.toml");
    assert!(!in_clear(&fleet).contains("hunter"));
    fleet.says("env list web", 0, &["hunter"]);
}

#[test]
fn what_a_build_has_taken_from_one_environment_reaches_no_other() {
    let fleet = two_environments();
    for (ring, level) in [("staging", "debug"), ("production", "info")] {
        fleet.ok(&format!("env set web --ring {ring} API=https://{ring}.example LEVEL={level}"));
    }
    let promote = format!("{DEPLOY} --ring production --same-as staging");
    build_with(&fleet, "printf %s \"$API\" > text");
    fleet.says(&format!("{DEPLOY} --ring staging --ring production"), 6, &["API differs"]);

    build_with(&fleet, "printenv API > text");
    fleet.ok(&format!("{DEPLOY} --ring staging --release-version 1"));
    fleet.says(&format!("{promote} --force"), 6, &["API", "built file text"]);
    // The files still have the value that staging had then.
    fleet.ok("env set web --ring staging API=https://production.example --plan quick.toml");
    fleet.says(&promote, 6, &["API"]);
    fleet.ok(&format!("{promote} --accept built-in-values --dry-run"));

    fleet.ok(&format!("{DEPLOY} --ring staging --release-version 2"));
    fleet.ok(&promote);
    assert_eq!(fleet.get(1, "/").unwrap(), "https://production.example\n");
}

#[test]
fn the_last_machine_that_has_them_is_not_retired_in_passing_and_they_can_be_set_again() {
    let mut fleet = begin(3);
    let nodes = [0, 1, 2].map(|machine| fleet.machine(machine).node());
    let within =
        |machine: usize, ring: &str| Enrolment { ring: ring.to_owned(), ..enrolment(nodes[machine]) };
    fleet.enrol(&[within(0, "staging"), within(1, "production"), within(2, "staging")]);
    until("its environment", || fleet.run("env set web --ring production DOOR=1234 @n02").status.success());

    let retire = format!("fleet retire {} @n01", nodes[1]);
    fleet.says(&retire, 6, &["no machine that stays has web.variables"]);
    fleet.kill(1);
    fleet.ok(&format!("{retire} --accept lost-data"));

    // The other voters may have fetched the variables by now, to keep them for a successor.
    for keeper in [0, 2] {
        fleet.kill(keeper);
        fs::remove_dir_all(fleet.machine(keeper).data("blobs")).unwrap();
    }
    for keeper in [0, 2] {
        fleet.start(keeper);
    }
    fleet.enrol(&[within(2, "production")]);
    let set = "env set web --ring production DOOR=5678 --plan quick.toml";
    fleet.says(set, 5, &["--accept lost-settings"]);
    fleet.ok(&format!("{set} --accept lost-settings"));
    fleet.says("env list web --ring production", 0, &["5678"]);
}

#[test]
fn doctor_names_the_variables_that_need_a_replaced_key_until_they_are_set_again() {
    let fleet = begin(1);
    let set = "env set web TOKEN --generate --force --plan quick.toml";
    fleet.ok(set);
    fleet.ok("fleet key --new new.key");
    fs::rename(fleet.path("new.key"), fleet.path("fleet/keys/secrets.key")).unwrap();
    fleet.says("doctor", 1, &["a restore of the variables of web"]);

    fleet.ok(set);
    let report = fleet.run("doctor");
    assert!(!String::from_utf8_lossy(&report.stdout).contains("a restore of"), "{report:?}");
}

#[test]
fn a_promotion_reaches_a_class_that_staging_lacks_and_names_the_variables_that_stay_behind() {
    let fleet = begin(2);
    let within = |machine: usize, ring: &str, class: &str| Enrolment {
        ring: ring.to_owned(),
        class: class.to_owned(),
        ..enrolment(fleet.machine(machine).node())
    };
    fleet.enrol(&[within(0, "staging", "small"), within(1, "production", "large")]);
    fleet.ok("env set web --ring staging DOOR=1234");
    fleet.write("web/text", "1");
    fleet.ok(&format!("{DEPLOY} --ring staging"));

    let promote = format!("{DEPLOY} --ring production --class large --same-as staging");
    fleet.says(&promote, 0, &["in production without DOOR of staging"]);
    assert_eq!(fleet.get(1, "/").unwrap(), "1");

    fleet.write("web/component.toml", SERVER.replace("opened_by", "from = 'blog', opened_by"));
    fleet.says(&promote, 6, &["admits more clients", "to staging first"]);
}

#[test]
fn a_file_may_refer_to_its_own_lines_and_what_holds_a_secret_is_one() {
    let fleet = begin(1);
    fleet.write(".env", "SITE=shop\nPASSWORD=sesame\nASSETS=${SITE}/assets\nLOGIN=\"$SITE $PASSWORD\"\n");
    fleet.ok("env set web --env-file .env");
    let listed = fleet.says("env list web", 0, &["shop/assets"]);
    assert!(!listed.contains("sesame"), "{listed}");

    fleet.write(".env", "ASSETS=${NO_SUCH_SITE}/assets\n");
    fleet.says("env set web --env-file .env", 3, &["line 1", "single quotes"]);
}
