//! Current agents must start from the on-disk data of the released versions.
//!
//! Each archive in `tests/data` was written by three agents of the commit in its name, and holds test-only keys. That
//! of 80d997b has four releases of `web`. That of f5ae978 has a service with state and snapshots, its settings with a
//! secret, a killed flag and the history.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use groundswell_lab::demo::machine::{ComponentSection, Machine, shut_down_all};
use groundswell_lab::demo::publisher::{Draft, blocking, build_and_sign, publish_to_agent};
use groundswell_protocol::node::record::{Ending, SlotRecord};
use groundswell_protocol::node::status::Status;
use groundswell_protocol::trust::manifest::ComponentKind;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::fleet::FleetDirectory;
use groundswell_tests::binary::swell;
use groundswell_tests::permit::FleetPermit;
use groundswell_tests::source_tree::workspace;
use groundswell_tests::trees;

const TIMEOUT: Duration = Duration::from_secs(90);

fn unpack(commit: &str, directory: &Path) {
    let packed = std::fs::File::open(workspace().join(format!("tests/data/fleet-{commit}.tar.xz")))
        .expect("the archive");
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
    unpack("80d997b", directory.path());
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

#[tokio::test]
async fn a_service_of_the_second_version_starts_with_its_state_and_secret_and_goes_on() {
    let _permit = FleetPermit::acquire();
    let directory = tempfile::Builder::new().prefix("gsw-").tempdir().expect("a directory");
    let top = directory.path();
    unpack("f5ae978", top);
    let sections = ["site", "flags", "web"]
        .map(|name| ComponentSection { name: name.to_owned(), ..ComponentSection::default() });
    let mut machines = ["m1", "m2", "m3"].map(|name| Machine::new(top, name).expect("a machine"));
    let bootstrap: Vec<String> = machines.iter().map(Machine::peer_address).collect();
    for machine in &mut machines {
        let file = machine.agent_file(&top.join("fleet/fleet.bundle"), bootstrap.clone(), sections.to_vec());
        machine.configure(&file).expect("configured");
        let config = machine.directory().join("agent.toml");
        let text = std::fs::read_to_string(&config).expect("read") + "runner = 'agent'\n";
        std::fs::write(config, text).expect("written");
        machine.start(swell()).expect("started");
    }
    let run = |line: &str| {
        let mut command = Command::new(swell());
        command.args(line.split(' ')).current_dir(top).env("SWELL_SOCKET", machines[0].socket());
        let output = command.output().expect("swell runs");
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    let has = |status: &Status, component: &str, is_meant: &dyn Fn(&SlotRecord) -> bool| {
        let found = status.components.iter().find(|one| one.component.as_str() == component);
        found.and_then(|one| one.installed.anchor.as_ref()).is_some_and(is_meant)
    };
    let starts =
        |machine: &Machine| std::fs::read_to_string(machine.data().join("state/web/starts")).expect("state");
    let have_started = |so: &str| machines.iter().all(|machine| starts(machine).ends_with(so));

    let before = wait_until(&machines, "the service has started again", |status| {
        status.members.iter().filter(|member| member.linked).count() == 2
            && have_started("2 first-value\n3 first-value\n3 first-value\n")
    });
    for status in before.await {
        assert!(has(&status, "web", &|slot| slot.version == "3.0") && status.kills.len() == 1, "{status:#?}");
    }
    run("history verify");
    run("snapshot verify web");
    // The stored policy expires one day.
    run(&format!("fleet rotate --socket {}", machines[0].socket().display()));

    let server = std::fs::read_to_string(top.join("v3/server")).expect("read");
    std::fs::write(top.join("v3/server"), server.replace("\"3 ", "\"4 ")).expect("written");
    run(
        "release build --component web --release-version 4.0 --tree v3 --plan plan.toml --from r-3.0 --out r-4.0",
    );
    run("release sign r-4.0 --key fleet/keys/release.key");
    run("release publish r-4.0");
    wait_until(&machines, "4.0 is everywhere", |status| has(status, "web", &|slot| slot.version == "4.0"))
        .await;
    assert!(have_started("4 first-value\n"));
    run("history verify");
    shut_down_all(&mut machines);
}
