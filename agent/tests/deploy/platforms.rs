//! One release with a build for each platform.

use std::process::Command;

use groundswell_release::platforms;

use crate::fixture::{is_installed, read};
use crate::project::{SERVER, begin};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_machine_gets_only_its_own_build_also_on_the_way_back() {
    if !is_installed("python3") {
        return;
    }
    let (story, own) = (begin(2).await, platforms::own());
    // 386 comes first, so it is the build in the manifest's fixed fields.
    for version in 1..=2 {
        let build = format!(
            "build.platforms = ['386']\nbuild.command = 'echo -n {version}-for-$SWELL_PLATFORM >$SWELL_OUTPUT/text'"
        );
        story.write(&[("web/component.toml", &format!("{SERVER}{build}"))]);
        story.says(
            0,
            &format!("deploy web --yes --plan quick.toml --release-version {version}"),
            "on 2 of 2 machines",
        );
        assert_eq!(story.get(1, "/"), Ok(format!("{version}-for-{own}")));
    }
    story.says(0, "deploy web --yes", "nothing has changed");
    let holds = |machine, text: &str| {
        Command::new("grep").args(["-rq", text]).arg(story.data(machine, "")).status().unwrap().success()
    };
    assert!(holds(1, &format!("2-for-{own}")) && !holds(1, "2-for-386"));

    story.exits(0, "rollback web --yes");
    story.exits(0, "rollout wait web");
    assert_eq!(read(story.data(1, "components/web/active/text")), format!("1-for-{own}"));

    story.write(&[("web/component.toml", SERVER)]);
    story.exits(0, "release build --component web --release-version 3 --tree s390x=web --out 3.release");
    story.exits(0, "release sign 3.release --key FLEET/keys/release.key");
    story.says(6, "release publish 3.release", &own);
}
