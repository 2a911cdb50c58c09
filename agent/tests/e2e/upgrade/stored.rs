//! Today's agents start from the data of the released versions.
//!
//! Each archive in `data` was written by the agents of the commit in its name, and holds keys that serve only here.
//!
//! | commit | what its fleet has |
//! |---|---|
//! | 80d997b | four releases of `web` |
//! | f5ae978 | a service with state and snapshots, its settings with a secret, a killed flag, the history |
//! | 4af88e73 | three members and a device that have joined, names and an own label, `web` behind the proxy with a migration, a task and state, `pool` with two replicas, a drain, a silence, an export |
//! | b2c77f6d | see `stored_applications.rs` |
//! | 5bcf8e8b | see `stored_environments.rs` |

use groundswell_lab::demo::publisher::{Draft, build_and_sign, publish_to_agent};
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::trust::manifest::ComponentKind;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::version::AgentVersion;
use rustix::process::Signal;

use super::{get, unpack};
use crate::rollouts::trees;
use crate::support::{Fleet, block_on, component, read, runner_line, until};

/// The always-on machines in the archive 4af88e73. Its device is `m4`.
const MEMBERS: [&str; 3] = ["m1", "m2", "m3"];

/// The stored `agent.toml` has the paths and ports of the computer that wrote it.
fn start_with_components(fleet: &mut Fleet, components: &[&str]) {
    for index in fleet.all() {
        fleet.configure(index, &components.iter().map(|name| component(name)).collect::<String>());
    }
    fleet.start_all();
}

#[test]
fn agents_start_from_first_version_data_and_install_a_new_release() {
    // In the archive, `web` 4.0 is confirmed everywhere, after three earlier rollouts.
    let mut fleet = unpack("80d997b", &["n01", "n02", "n03"]);
    start_with_components(&mut fleet, &["web"]);
    for index in fleet.all() {
        let status = fleet.until_status(index, "its start", |status| status.node.boot > 0).node;
        let anchors = status.components.iter().filter_map(|component| component.installed.anchor.as_ref());
        assert_eq!(Vec::from_iter(anchors.map(|slot| slot.version.as_str())), ["4.0"]);
        let rollouts = status.rollouts.iter().map(|rollout| (rollout.version.as_str(), rollout.ending));
        assert_eq!(Vec::from_iter(rollouts), [("4.0", Some(Ending::Done))]);
        assert!(status.rollouts.iter().all(|rollout| rollout.votes.iter().any(|vote| vote.state.is_some())));
        assert!(status.boot > 1 && status.ended.len() == 3, "{status:#?}");
    }

    trees::write(&fleet.path("5.0"), "5.0", 10_000);
    let draft = Draft {
        component: ComponentName::new("web").expect("a name"),
        kind: ComponentKind::Application,
        version: "5.0".to_owned(),
        tree: fleet.path("5.0"),
        from: vec![fleet.path("releases/4.0")],
        sequence: 5,
        plan: Plan { trial_s: 3, ..trees::plan() },
        needs_agent: AgentVersion::FIRST,
        out: fleet.path("release-5.0"),
    };
    let release = build_and_sign(&fleet.directory(), &draft).expect("a release of the old keys");
    block_on(publish_to_agent(&release, &fleet.client(0))).expect("published");
    fleet.until_confirmed("web", "5.0");
}

#[test]
fn a_service_of_the_second_version_starts_with_its_state_and_secret_and_goes_on() {
    // At each start, `web` appends its version and secret to `starts`. In the archive, that ends with versions 2 and 3.
    let mut fleet = unpack("f5ae978", &["m1", "m2", "m3"]);
    start_with_components(&mut fleet, &["site", "flags", "web"]);
    let have_started = |last_lines: &str| {
        fleet.machines().iter().all(|machine| read(machine.data("state/web/starts")).ends_with(last_lines))
    };
    until("the service's next start", || have_started("2 first-value\n3 first-value\n3 first-value\n"));
    fleet.until_confirmed("web", "3.0");
    for index in fleet.all() {
        assert_eq!(fleet.status(index).node.kills.len(), 1);
    }
    fleet.ok("history verify");
    fleet.ok("snapshot verify web");
    // The stored policy expires one day.
    fleet.ok("fleet rotate @m1");

    // On a busy host, the stored trial is over before the first probe.
    fleet.write("plan.toml", fleet.read("plan.toml").replace("trial_s = 1", "trial_s = 5"));
    fleet.write("v3/server", fleet.read("v3/server").replace("\"3 ", "\"4 "));
    let build = "release build --component web --release-version 4.0 --tree v3 --plan plan.toml --from r-3.0 --out r-4.0";
    fleet.says(build, 6, &["its data would change its owner"]);
    // Writing it names the tests' user.
    fleet.write("v3/component.toml", fleet.read("v3/component.toml"));
    fleet.ok(build);
    fleet.sign_and_publish("r-4.0", "");
    fleet.until_confirmed("web", "4.0");
    assert!(have_started("4 first-value\n"));
    fleet.ok("history verify");
}

#[test]
fn a_deployed_fleet_of_the_third_version_is_as_it_was_and_takes_the_next_deployment() {
    let mut fleet = unpack("4af88e73", &["m1", "m2", "m3", "m4"]);
    adapt_to_this_computer(&fleet);
    start_and_check_services(&mut fleet);
    check_stored_decisions(&fleet);
    use_task_snapshot_and_export(&mut fleet);
    deploy_next_version(&fleet);
}

/// Replaces the stored ports and runner.
fn adapt_to_this_computer(fleet: &Fleet) {
    for (number, machine) in (1..).zip(fleet.machines()) {
        // It names the computer that wrote the data, and elsewhere the agent would take itself for a clone.
        std::fs::remove_file(machine.data("machine.json")).expect("removed");
        machine.edit(&format!("/{}", 7000 + number), &format!("/{}", machine.link.port()));
        machine.edit(&format!("127.0.0.1:{}", 8080 + number), &machine.service().to_string());
        for name in ["web", "pool"] {
            machine.edit(&format!("name = \"{name}\"\n"), &format!("name = '{name}'\n{}", runner_line()));
        }
        machine.prepend(&format!("bootstrap = {:?}", fleet.bootstrap()));
    }
}

/// In the archive, `web` has noted versions 1 and 2 in `starts`, and `pool` runs on m1 and m2.
fn start_and_check_services(fleet: &mut Fleet) {
    for name in MEMBERS {
        fleet.start(name);
    }
    for machine in MEMBERS.map(|name| fleet.machine(name)) {
        assert_eq!(until("an answer", || get(machine.service(), "/version")), "2");
        assert_eq!(read(machine.data("state/web/starts")), "1\n2\n2\n");
    }
    fleet.start("m4");
    fleet.until_prints("status @m1", "devices 1 of 1 on");
    until("the replicas where they were", || {
        let runs_pool = |name: &str| {
            fleet
                .status(name)
                .services
                .iter()
                .any(|service| service.component.as_str() == "pool" && service.running)
        };
        MEMBERS.map(runs_pool) == [true, true, false]
    });
}

/// In the archive, an operator has scaled `pool`, drained m3, run a task and set a silence.
fn check_stored_decisions(fleet: &Fleet) {
    fleet.says("status --all @m1", 0, &["2 of 2 by an operator", "drained m3: a trial"]);
    fleet.says("fleet show", 0, &["m2 375ce9bb", "server yes disk=ssd", "kiosk no swell/role=device"]);
    // The silence itself has ended by now.
    fleet.says("history @m1", 0, &["asked for the task hello", "are silenced until"]);
}

/// The stored export holds `web` 2, which the fleet runs.
fn use_task_snapshot_and_export(fleet: &mut Fleet) {
    fleet.says("component task web hello --machine m2 @m1", 0, &["hello"]);
    fleet.ok("snapshot verify web @m1");
    fleet.stop("m4", Signal::TERM);
    fleet.says("release import stick/web-2.swell @m1", 0, &["runs here already"]);
}

/// Deploys `web` 3, which must keep the state and the history.
fn deploy_next_version(fleet: &Fleet) {
    // The stored policy expires one day.
    fleet.ok("fleet rotate @m1");
    fleet.write("web/version", "3");
    // Each member has state of its own, so a migration would reach only one.
    fleet.write("web/component.toml", fleet.read("web/component.toml").replace("migrate", "before_switch"));
    let deploy = "deploy web --yes --plan plan.toml --release-version 3 --class server @m1";
    fleet.says(deploy, 6, &["from = \"environment\"", "from = \"everyone\"", "trusted_proxies = []"]);
    let definition = fleet.read("web/component.toml").replace("8080,", "8080, from = 'everyone',");
    fleet.write("web/component.toml", format!("trusted_proxies = []\n{definition}"));
    fleet.ok(deploy);
    fleet.until_confirmed("web", "3");
    for machine in MEMBERS.map(|name| fleet.machine(name)) {
        assert_eq!(get(machine.service(), "/version").as_deref(), Some("3"));
        assert_eq!(read(machine.data("state/web/starts")), "1\n2\n2\n3\n");
        fleet.ok(&format!("history verify @{}", machine.name()));
    }
}
