//! One release with a build for each platform.

use std::process::Command;

use groundswell_release::platforms;

use super::project::{SERVER, begin};
use crate::support::read;

#[test]
fn a_machine_gets_only_its_own_build_also_on_the_way_back() {
    let fleet = begin(2);
    let own = platforms::own();
    // 386 comes first, so it is the build in the manifest's fixed fields.
    for version in 1..=2 {
        let build = format!(
            "build.platforms = ['386']\nbuild.command = 'echo -n {version}-for-$SWELL_PLATFORM >$SWELL_OUTPUT/text'"
        );
        fleet.write("web/component.toml", format!("{SERVER}{build}"));
        fleet.says(
            &format!("deploy web --yes --plan quick.toml --release-version {version}"),
            0,
            &["on 2 of 2 machines"],
        );
        assert_eq!(fleet.get(1, "/"), Ok(format!("{version}-for-{own}")));
    }
    fleet.says("deploy web --yes", 0, &["nothing has changed"]);
    let holds = |machine, text: &str| {
        Command::new("grep")
            .args(["-rq", text])
            .arg(fleet.machine(machine).data(""))
            .status()
            .unwrap()
            .success()
    };
    assert!(holds(1, &format!("2-for-{own}")) && !holds(1, "2-for-386"));

    fleet.exits("rollback web --yes", 0);
    fleet.exits("rollout wait web", 0);
    assert_eq!(read(fleet.machine(1).data("components/web/active/text")), format!("1-for-{own}"));

    fleet.write("web/component.toml", SERVER);
    fleet.exits("release build --component web --release-version 3 --tree s390x=web --out 3.release", 0);
    fleet.exits("release sign 3.release --key fleet/keys/release.key", 0);
    fleet.says("release publish 3.release", 6, &[&own]);
}
