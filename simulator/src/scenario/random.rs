//! Generates a scenario from a seed: size, links, plan, good and bad releases, faults, commands and liars.
//!
//! Each aspect and each fault has its own random stream, so dropping a fault or adding a kind of fault changes no other
//! draw.

use std::ops::RangeInclusive;

use groundswell_protocol::bounds::JURY_MAX;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::plan::{Plan, Rung};
use groundswell_protocol::version::AgentVersion;

use super::catalogue::release;
use super::families::{self, FAMILIES, FleetShape};
use super::links::{Bursts, ClassName, ClassSpec, Distance, LinkSpec, Reach};
use super::load::LoadSpec;
use super::releases::{HealthModel, ReleaseSpec, RequiredRelease};
use super::{Act, Goal, Group, Liar, Lie, Order, Scenario, Selector, Step, When, plan};
use crate::generator::Generator;

/// The class of small machines.
const EDGE: &str = "edge";
const PUBLISHED_MILLISECONDS: u64 = 4_000;
/// Fault limit for a small fleet; it grows by one each time the size doubles.
const FAULTS_MAX: u64 = 8;

/// Generates the scenario for `seed`, with a fleet size drawn from `sizes`.
pub fn generate(seed: u64, sizes: &RangeInclusive<u32>) -> Scenario {
    let root = Generator::new(seed).split("story", 0);
    let nodes = to_u32(root.split("size", 0).between(u64::from(*sizes.start()), u64::from(*sizes.end())));
    let gossip = !root.split("gossip", 0).chance(100);
    let mut scenario = Scenario {
        name: "random".to_owned(),
        about: format!("what seed {seed} brings"),
        nodes,
        nodes_min: 1,
        trials_at_once: 1,
        calendar: Default::default(),
        emergency: None,
        seed: Some(seed),
        limit_seconds: 3_600,
        goal: Goal::Completes(1),
        back_to: 0,
        installed: true,
        gossip,
        own_voters: false,
        links: links(root.split("links", 0)),
        load: LoadSpec::default(),
        groups: Vec::new(),
        classes: Vec::new(),
        plan: random_plan(root.split("plan", 0), gossip),
        releases: vec![release("1.0.0", 1), release("2.0.0", 2)],
        liars: liars(&root, nodes),
        steps: vec![step(PUBLISHED_MILLISECONDS, Act::Publish { release: 1, on: Selector::Node(0) })],
    };
    lay_out(&mut scenario, root.split("layout", 0));
    let health = health(root.split("health", 0), &scenario);
    scenario.releases[1].health = health;
    scenario.goal = match health {
        // A release that lies about its health looks good to everyone.
        HealthModel::Good | HealthModel::Lies => Goal::Completes(1),
        HealthModel::FailsOn(_) | HealthModel::FailsOnClass(_) => Goal::Ends(1),
        _ => Goal::Stops(1),
    };
    let most = FAULTS_MAX + u64::from((nodes / 8).checked_ilog2().unwrap_or(0));
    let zones = u32::try_from(scenario.zones().len()).unwrap_or(1);
    let fleet = FleetShape { nodes, zones, forgetful: forgetful(&root, &scenario) };
    for fault in 0..root.split("faults", 0).below(most) {
        scenario.steps.extend(draw_fault(&fleet, root.split("fault", fault)));
    }
    match root.split("turn", 0).below(8) {
        0 => add_successor(&mut scenario, root.split("successor", 0)),
        1 => add_operator(&mut scenario, root.split("operator", 0)),
        2 => add_thief(&mut scenario, root.split("thief", 0)),
        _ => {}
    }
    if root.split("other component", 0).chance(300) {
        add_component(&mut scenario, root.split("component", 0));
    }
    let removes_machines = |step: &Step| matches!(&step.act, Act::Fault(fault) if fault.removes_machines());
    let votes_failed = |liar: &Liar| matches!(liar.lie, Lie::Equivocates | Lie::DoubleVotes);
    let may_stop = scenario.steps.iter().any(removes_machines) || scenario.liars.iter().any(votes_failed);
    if let (Goal::Completes(release), true) = (scenario.goal, may_stop) {
        // A machine that vanishes on trial or falsely votes "failed" still counts against the release.
        scenario.goal = Goal::Ends(release);
    }
    if root.split("later agents", 0).chance(250) {
        for release in &mut scenario.releases[1..] {
            release.needs_agent = AgentVersion::PREVIOUS;
        }
    }
    scenario
}

pub(super) fn to_u32(wide: u64) -> u32 {
    u32::try_from(wide).unwrap_or(u32::MAX)
}

fn step(milliseconds: u64, act: Act) -> Step {
    Step { when: When::At(milliseconds), act }
}

fn links(mut draw: Generator) -> LinkSpec {
    let lossy = draw.chance(500);
    let loss = to_u32(draw.below(150));
    let latency_max_micros = draw.between(1_000, 300_000);
    let jitter_micros = draw.between(0, 50_000);
    let bursting = draw.chance(200);
    let begin = draw.between(1, 20);
    let end = draw.between(50, 300);
    let damaging = draw.chance(150);
    let damage = to_u32(draw.between(1, 50));
    let reordering = draw.chance(300);
    let reordered = to_u32(draw.below(300));
    LinkSpec {
        loss_permille: if lossy { loss } else { 0 },
        latency_max_micros,
        jitter_micros,
        bursts: bursting.then(|| Bursts { begin: to_u32(begin), end: to_u32(end), loss: 900 }),
        damage_permille: if damaging { damage } else { 0 },
        late_permille: if reordering { reordered } else { 0 },
        ..LinkSpec::default()
    }
}

/// Sometimes splits the fleet into two distant regions, or adds small machines behind routers.
fn lay_out(scenario: &mut Scenario, mut draw: Generator) {
    let far = Distance(draw.between(20_000, 200_000));
    let near = Distance(0);
    let apart = draw.chance(300);
    let small = draw.chance(300);
    let reach = if draw.chance(500) { Reach::Zone } else { Reach::Nobody };
    let up = draw.between(20_000, 2_000_000);
    if !apart && !small {
        return;
    }
    let group = |nodes, zone: &str, class: &str| {
        let zone = zone.to_owned();
        let class = class.to_owned();
        Group { nodes, zone, class, ..Group::default_for(0) }
    };
    let second = if small { EDGE } else { "server" };
    scenario.groups = vec![
        group(7, "near", "server"),
        group(3, "near", second),
        group(7, "far", "server"),
        group(3, "far", second),
    ];
    if apart {
        scenario.links.distances = vec![vec![near, far], vec![far, near]];
    }
    if small {
        let name = ClassName::new(EDGE).expect("BUG: a constant name is valid");
        scenario.classes = vec![ClassSpec { name, up_bytes: Some(up), down_bytes: Some(4 * up), reach }];
    }
}

/// A demo-speed plan with a random ladder and timing.
fn random_plan(mut draw: Generator, gossip: bool) -> Plan {
    let ladders: [&[Rung]; 5] = [
        &[Rung::Nodes(1), Rung::Nodes(4), Rung::Nodes(16), Rung::Permille(500)],
        &[Rung::Nodes(1), Rung::Permille(250), Rung::Permille(500)],
        &[Rung::Nodes(2), Rung::Nodes(3), Rung::Nodes(5), Rung::Nodes(8)],
        &[Rung::Permille(100)],
        &[Rung::Permille(1000)],
    ];
    // Favour the first ladder, which is the default.
    let ladder = if draw.chance(500) { 0 } else { draw.index(ladders.len()) };
    let mut plan = Plan {
        ladder: ladders[ladder].to_vec(),
        trial_s: to_u32(draw.between(3, 10)),
        bake_s: to_u32(draw.between(0, 8)),
        ..plan()
    };
    if !gossip {
        // Without gossip, beacons travel only as fast as syncs.
        plan.beacon_ms = 60_000;
    }
    plan
}

fn health(mut draw: Generator, scenario: &Scenario) -> HealthModel {
    let plan = &scenario.plan;
    let trial = u64::from(plan.trial_s) * 1000;
    let bake = u64::from(plan.bake_s) * 1000;
    match draw.below(20) {
        0 | 1 => HealthModel::FailsAfter(draw.between(0, trial - 1_000)),
        // Two probes must fail, and the vote must arrive, before the bake is over.
        2 if bake >= 2_000 => HealthModel::FailsAfter(draw.between(trial + 500, trial + bake - 1_500)),
        3 | 4 => HealthModel::CrashesHost(draw.between(500, trial - 500)),
        5 => HealthModel::FailsOn(to_u32(draw.between(10, 400))),
        6 => HealthModel::FailsAtBoot,
        7 => HealthModel::Leaks(draw.between(500, trial / 2)),
        8 => {
            scenario.classes.first().map_or(HealthModel::Good, |class| HealthModel::FailsOnClass(class.name))
        }
        9 => HealthModel::Lies,
        _ => HealthModel::Good,
    }
}

/// How many jurors may lie.
fn liars_max(nodes: u32) -> u64 {
    let jury = nodes.min(u32::try_from(JURY_MAX).unwrap_or(u32::MAX));
    u64::from(jury.saturating_sub(1) / 3)
}

/// Liars, fewer than a third of the jury.
fn liars(root: &Generator, nodes: u32) -> Vec<Liar> {
    let mut draw = root.split("liars", 0);
    let most = liars_max(nodes);
    if !draw.chance(200) || most == 0 {
        return Vec::new();
    }
    let count = draw.between(1, most);
    let mut liars: Vec<Liar> = Vec::new();
    for liar in (0..count).filter_map(|which| families::liar(&mut root.split("liar", which), nodes)) {
        if liars.iter().all(|other| other.who != liar.who) {
            liars.push(liar);
        }
    }
    liars
}

/// Picks the machines that may be restored from an old image. The publisher is excluded, as it may hold the only copy
/// of the release. They count towards the liar limit, because recovering what one signed relies on a third of the
/// electors.
fn forgetful(root: &Generator, scenario: &Scenario) -> Vec<u32> {
    let mut positions: Vec<u32> = (1..scenario.nodes).collect();
    root.split("forgetful", 0).shuffle(&mut positions);
    let most = liars_max(scenario.nodes).saturating_sub(scenario.liars.len() as u64);
    positions.truncate(usize::try_from(most).unwrap_or(usize::MAX));
    positions
}

fn draw_fault(fleet: &FleetShape, mut draw: Generator) -> Vec<Step> {
    let family = &FAMILIES[draw.index(FAMILIES.len())];
    (family.draw)(&mut draw, fleet)
}

/// Publishes a third release at a random time and makes it the goal.
fn add_successor(scenario: &mut Scenario, mut draw: Generator) {
    scenario.releases.push(release("3.0.0", 3));
    let at = draw.between(PUBLISHED_MILLISECONDS + 100, 90_000);
    let on = 1.min(scenario.nodes - 1);
    scenario.steps.push(step(at, Act::Publish { release: 2, on: Selector::Node(on) }));
    // A liar may withhold the only copy.
    let may_withhold = scenario.liars.iter().any(|liar| liar.who == Selector::Node(on));
    scenario.goal = if may_withhold { Goal::Ends(2) } else { Goal::Completes(2) };
}

/// Releases a second component at about the same time, to be trialled in parallel or in turn. It may be required by the
/// main release, or be unhealthy.
fn add_component(scenario: &mut Scenario, mut draw: Generator) {
    let at = draw.between(1_000, 3 * PUBLISHED_MILLISECONDS);
    let trial_s = to_u32(draw.between(1, 90));
    let required = draw.chance(300);
    let bad = draw.chance(300);
    let index = scenario.releases.len();
    let health =
        if bad && !required { HealthModel::FailsAfter(draw.between(0, 10_000)) } else { HealthModel::Good };
    let component = ComponentName::new("data").expect("BUG: a constant name is valid");
    scenario.releases.push(ReleaseSpec {
        component: component.clone(),
        trial_s: Some(trial_s),
        health,
        ..release("data-1", 1)
    });
    scenario.steps.push(step(at, Act::Publish { release: index, on: Selector::Node(0) }));
    if required {
        scenario.releases[1].requires = Some(RequiredRelease { component, sequence: 1 });
    }
    if draw.chance(500) {
        scenario.trials_at_once = 2;
    }
}

/// Publishes a release with a higher sequence but too few valid signatures.
fn add_thief(scenario: &mut Scenario, mut draw: Generator) {
    let mut forged = release("9.9.9", 9);
    forged.signed = false;
    forged.thief = families::thief(&mut draw);
    let on = Selector::Node(to_u32(draw.below(u64::from(scenario.nodes))));
    let at = draw.between(PUBLISHED_MILLISECONDS + 500, 60_000);
    scenario.steps.push(step(at, Act::Publish { release: scenario.releases.len(), on }));
    scenario.releases.push(forged);
}

/// Adds a pause and resume, or a stop, at a random time.
fn add_operator(scenario: &mut Scenario, mut draw: Generator) {
    let at = draw.between(PUBLISHED_MILLISECONDS + 100, 60_000);
    let command = |order| Act::Command { release: 1, order };
    if draw.chance(500) {
        let pause = draw.between(1_000, 60_000);
        scenario.steps.push(step(at, command(Order::Pause)));
        scenario.steps.push(Step { when: When::After(pause), act: command(Order::Resume) });
    } else {
        scenario.steps.push(step(at, command(Order::Stop)));
        // The rollout may already have ended by then.
        scenario.goal = Goal::Ends(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_scenarios_are_valid_at_every_size() {
        for seed in 0..300 {
            for sizes in [1..=1, 4..=12, 50..=100] {
                let scenario = generate(seed, &sizes);
                assert_eq!(scenario.check(), Ok(()), "seed {seed}");
                assert!(sizes.contains(&scenario.nodes));
            }
        }
    }

    #[test]
    fn liars_are_fewer_than_a_third_of_the_jury() {
        for seed in 0..300 {
            let scenario = generate(seed, &(1..=40));
            assert!(scenario.liars.len() * 3 < scenario.nodes as usize, "seed {seed}");
        }
    }

    #[test]
    fn dropping_a_fault_changes_no_other_draw() {
        let root = Generator::new(9).split("story", 0);
        let fleet = FleetShape { nodes: 9, zones: 4, forgetful: vec![3, 4] };
        let drawn = |fault| draw_fault(&fleet, root.split("fault", fault));
        let all: Vec<Step> = (0..12).flat_map(drawn).collect();
        for gone in 0..12 {
            let fewer: Vec<Step> = (0..12).filter(|fault| *fault != gone).flat_map(drawn).collect();
            let mut left = all.iter();
            assert!(fewer.iter().all(|step| left.any(|other| other == step)), "other steps are unchanged");
        }
    }

    #[test]
    fn seeds_cover_every_kind_of_fault_lie_and_release() {
        let scenarios: Vec<Scenario> = (0..2_000).map(|seed| generate(seed, &(7..=12))).collect();
        let text: String = scenarios.iter().map(crate::scenario::file::write).collect();
        for word in [
            "cut = ",
            "clog = ",
            "weather = ",
            "bad-disk = ",
            "bad-clock = ",
            "freeze = ",
            "wipe = ",
            "churn = ",
            "attrition = ",
            "crash-point = ",
            "eclipse = ",
            "other-version = ",
            "one-way = true",
            "damage = ",
            "bursts = ",
            "snapshot = ",
            "restore = ",
            "distances = ",
            "reach = ",
            "fails-at-boot",
            "leaks = ",
            "fails-on-class",
            "\"lies\"",
            "thief = ",
            "needs-agent = ",
            "cries-stop",
            "floods",
            "withholds",
            "forges",
            "equivocates",
            "replays",
            "double-votes",
            "spams",
            "eclipses",
            "colludes",
            "leads-early",
            "leads-too-far",
            "leads-nowhere",
        ] {
            assert!(text.contains(word), "no seed generates {word}");
        }
    }
}
