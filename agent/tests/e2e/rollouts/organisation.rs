//! Twelve agents in two rings and three zones, steered only by the command line: staging with its check, an approval,
//! production within windows and a budget, an emergency in between, and a pinned machine.

use std::time::{SystemTime, UNIX_EPOCH};

use groundswell_lab::demo::fleet::enrolment;
use groundswell_lab::demo::load::Load;
use groundswell_protocol::facts::VoteState;
use groundswell_protocol::node::event::Hold;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::trust::census::Enrolment;

use super::drafts::{COMPONENT, demo_service, offline_with};
use crate::support::{Fleet, Machine, block_on, component, until};

const STAGING: usize = 3;
const PINNED: usize = 11;
/// The component of the emergency.
const RULES: &str = "rules";
const PROBES: &str = r#"probes = [{ http = { path = "/health" }, period_ms = 500, timeout_ms = 3000 }]"#;
const QUICK: &str = "waves = ['100%']\ntrial = '1s'\nbake = '0s'";
const ORGANISED: &str = r#"
    waves = ["1", "3", "100%"]
    trial = "4s"
    bake = "1s"
    unavailable = { zone = "1", fleet = "20%" }
    rings = ["staging", "production"]
    approve = ["production"]
    ring.staging = { soak = "2s", check = ["./smoke"] }
"#;

fn organisation() -> Fleet {
    let mut fleet = offline_with(12, |machine| demo_service(machine) + &component(RULES));
    let placed = |index: usize| Enrolment {
        zone: ["a", "b", "c"][index % 3].to_owned(),
        ring: if index < STAGING { "staging" } else { "production" }.to_owned(),
        ..enrolment(fleet.machine(index).node())
    };
    fleet.enrol(&Vec::from_iter((0..12).map(placed)));
    fleet.start_all();
    fleet
}

fn release(fleet: &Fleet, name: &str, sequence: u64, plan: &str, is_critical: bool) {
    let version = format!("{sequence}.0");
    let tree = fleet.draft_with_size(&version, sequence, 1_024).tree;
    std::fs::write(tree.join("service.toml"), format!("version = '{version}'")).expect("settings");
    std::fs::copy("/bin/true", tree.join("smoke")).expect("a check");
    std::fs::write(fleet.path("plan.toml"), plan).expect("a plan");
    let (lane, key) =
        if is_critical { (" --lane critical", " --key fleet/keys/emergency.key") } else { ("", "") };
    let kind = if name == COMPONENT { "service" } else { "config" };
    let what = format!("--component {name} --kind {kind} --release-version {version} --tree trees/{version}");
    fleet.ok(&format!("release build {what} --plan plan.toml --out r{sequence}{lane}"));
    fleet.ok(&format!("release sign r{sequence} --key fleet/keys/release.key{key}"));
    fleet.ok(&format!("release publish r{sequence}"));
}

/// `(from, to)` in seconds from now, every day.
fn windows(times: impl Iterator<Item = (u64, u64)>) -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock").as_secs();
    let clock = |at: u64| format!("{:02}:{:02}:{:02}", at / 3_600 % 24, at / 60 % 60, at % 60);
    let all: Vec<_> =
        times.map(|(from, to)| format!("daily {}-{} UTC", clock(now + from), clock(now + to))).collect();
    format!("window = {all:?}")
}

fn begun(rollout: &RolloutStatus) -> usize {
    rollout.votes.iter().filter(|vote| vote.state >= Some(VoteState::Trying)).count()
}

/// Asked again if the reason changed before the command ran.
fn explained(fleet: &Fleet, hold: Hold, sentence: &str) {
    let says_so = || {
        fleet.until_rollout("2.0", |rollout| rollout.hold == hold);
        fleet.ok("rollout explain 2.0").contains(sentence)
    };
    until(sentence, says_so);
}

#[test]
#[ignore = "long"]
fn staging_approval_windows_an_emergency_and_a_pin() {
    let fleet = organisation();
    fleet.ok("fleet rotate --new emergency @n01");
    release(&fleet, COMPONENT, 1, &format!("{QUICK}\n{PROBES}"), false);
    fleet.until_installed("1.0", &fleet.all());
    let load =
        block_on(async { Load::start(&Vec::from_iter(fleet.machines().iter().map(Machine::service))) });
    let pinned =
        format!("{COMPONENT} --machine {} --key fleet/keys/operator.key", fleet.machine(PINNED).node());
    fleet.ok(&format!("pin {pinned} --until 2h --reason audit"));

    // Production needs more than one of them, wherever it begins.
    let short = windows((0..15).map(|number| (number * 28, number * 28 + 14)).chain([(420, 3_600)]));
    release(&fleet, COMPONENT, 2, &format!("{ORGANISED}\n{short}\n{PROBES}"), false);
    fleet.until_rollout("2.0", |rollout| begun(rollout) >= 2);
    explained(&fleet, Hold::Approval, "It waits until an operator approves environment production");
    let waiting = fleet.until_rollout("2.0", |_| true);
    assert!(
        begun(&waiting) == STAGING && waiting.gates.rings[0].check.as_ref().is_some_and(|check| check.passed)
    );
    assert!((STAGING..12).all(|node| fleet.active_version(node).as_deref() == Some("1.0")));

    fleet.ok(&format!("rollout approve {COMPONENT} --key fleet/keys/operator.key"));
    fleet.until_rollout("2.0", |rollout| begun(rollout) > STAGING);
    explained(&fleet, Hold::Window, "It waits for its window: it opens on");

    let tonight = windows([(40_000, 44_000)].into_iter());
    release(&fleet, RULES, 3, &format!("{QUICK}\n{tonight}"), true);
    assert!(fleet.ok("rollout explain 3.0").contains("critical"));
    fleet.until_rollout("3.0", |rollout| rollout.ending == Some(Ending::Done));

    for count in [7, 9, 11] {
        fleet.until_rollout("2.0", |rollout| begun(rollout) >= count);
    }
    fleet.until_installed("2.0", &fleet.all()[..PINNED]);
    assert_eq!(fleet.active_version(PINNED).as_deref(), Some("1.0"));
    assert!(fleet.ok("rollout explain 2.0").contains("audit") && fleet.ok("status").contains("audit"));
    fleet.ok(&format!("unpin {pinned}"));
    fleet.until_installed("2.0", &fleet.all());

    let (served, failed) =
        load.requests().iter().fold((0, 0), |sum, one| (sum.0 + one.served, sum.1 + one.failed));
    println!("{failed} of {} requests failed", served + failed);
    assert!(served > 1_000 && failed * 1_000 <= served + failed);
}
