//! Twelve agents in two rings and three zones, steered only by the command line: staging with its check, an approval,
//! production within windows and a budget, an emergency in between, and a pinned machine.

use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use groundswell_lab::demo::fleet::enrolment;
use groundswell_lab::demo::load::Load;
use groundswell_lab::demo::machine::{ComponentSection, Machine, ReadySection};
use groundswell_lab::demo::service::DEMO_SERVICE_COMMAND;
use groundswell_protocol::facts::VoteState;
use groundswell_protocol::node::event::Hold;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::census::enrol;
use groundswell_tests::binary::swell;
use groundswell_tests::cluster::{COMPONENT, Cluster, component};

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

fn cluster() -> Cluster {
    let mut cluster = Cluster::create(12);
    let directory = cluster.fleet.directory().clone();
    let mut enrolments = Vec::new();
    for (index, machine) in cluster.fleet.machines().iter().enumerate() {
        let server = ComponentSection {
            run: [&swell().display().to_string(), DEMO_SERVICE_COMMAND, "."].map(str::to_owned).to_vec(),
            listen: vec![machine.service().to_string()],
            grace_ms: Some(3_000),
            ready: Some(ReadySection { notify_within_ms: 20_000 }),
            ..component()
        };
        let components = vec![server, ComponentSection { name: RULES.to_owned(), ..component() }];
        let file = machine.agent_file(&directory.bundle_path(), cluster.fleet.bootstrap(), components);
        machine.configure(&file).expect("a configuration");
        let ring = if index < STAGING { "staging" } else { "production" }.to_owned();
        enrolments.push(Enrolment {
            zone: ["a", "b", "c"][index % 3].to_owned(),
            ring,
            ..enrolment(machine.node())
        });
    }
    let (mut bundle, keys) =
        (directory.read_bundle().expect("a bundle"), directory.read_keys().expect("keys"));
    enrol(&mut bundle, &enrolments, AgentVersion::FIRST, &keys).expect("enrolled");
    bundle.write(&directory.bundle_path()).expect("written");
    cluster.fleet.start_all().expect("agents");
    cluster
}

/// Runs `swell` beside the fleet's folder. `@` stands for the first agent's socket.
fn run(cluster: &Cluster, line: &str) -> String {
    let socket = format!("--socket={}", cluster.fleet.machines()[0].socket().display());
    let words = line.split(' ').map(|word| if word == "@" { &socket } else { word });
    let output = Command::new(swell()).args(words).current_dir(cluster.path()).output().expect("swell runs");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "swell {line}: {text}{}", String::from_utf8_lossy(&output.stderr));
    println!("$ swell {line}\n{text}");
    text
}

fn release(cluster: &Cluster, name: &str, sequence: u64, plan: &str, is_critical: bool) {
    let version = format!("{sequence}.0");
    let tree = cluster.draft_with_size(&version, sequence, 1_024).tree;
    std::fs::write(tree.join("service.toml"), format!("version = '{version}'")).expect("settings");
    std::fs::copy("/bin/true", tree.join("smoke")).expect("a check");
    std::fs::write(cluster.path().join("plan.toml"), plan).expect("a plan");
    let (lane, key) =
        if is_critical { (" --lane critical", " --key fleet/keys/emergency.key") } else { ("", "") };
    let kind = if name == COMPONENT { "service" } else { "config" };
    let what = format!("--component {name} --kind {kind} --release-version {version} --tree trees/{version}");
    run(cluster, &format!("release build {what} --plan plan.toml --out r{sequence} @{lane}"));
    run(cluster, &format!("release sign r{sequence} --key fleet/keys/release.key{key}"));
    run(cluster, &format!("release publish r{sequence} @"));
}

/// `(from, to)` in seconds from now, every day.
fn windows(times: impl Iterator<Item = (u64, u64)>) -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock").as_secs();
    let clock = |at: u64| format!("{:02}:{:02}:{:02}", at / 3_600 % 24, at / 60 % 60, at % 60);
    let all: Vec<_> =
        times.map(|(from, to)| format!("daily {}-{} UTC", clock(now + from), clock(now + to))).collect();
    format!("window = {all:?}")
}

async fn until(
    cluster: &Cluster,
    version: &str,
    what: &str,
    holds: impl Fn(&RolloutStatus) -> bool,
) -> RolloutStatus {
    let found = std::cell::RefCell::new(None);
    let is_there = async || {
        let mut all = cluster.status(0).await.into_iter().flat_map(|status| status.node.rollouts);
        found.replace(all.find(|rollout| rollout.version == version && holds(rollout)));
        found.borrow().is_some()
    };
    cluster.wait_until(what, is_there).await;
    found.into_inner().expect("it was found")
}

fn begun(rollout: &RolloutStatus) -> usize {
    rollout.votes.iter().filter(|vote| vote.state >= Some(VoteState::Trying)).count()
}

/// Asked again if the reason changed before the command ran.
async fn explained(cluster: &Cluster, hold: Hold, sentence: &str) {
    let says_so = async || {
        until(cluster, "2.0", sentence, |rollout| rollout.hold == hold).await;
        run(cluster, "rollout explain 2.0 @").contains(sentence)
    };
    cluster.wait_until(sentence, says_so).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn staging_approval_windows_an_emergency_and_a_pin() {
    let mut cluster = cluster();
    cluster.wait_ready().await;
    run(&cluster, "fleet rotate --new emergency @");
    release(&cluster, COMPONENT, 1, &format!("{QUICK}\n{PROBES}"), false);
    cluster.wait_confirmed("1.0", &cluster.all_nodes()).await;
    let load = Load::start(&cluster.fleet.machines().iter().map(Machine::service).collect::<Vec<_>>());
    let pinned = format!(
        "{COMPONENT} --machine {} --key fleet/keys/operator.key",
        cluster.fleet.machines()[PINNED].node()
    );
    run(&cluster, &format!("pin {pinned} --until 2h --reason audit @"));

    // Production needs more than one of them, wherever it begins.
    let short = windows((0..15).map(|number| (number * 28, number * 28 + 14)).chain([(420, 3_600)]));
    release(&cluster, COMPONENT, 2, &format!("{ORGANISED}\n{short}\n{PROBES}"), false);
    until(&cluster, "2.0", "staging has begun", |rollout| begun(rollout) >= 2).await;
    explained(&cluster, Hold::Approval, "It waits until an operator approves ring production").await;
    let waiting = until(&cluster, "2.0", "it is there", |_| true).await;
    assert!(
        begun(&waiting) == STAGING && waiting.gates.rings[0].check.as_ref().is_some_and(|check| check.passed)
    );
    assert!((STAGING..12).all(|node| cluster.active_version(node).as_deref() == Some("1.0")));

    run(&cluster, &format!("rollout approve {COMPONENT} --key fleet/keys/operator.key @"));
    until(&cluster, "2.0", "production has begun", |rollout| begun(rollout) > STAGING).await;
    explained(&cluster, Hold::Window, "It waits for its window: it opens on").await;

    let tonight = windows([(40_000, 44_000)].into_iter());
    release(&cluster, RULES, 3, &format!("{QUICK}\n{tonight}"), true);
    assert!(run(&cluster, "rollout explain 3.0 @").contains("critical"));
    until(&cluster, "3.0", "the emergency is done", |rollout| rollout.ending == Some(Ending::Done)).await;

    for count in [7, 9, 11] {
        until(&cluster, "2.0", "production goes on", |rollout| begun(rollout) >= count).await;
    }
    cluster.wait_confirmed("2.0", &cluster.all_nodes()[..PINNED]).await;
    assert_eq!(cluster.active_version(PINNED).as_deref(), Some("1.0"));
    assert!(
        run(&cluster, "rollout explain 2.0 @").contains("audit")
            && run(&cluster, "status @").contains("audit")
    );
    run(&cluster, &format!("unpin {pinned} @"));
    cluster.wait_confirmed("2.0", &cluster.all_nodes()).await;

    let (served, failed) =
        load.requests().iter().fold((0, 0), |sum, one| (sum.0 + one.served, sum.1 + one.failed));
    println!("{failed} of {} requests failed", served + failed);
    assert!(served > 1_000 && failed * 1_000 <= served + failed);
}
