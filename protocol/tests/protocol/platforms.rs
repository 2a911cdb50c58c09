//! Releases with a build for each platform.

use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::InputVerdict;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::time::Span;
use groundswell_protocol::trust::builds::Build;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::version::AgentVersion;

use crate::fleet::fixtures::web;
use crate::fleet::{FIRST, Fleet};

#[test]
fn each_machine_runs_its_own_build_and_one_without_any_holds_nobody_up() {
    let mut fleet = Fleet::bare(5);
    let minute = Span::seconds(60);
    for (machine, platform) in fleet.machines.iter_mut().zip(["amd64", "arm64", "amd64", "arm64", "s390x"]) {
        machine.platform = Some(platform);
    }
    fleet.install_first();
    fleet.start_all();
    assert!(fleet.run_until(minute, Fleet::all_can_sign));
    let plain = Manifest { needs_agent: AgentVersion::PREVIOUS, ..fleet.fixtures.manifest(1, "1.0") };
    let build = |platform: &str| Build {
        platform: platform.to_owned(),
        tree: Digest::of(platform.as_bytes()),
        ..plain.all_builds().remove(0)
    };
    let (rollout, fact) = fleet.sign(plain.with_builds(build("amd64"), vec![build("arm64")]));
    assert_eq!(fleet.submit(1, fact), InputVerdict::Accepted);
    // A restart restores the rollout before the platform is known.
    fleet.advance(Span::seconds(1));
    fleet.crash(3);
    fleet.start(3);
    let is_done = |fleet: &Fleet| {
        (0..5).all(|node| fleet.rollout(node, rollout).is_some_and(|one| one.ending == Some(Ending::Done)))
    };
    assert!(fleet.run_until(minute.times(10), is_done), "{:?}", fleet.rollout(0, rollout));
    let runs: Vec<_> = fleet.machines.iter().map(|machine| machine.runs[&web()]).collect();
    assert_eq!(runs, ["amd64", "arm64", "amd64", "arm64", FIRST].map(|name| Digest::of(name.as_bytes())));
}
