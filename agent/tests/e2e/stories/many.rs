//! Many components roll out side by side, with the default settings and the default plan.

use std::time::{Duration, Instant};

use groundswell_lab::demo::publisher::{Draft, build_and_sign, publish_to_agent};
use groundswell_protocol::facts::VoteState;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::trust::manifest::ComponentKind;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::plan::{Plan, Rung};
use groundswell_protocol::trust::probe::{Probe, ProbeAction};
use groundswell_protocol::version::AgentVersion;
use groundswell_release::plan_file::{self, defaults};

use crate::support::{Fleet, Machine, block_on, component};

const GOAL: Duration = Duration::from_secs(600);
/// Its second release ends a few seconds into the trial, among its neighbours' trials.
const BAD: &str = "c005";

fn setting(name: &str, default: usize) -> usize {
    std::env::var(name).map_or(default, |number| number.parse().expect("a number"))
}

fn name_of(number: usize) -> String {
    format!("c{number:03}")
}

/// Every fifth is a service. The others are files, so that one computer can hold the fleet.
fn is_service(number: usize) -> bool {
    number.is_multiple_of(5)
}

fn section(number: usize) -> String {
    let run = if is_service(number) { "run = ['sh', 'server']" } else { "" };
    component(&name_of(number)) + run
}

/// Releases all components, and returns how long it took until every agent runs what it should.
fn release_all(fleet: &Fleet, count: usize, sequence: u64, plan: &Plan) -> Duration {
    let is_bad = |name: &str| name == BAD && sequence == 2;
    let build = |number: usize| {
        let name = &name_of(number);
        let tree = fleet.path(&format!("{name}-{sequence}"));
        std::fs::create_dir(&tree).expect("a tree");
        let server = if is_bad(name) { "sleep 5; exit 1" } else { "exec sleep 3600" };
        std::fs::write(tree.join("server"), format!("# {name} {sequence}\n{server}")).expect("written");
        let probes = is_service(number).then(|| Probe::new(ProbeAction::Process)).into_iter().collect();
        let draft = Draft {
            component: ComponentName::new(name).expect("a name"),
            kind: ComponentKind::Application,
            version: sequence.to_string(),
            out: tree.with_extension("release"),
            tree,
            from: Vec::new(),
            sequence,
            plan: Plan { probes, ..plan.clone() },
            needs_agent: AgentVersion::FIRST,
        };
        build_and_sign(&fleet.directory(), &draft).expect("a release")
    };
    let releases: Vec<_> = (1..=count).map(build).collect();
    let began = Instant::now();
    for release in &releases {
        block_on(publish_to_agent(release, &fleet.client(0))).expect("published");
    }
    loop {
        let mut left = Vec::new();
        for status in fleet.machines().iter().map(Machine::status) {
            let Some(status) = status else {
                left.push("no answer".to_owned());
                continue;
            };
            for release in &releases {
                let name = &release.manifest().component;
                let rollout = status.node.rollouts.iter().find(|one| one.rollout == release.rollout());
                let (ending, runs) =
                    if is_bad(name.as_str()) { (Ending::Stopped, 1) } else { (Ending::Done, sequence) };
                let votes = || rollout.iter().flat_map(|rollout| &rollout.votes);
                let is_blamed = votes().any(|vote| matches!(vote.state, Some(VoteState::Failed(_))));
                assert!(is_bad(name.as_str()) || !is_blamed, "{name} was blamed: {rollout:?}");
                let installed = status
                    .node
                    .components
                    .iter()
                    .find(|one| one.component == *name)
                    .map(|one| &one.installed);
                let active = installed
                    .filter(|installed| installed.trial.is_none())
                    .and_then(|installed| installed.active.as_ref());
                if rollout.and_then(|rollout| rollout.ending) != Some(ending)
                    || active.is_none_or(|slot| slot.version != runs.to_string())
                {
                    left.push(format!(
                        "{name} {:?}",
                        rollout.map(|rollout| (rollout.my_stage, rollout.hold, rollout.ending))
                    ));
                }
            }
        }
        if left.is_empty() {
            return began.elapsed();
        }
        assert!(began.elapsed() < GOAL, "{} are left: {:?}", left.len(), &left[..left.len().min(20)]);
        std::thread::sleep(Duration::from_secs(5));
    }
}

/// `SWELL_AGENTS` and `SWELL_COMPONENTS` make it smaller.
#[test]
#[ignore = "measurement"]
fn a_hundred_components_roll_out_in_ten_minutes_and_only_the_bad_one_is_stopped() {
    let agents = setting("SWELL_AGENTS", 12);
    let count = setting("SWELL_COMPONENTS", 100).max(5);
    let fleet = Fleet::running(agents, &(1..=count).map(section).collect::<String>());

    let at_once = Plan { ladder: vec![Rung::Permille(1_000)], trial_s: 1, bake_s: 0, ..Plan::default() };
    let first = release_all(&fleet, count, 1, &at_once);
    println!("installed {count} components on {agents} agents in {first:.0?}");
    let mut plan =
        defaults::default_plan(&plan_file::Fleet::of_size(agents.try_into().expect("a small fleet")));
    plan.judge_by(defaults::JUDGE_BY_PROBES);
    let took = release_all(&fleet, count, 2, &plan);
    let counters: Vec<_> =
        fleet.machines().iter().filter_map(Machine::status).map(|status| status.counters).collect();
    println!(
        "updated them in {took:.0?}, with trials of {} s and bakes of {} s; an agent used at most {:?} ms of CPU and {:?} bytes",
        plan.trial_s,
        plan.bake_s,
        counters.iter().map(|one| one.cpu_ms).max().unwrap_or(0),
        counters.iter().map(|one| one.resident_bytes).max().unwrap_or(0),
    );
    assert!(took < GOAL);
}
