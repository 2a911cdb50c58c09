//! Current agents must start from the on-disk data of the first released version.
//!
//! `tests/data/fleet-80d997b.tar.xz` was written by agents of commit 80d997b. It holds three machines after four
//! releases of `web`, and the fleet's test-only keys.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use groundswell_lab::demo::machine::{ComponentSection, Machine, shut_down_all};
use groundswell_lab::demo::publisher::{Draft, blocking, build_and_sign, publish_to_agent};
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::Status;
use groundswell_protocol::trust::manifest::ComponentKind;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::fleet::FleetDirectory;
use groundswell_tests::binary::{swell, workspace};
use groundswell_tests::permit::FleetPermit;
use groundswell_tests::trees;

const TIMEOUT: Duration = Duration::from_secs(90);

fn unpack(directory: &Path) {
    let packed =
        std::fs::File::open(workspace().join("tests/data/fleet-80d997b.tar.xz")).expect("the archive");
    let mut tar =
        Command::new("tar").arg("-x").arg("-C").arg(directory).stdin(Stdio::piped()).spawn().expect("tar");
    let mut unpacked = liblzma::read::XzDecoder::new(packed);
    std::io::copy(&mut unpacked, &mut tar.stdin.take().expect("a pipe")).expect("unpacked");
    assert!(tar.wait().expect("tar ends").success());
}

/// Waits until every agent's status satisfies `condition`.
async fn wait_until(machines: &[Machine], what: &str, condition: impl Fn(&Status) -> bool) -> Vec<Status> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let mut statuses = Vec::new();
        for machine in machines {
            statuses.extend(machine.client().status().await.ok().map(|status| status.node));
        }
        if statuses.len() == machines.len() && statuses.iter().all(&condition) {
            return statuses;
        }
        assert!(Instant::now() < deadline, "timed out: {what}\n{statuses:#?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

fn runs(status: &Status, version: &str) -> bool {
    let anchors = status.components.iter().filter_map(|component| component.installed.anchor.as_ref());
    anchors.map(|slot| slot.version.as_str()).eq([version])
}

#[tokio::test]
async fn agents_start_from_first_version_data_and_install_a_new_release() {
    let _permit = FleetPermit::acquire();
    let directory = tempfile::Builder::new().prefix("gsw-").tempdir().expect("a directory");
    unpack(directory.path());
    let fleet = FleetDirectory::at(&directory.path().join("fleet"));
    let web = ComponentSection { name: "web".to_owned(), ..ComponentSection::default() };
    let names = ["n01", "n02", "n03"];
    let mut machines = names.map(|name| Machine::new(directory.path(), name).expect("a machine"));
    let bootstrap: Vec<String> = machines.iter().map(Machine::peer_address).collect();
    for machine in &mut machines {
        let file = machine.agent_file(&fleet.bundle_path(), bootstrap.clone(), vec![web.clone()]);
        machine.configure(&file).expect("configured");
        machine.start(swell()).expect("started");
    }

    let before = wait_until(&machines, "all know each other and sign", |status| {
        status.members.iter().filter(|member| member.linked).count() == 2 && status.boot > 0
    });
    for status in before.await {
        assert!(runs(&status, "4.0"), "{:#?}", status.components);
        let rollouts = status.rollouts.iter().map(|rollout| (rollout.version.as_str(), rollout.ending));
        let rollouts: Vec<_> = rollouts.collect();
        assert_eq!(rollouts, [("4.0", Some(Ending::Done))]);
        assert!(status.rollouts.iter().all(|rollout| rollout.votes.iter().any(|vote| vote.state.is_some())));
        assert!(status.boot > 1 && status.ended.len() == 3, "{status:#?}");
    }

    let tree = directory.path().join("5.0");
    trees::write(&tree, "5.0", 10_000);
    let draft = Draft {
        component: ComponentName::new("web").expect("a name"),
        kind: ComponentKind::Application,
        version: "5.0".to_owned(),
        tree,
        from: vec![directory.path().join("releases/4.0")],
        sequence: 5,
        plan: trees::plan(),
        needs_agent: AgentVersion::FIRST,
        out: directory.path().join("release-5.0"),
    };
    let release = blocking(move || build_and_sign(&fleet, &draft)).await.expect("a release of the old keys");
    publish_to_agent(&release, &machines[0].client()).await.expect("published");
    wait_until(&machines, "5.0 is everywhere", |status| runs(status, "5.0")).await;
    shut_down_all(&mut machines);
}
