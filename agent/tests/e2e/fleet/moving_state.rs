//! Replicas with state move on request, from a machine that answers and from one that is lost.

use crate::support::{Fleet, until};

const MACHINES: [&str; 3] = ["b", "c", "d"];
const DEPLOY: &str = "deploy web --yes --plan plan.toml @a";

fn write_web(fleet: &Fleet, replicas: u16, trial_s: u16) {
    let plan = format!(
        "ladder = [{{ permille = 1000 }}]\nwhole_waves = true\nbeacon_ms = 500\nrevert_spread_s = 0\nbake_s = 0\ntrial_s = {trial_s}"
    );
    fleet.write("plan.toml", &plan);
    let run = "run = ['sh', '-c', 'cd $STATE_DIRECTORY; echo -n $(cat orders) >found; exec sleep 600']";
    let state = "[state]\nevery = '2s'\n[hooks]\nbackup = ['true']";
    fleet.write("web/component.toml", format!("name = 'web'\nreplicas = {replicas}\n{run}\n{state}"));
}

fn state(machine: &str, file: &str) -> String {
    format!("{machine}/data/state/web/{file}")
}

#[test]
#[ignore = "long"]
fn state_moves_with_its_replica_and_no_new_one_starts_on_what_stays_behind() {
    let mut fleet = Fleet::joined(&["a", "b", "c", "d"]);
    fleet.ok("fleet enrol a --labels reserved=desk @a");
    write_web(&fleet, 1, 2);
    fleet.ok(DEPLOY);
    let mut machines = MACHINES;
    machines.sort_by_key(|name| !fleet.path(&state(name, "found")).exists());
    let [first, second, third] = machines;
    fleet.write(&state(first, "orders"), "one");
    fleet.ok(&format!("component move web --to {second} --yes @a"));
    until("its state", || fleet.read(&state(second, "found")) == "one");
    fleet.says(&format!("component move web --to {second} --yes @a"), 0, &["already"]);

    // One move follows another at once, back to a machine whose replica may still be ending.
    fleet.write(&state(second, "orders"), "later");
    fleet.ok(&format!("component move web --to {first} --yes @a"));
    fleet.ok(&format!("component move web --to {second} --yes @a"));
    until("its state", || fleet.read(&state(second, "found")) == "later");

    let home = Some(vec![fleet.machine(second).node()]);
    let until_home = || {
        fleet.until_status("a", "its replica", |status| {
            let mut groups = status.node.placement.groups.iter();
            groups.any(|group| group.is_done && group.fixed == home && group.is_settled())
        });
    };
    // From this policy on, the signatures of removed keys are void.
    let old_key = fleet.ok("fleet key fleet/keys/release.key");
    fleet.ok(&format!("fleet rotate --new release --remove release={} @a", old_key.trim()));
    let old_key = fleet.ok("fleet key fleet/keys/operator.key");
    fleet.ok(&format!("fleet rotate --new operator --remove operator={} --agent none", old_key.trim()));
    // Only the agent says that there was a move, so sync signs nothing unasked.
    let policy = fleet.status("a").node.policy;
    fleet.says("fleet sync @a", 2, &[&format!("the move of web to {second}"), "--yes"]);
    // Without the new keys the move would end.
    let bundle = std::fs::read(fleet.path("fleet/fleet.bundle")).unwrap();
    fleet.write("colleague/fleet.bundle", bundle);
    fleet.says("fleet sync --dir colleague @a", 6, &[&format!("the move of web to {second} ends")]);
    assert_eq!(fleet.status("a").node.policy, policy);
    fleet.says("fleet sync --yes @a", 0, &["was signed again"]);
    fleet.ok("fleet rotate @a");
    until_home();
    fleet.says("fleet rotate --new operator --threshold operator=2 @a", 0, &["was signed again"]);
    until_home();

    fleet.ok("component remove web --yes --plan plan.toml @a");
    fleet.ok(DEPLOY);
    until_home();
    write_web(&fleet, 3, 2);
    fleet.says(&format!("{DEPLOY} --dry-run"), 0, &["has the state of an earlier replica"]);
    write_web(&fleet, 2, 2);
    fleet.ok(DEPLOY);
    assert!(fleet.path(&state(third, "found")).exists());

    fleet.write(&state(second, "orders"), "two");
    let now = Some(fleet.status("a").now_unix_ms);
    fleet.until_status(second, "a copy", |status| {
        status.membership.copies.iter().any(|copy| copy.unix_ms > now && copy.holders.len() == 2)
    });
    write_web(&fleet, 2, 600);
    fleet.ok(&format!("{DEPLOY} --force --detach --release-version slow"));
    until("a trial", || fleet.read(&state(second, "found")) == "two");
    fleet.destroy(second);
    let moving = format!("component move web --from {second} --to {first} --yes @a");
    fleet.says(&moving, 6, &["swell rollout abort "]);
    fleet.ok("rollout abort web --yes @a");
    fleet.ok(&moving);
    until("the copy of its state", || fleet.read(&state(first, "found")) == "two");
}

#[test]
#[ignore = "long"]
fn a_move_says_why_the_new_machine_will_not_start_on_its_data() {
    let fleet = Fleet::joined(&["a", "b", "c"]);
    fleet.ok("fleet enrol a --labels reserved=desk @a");
    write_web(&fleet, 1, 2);
    fleet.ok(DEPLOY);
    let target = if fleet.path(&state("b", "found")).exists() { "c" } else { "b" };
    let moving = format!("component move web --to {target} --yes @a");
    fleet.ok(&moving);
    fleet.until_status(target, "the end of its trial", |status| {
        status.node.components.iter().all(|component| component.installed.trial.is_none())
    });

    fleet.ok(&format!("component stop web @{target}"));
    std::fs::remove_dir_all(fleet.path(&state(target, ""))).unwrap();
    fleet.says(&format!("component start web @{target}"), 1, &["its data is missing"]);
    fleet.until_prints("status @a", "its data is missing");
    let remedy = format!("snapshot restore web --at now --machine {target}");
    fleet.says(&moving, 8, &[&format!("web stays down on {target}"), &remedy]);
    fleet.ok(&format!("{remedy} --yes @a"));
    until("its start", || fleet.run(&moving).status.success());
}
