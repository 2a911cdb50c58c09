//! What must not come back or get lost when settings change: old secrets, and their encryption.

use groundswell_protocol::node::record::Ending;
use groundswell_release::encryption::release::KEYS_FILE;

use super::steps::{begin, web_and_site};
use crate::support::{Fleet, block_on, component, read, until};

const BACK: &str = "rollback site --key fleet/keys/release.key --yes";

/// Waits until the last machine has these values, and the first knows that their release is done.
fn until_values(fleet: &Fleet, workers: u32, password: &str) {
    let expected = format!("WORKERS={workers}\nPASSWORD={password}\n");
    until(&expected, || {
        let last = fleet.machines().len() - 1;
        let client = fleet.client(0);
        let newest = fleet.machine(0).status()?.node.rollouts.pop()?;
        let is_archived = block_on(client.releases(&newest.component)).ok()?.last()?.completed;
        let has_them = read(fleet.current(last, "site").join("app.env")) == expected;
        (has_them && newest.ending == Some(Ending::Done) && is_archived).then_some(())
    });
}

fn write_settings(fleet: &Fleet) {
    fleet.write("plan.toml", "waves = ['100%']\ntrial = '1 s'\nbake = '0 s'\nbeacon_ms = 500");
    fleet.write("site/component.toml", "kind = 'config'");
    fleet.write("site/app.env", "WORKERS=4\nPASSWORD=${secret:db}\n");
    fleet.write("value", "leaked");
    fleet.ok("secret set db --file value");
}

fn rotate_and_break(fleet: &Fleet) {
    fleet.write("value", "fresh");
    fleet.ok("secret set db --file value");
    fleet.ok("config set WORKERS 400 --wait --replace --plan plan.toml");
    until_values(fleet, 400, "fresh");
}

#[test]
fn a_rollback_keeps_the_newest_secrets() {
    let fleet = begin(1);
    write_settings(&fleet);
    fleet.ok("config publish --wait --plan plan.toml");
    rotate_and_break(&fleet);
    fleet.ok(BACK);
    until_values(&fleet, 4, "fresh");
    assert!(fleet.ok(&format!("{BACK} 1")).contains("already"));
    assert!(fleet.exits(BACK, 4).contains("completed before 1"));
    fleet.ok(&format!("{BACK} 1 --old-secrets"));
    until_values(&fleet, 4, "leaked");
}

#[test]
fn encrypted_settings_stay_so_through_an_agent_that_lacks_them() {
    let fleet =
        Fleet::running_with(
            2,
            |machine| if machine.name() == "n01" { component("web") } else { web_and_site() },
        );
    fleet.change_census(&format!("enrol {} --labels class=vault", fleet.machine(1).node()));
    write_settings(&fleet);
    let build = "release build --component site --tree site --class vault --plan plan.toml";
    fleet.ok(&format!("{build} --release-version 1 --encrypt"));
    fleet.sign_and_publish("site-1.release", "");
    until_values(&fleet, 4, "leaked");
    std::fs::remove_dir_all(fleet.path("site-1.release")).expect("removed");
    assert!(fleet.exits(&format!("{build} --release-version 2"), 6).contains("add --encrypt"));

    let is_encrypted = || fleet.current(1, "site").with_file_name("active").join(KEYS_FILE).exists();
    rotate_and_break(&fleet);
    assert!(is_encrypted());
    fleet.ok(BACK);
    until_values(&fleet, 4, "fresh");
    assert!(is_encrypted());
}
