//! `swell component remove --purge` leaves nothing to the next application of that name.

use super::project::{SERVER, begin};
use crate::support::until;

#[test]
fn secrets_stay_after_a_removal_and_go_with_a_purge() {
    let fleet = begin(1);
    fleet.write_all(&[("web/text", "hello"), ("web/component.toml", SERVER)]);
    fleet.ok("env set web SECRET=of-the-old-project");
    fleet.ok("deploy web --yes --plan quick.toml --release-version 1");
    let secret = fleet.machine(0).data("components/web.variables/secrets/SECRET").canonicalize().unwrap();

    fleet.says("component remove web --yes --plan quick.toml", 0, &["variables and secrets of web stay"]);
    fleet.says("env list web", 0, &["SECRET"]);
    fleet.ok("component remove web --yes --plan quick.toml --purge");
    until("the secret's end", || !secret.exists());

    fleet.says("rollback web 1 --yes", 0, &["its variables were removed"]);
    fleet.ok("rollout wait web");
    assert_eq!(fleet.get(0, "/").unwrap(), "hello");
    fleet.ok("deploy web --yes --plan quick.toml --release-version 2 --force");
    assert_eq!(fleet.get(0, "/").unwrap(), "hello");
}

#[test]
fn the_last_version_of_a_removed_component_can_be_freed_and_deployed_again() {
    let fleet = begin(1);
    fleet.write_all(&[("web/text", "hello"), ("web/component.toml", SERVER)]);
    fleet.ok("deploy web --yes --plan quick.toml --release-version 1");
    let slot = fleet.machine(0).data("components/web/active").canonicalize().unwrap();
    fleet.ok("component remove web --yes --plan quick.toml");
    fleet.ok("component clean web --versions 0");
    fleet.ok("component clean web --bytes 0B --dry-run");
    assert!(slot.exists());

    until("the slot's end", || {
        fleet.ok("component clean web --bytes 0B");
        !slot.exists()
    });
    fleet.says("rollback web --yes", 4, &["no machine seems to have its files"]);
    fleet.ok("deploy web --yes --plan quick.toml --release-version 2");
    assert_eq!(fleet.get(0, "/").unwrap(), "hello");
}
