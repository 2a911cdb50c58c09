//! Settings and secrets reach a service on either runner.

use super::begin;
use crate::support::{Fleet, read, until};

const SERVER: &str = r#"note() { echo "$(cat "$SWELL_CONFIG_DB/app.txt") $TOKEN $(cat "$CREDENTIALS_DIRECTORY/token")" > "$CACHE_DIRECTORY/seen"; }
take() { if grep -q fatal "$SWELL_CONFIG_DB/app.txt"; then exit 1; fi; note; }
trap take HUP; take; while :; do sleep 0.05; done"#;

#[test]
fn a_service_is_signalled_for_a_value_restarted_for_a_secret_and_saved_from_a_fatal_value() {
    let mut fleet = begin(1, "");
    let change = |fleet: &Fleet, file: &str, text: &str, command: &str| {
        fleet.write(file, text);
        fleet.ok(command);
    };
    fleet.write_all(&[("db/component.toml", "kind = 'config'"), ("db/app.txt", "one")]);
    change(&fleet, "token", "a 'b\" $c", "secret set token --file token --wait");
    let definition = "config = ['db']\nreload = 'HUP'\nenvironment.TOKEN = '${secret:token}'";
    fleet.release("web", "1.0", SERVER, definition);
    let pid = fleet.until_web_runs("1.0");
    let seen = fleet.data("cache/web/seen");
    assert_eq!(read(&seen), "one a 'b\" $c a 'b\" $c\n");

    fleet.crash_and_restart(0);
    change(&fleet, "db/app.txt", "two", "config publish --wait --plan plan.toml");
    assert!(read(&seen).starts_with("two ") && fleet.until_web_runs("1.0") == pid);
    change(&fleet, "token", "next", "secret rotate token --file token --wait --plan plan.toml");
    assert_eq!(read(&seen), "two next next\n");

    std::fs::remove_file(&seen).expect("removed");
    change(&fleet, "db/app.txt", "fatal", "config publish");
    // On a busy machine the service ends only after it has taken the value, and fails the trial instead.
    until("the way back", || fleet.machine(0).log().contains("This node: rolling back"));
    fleet.crash_and_restart(0);
    until("the old settings serve", || read(&seen) == "two next next\n");
}
