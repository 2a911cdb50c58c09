//! Staging and production with releases of their own, steered by the command line: two jobs at once, a machine that was
//! off, the way back for one ring, and a machine that changes its ring.

use std::process::{Command, Output};

use groundswell_lab::demo::fleet::enrolment;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::census::enrol;
use groundswell_tests::binary::swell;
use groundswell_tests::cluster::{COMPONENT, Cluster};

const STAGING: &[usize] = &[0];
const PRODUCTION: &[usize] = &[1, 2, 3];
const PLAN: &str = "waves = ['100%']\ntrial = '1s'\nbake = '0s'\nbeacon_ms = 500";

async fn cluster() -> Cluster {
    let mut cluster = Cluster::create(4);
    let directory = cluster.fleet.directory().clone();
    let machines = cluster.fleet.machines().iter().enumerate();
    let enrolments: Vec<_> = machines
        .map(|(index, machine)| {
            let ring = if STAGING.contains(&index) { "staging" } else { "production" }.to_owned();
            Enrolment { ring, ..enrolment(machine.node()) }
        })
        .collect();
    let (mut bundle, keys) =
        (directory.read_bundle().expect("a bundle"), directory.read_keys().expect("keys"));
    enrol(&mut bundle, &enrolments, AgentVersion::FIRST, &keys).expect("enrolled");
    bundle.write(&directory.bundle_path()).expect("written");
    std::fs::write(cluster.path().join("plan.toml"), PLAN).expect("a plan");
    cluster.fleet.start_all().expect("agents");
    cluster.wait_ready().await;
    cluster
}

fn swell_at(cluster: &Cluster, line: &str) -> Output {
    let mut command = Command::new(swell());
    command.args(line.split_whitespace()).env("SWELL_SOCKET", cluster.fleet.machines()[0].socket());
    command.current_dir(cluster.path()).output().expect("swell runs")
}

#[track_caller]
fn run(cluster: &Cluster, line: &str, code: i32) -> String {
    let output = swell_at(cluster, line);
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(code), "{line}: {text}");
    text
}

fn build(cluster: &Cluster, version: &str, audience: &str) {
    cluster.draft_with_size(version, 1, 1_024);
    let what = format!("--component {COMPONENT} --release-version {version} --tree trees/{version}");
    run(cluster, &format!("release build {what} --plan plan.toml --out {version} {audience}"), 0);
    run(cluster, &format!("release sign {version} --key fleet/keys/release.key"), 0);
}

/// Whether each job succeeded.
fn publish_at_once(cluster: &Cluster, versions: [&str; 2]) -> [bool; 2] {
    std::thread::scope(|scope| {
        let publish = |version| scope.spawn(move || swell_at(cluster, &format!("release publish {version}")));
        versions.map(publish).map(|job| job.join().expect("no panic").status.success())
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_ring_gets_and_leaves_its_own_releases() {
    let mut cluster = cluster().await;
    let rivals = ["1a", "1b"];
    rivals.iter().for_each(|version| build(&cluster, version, ""));
    let published = publish_at_once(&cluster, rivals);
    assert_ne!(published[0], published[1], "one job wins, and the other is told");
    let first = rivals[usize::from(published[1])];
    cluster.wait_confirmed(first, &cluster.all_nodes()).await;

    build(&cluster, "2p", "--ring production");
    build(&cluster, "2s", "--ring staging");
    assert_eq!(publish_at_once(&cluster, ["2p", "2s"]), [true, true]);
    cluster.wait_confirmed("2p", PRODUCTION).await;
    cluster.wait_confirmed("2s", STAGING).await;

    let rollback = format!("rollback {COMPONENT} --key fleet/keys/release.key --yes");
    assert!(run(&cluster, &rollback, 2).contains("2s for ring staging"));
    cluster.fleet.machine(3).kill();
    run(&cluster, &format!("{rollback} --ring production"), 0);
    cluster
        .wait_until("production is back", async || {
            [1, 2].map(|index| cluster.active_version(index))
                == [Some(first.to_owned()), Some(first.to_owned())]
        })
        .await;
    build(&cluster, "3s", "--ring staging");
    run(&cluster, "release publish 3s", 0);
    cluster.wait_confirmed("3s", STAGING).await;
    cluster.fleet.start(3).expect("started again");
    cluster.wait_confirmed(first, PRODUCTION).await;

    let (node, socket) = (cluster.fleet.machines()[0].node(), cluster.fleet.machines()[0].socket());
    run(&cluster, &format!("fleet enrol {node} --ring production --socket {}", socket.display()), 0);
    let says_so = async || run(&cluster, "status", 0).contains("3s was released for other labels");
    cluster.wait_until("the machine says that it keeps its version", says_so).await;
    assert_eq!(cluster.active_version(0).as_deref(), Some("3s"));
}
