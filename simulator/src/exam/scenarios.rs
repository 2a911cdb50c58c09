//! The exam's scenarios: random ones, extended with rare situations that the generator does not produce.

use std::ops::RangeInclusive;

use groundswell_protocol::trust::plan::Plan;

use crate::generator::Generator;
use crate::scenario::catalogue::release;
use crate::scenario::links::LinkSpec;
use crate::scenario::releases::{HealthModel, RequiredRelease};
use crate::scenario::{
    Act, Count, Goal, Group, Liar, Lie, Order, Scenario, Selector, Step, When, plan, random,
};

/// All faults of a random scenario have ended by this time.
const FAULTS_END_MILLISECONDS: u64 = 125_000;
/// Default minimum and maximum machines per scenario.
pub const SIZES: (u32, u32) = (4, 12);

pub fn generate(seed: u64) -> Scenario {
    generate_sized(seed, &(SIZES.0..=SIZES.1))
}

pub fn generate_sized(seed: u64, sizes: &RangeInclusive<u32>) -> Scenario {
    let mut scenario = random::generate(seed, sizes);
    let mut rng = Generator::new(seed).split("exam", 0);
    match rng.below(19) {
        0 => forger(&mut scenario, &mut rng),
        1 => duplicate_sequence(&mut scenario, &mut rng),
        2 => unsigned(&mut scenario, &mut rng),
        3 | 14 => attrition(&mut scenario, &mut rng),
        4 => leader_lost(&mut scenario),
        5 => isolated_subset(&mut scenario),
        6 => latecomer(&mut scenario, &mut rng),
        7 => rapid_releases(&mut scenario, &mut rng),
        8 => older_release(&mut scenario),
        9 => pause(&mut scenario, &mut rng),
        10 => abort(&mut scenario, &mut rng),
        11 => promote(&mut scenario, &mut rng),
        12 => duplicate_of_retired(&mut scenario, &mut rng),
        15 => overtaken(&mut scenario, &mut rng),
        13 => first_release_stopped(&mut scenario, &mut rng),
        16 => zone_outage(&mut scenario, &mut rng),
        _ => {}
    }
    if seed % 64 == KEY_THEFT_REMAINDER {
        key_theft(&mut scenario, &mut rng);
    }
    if let Some(goal) = scenario.releases.get(1)
        && goal.requires.as_ref().is_some_and(|required| !is_released(&scenario, required))
    {
        scenario.releases[1].requires = None;
    }
    scenario
}

/// Whether any step publishes the required component. Some variations replace all generated steps.
fn is_released(scenario: &Scenario, required: &RequiredRelease) -> bool {
    scenario.steps.iter().any(|step| match step.act {
        Act::Publish { release, .. } => scenario.releases[release].component == required.component,
        _ => false,
    })
}

/// Seeds with this remainder modulo 64 also get a key theft.
const KEY_THEFT_REMAINDER: u64 = 9;

/// The release keys are stolen and rotated. The thief then publishes a duplicate of the running sequence.
fn key_theft(scenario: &mut Scenario, rng: &mut Generator) {
    let duplicate = scenario.releases.len();
    scenario.releases.push(release("2.0.0-stolen", 2));
    let rotated = rng.between(200_000, 220_000);
    scenario.steps.push(at(rotated, Act::Rotate));
    let act = Act::Publish { release: duplicate, on: Selector::Node(random_below(scenario.nodes, rng)) };
    scenario.steps.push(at(rotated + rng.between(0, 30_000), act));
    scenario.goal = Goal::Ends(scenario.goal.release());
}

fn at(milliseconds: u64, act: Act) -> Step {
    Step { when: When::At(milliseconds), act }
}

fn random_below(nodes: u32, rng: &mut Generator) -> u32 {
    u32::try_from(rng.below(u64::from(nodes))).unwrap_or(0)
}

/// A member signs other jurors' ballots.
fn forger(scenario: &mut Scenario, rng: &mut Generator) {
    scenario.liars = vec![Liar { who: Selector::Node(random_below(scenario.nodes, rng)), lie: Lie::Forges }];
}

/// A second release has the same sequence as the first.
fn duplicate_sequence(scenario: &mut Scenario, rng: &mut Generator) {
    let duplicate = scenario.releases.len();
    scenario.releases.push(release("2.0.0-twin", 2));
    // Sometimes so late that the first is done.
    let (earliest, latest) = if rng.chance(500) { (4_000, 40_000) } else { (200_000, 300_000) };
    let at_ms = rng.between(earliest, latest);
    let act = Act::Publish { release: duplicate, on: Selector::Node(random_below(scenario.nodes, rng)) };
    scenario.steps.push(at(at_ms, act));
    if rng.chance(500) {
        scenario.releases.push(release("2.0.0-third", 2));
        let act =
            Act::Publish { release: duplicate + 1, on: Selector::Node(random_below(scenario.nodes, rng)) };
        scenario.steps.push(at(at_ms + rng.between(0, 5_000), act));
    }
    scenario.goal = Goal::Ends(scenario.goal.release());
}

/// Publishes a release with too few signatures.
fn unsigned(scenario: &mut Scenario, rng: &mut Generator) {
    let mut forged = release("9.9.9-forged", 9);
    forged.signed = false;
    let index = scenario.releases.len();
    scenario.releases.push(forged);
    scenario.steps.push(at(
        rng.between(4_500, 20_000),
        Act::Publish { release: index, on: Selector::Node(1.min(scenario.nodes - 1)) },
    ));
}

/// Machines fail permanently, on trial or not, sometimes leaving less than a quorum.
fn attrition(scenario: &mut Scenario, rng: &mut Generator) {
    let most = u64::from(scenario.nodes / 2);
    for _ in 0..rng.between(1, most) {
        // Never the publisher.
        let node = 1 + random_below(scenario.nodes - 1, rng);
        let step = if rng.chance(500) {
            at(rng.between(6_000, 60_000), Act::Crash { who: Selector::Node(node), back_after: None })
        } else {
            let nodes = Count::Number(1 + random_below(3, rng));
            let act = Act::Crash { who: Selector::OnTrial, back_after: None };
            Step { when: When::Running { release: 1, nodes }, act }
        };
        scenario.steps.push(step);
    }
    scenario.goal = Goal::Ends(scenario.goal.release());
}

/// The leader fails permanently as soon as a rank opens.
fn leader_lost(scenario: &mut Scenario) {
    let act = Act::Crash { who: Selector::Leader, back_after: None };
    scenario.steps.push(Step { when: When::Opened { release: 1, ranks: Count::Number(1) }, act });
    scenario.goal = Goal::Ends(scenario.goal.release());
}

/// A subset of honest machines must finish on its own.
fn isolated_subset(scenario: &mut Scenario) {
    scenario.steps.push(at(FAULTS_END_MILLISECONDS, Act::Core));
    scenario.goal = Goal::Ends(scenario.goal.release());
}

/// A machine is enrolled during the rollout.
fn latecomer(scenario: &mut Scenario, rng: &mut Generator) {
    let node = 1 + random_below(scenario.nodes - 1, rng);
    scenario.liars.retain(|liar| liar.who != Selector::Node(node));
    scenario.steps.push(at(rng.between(5_000, 30_000), Act::Enrol { who: Selector::Node(node) }));
}

/// Releases are published faster than they can roll out.
fn rapid_releases(scenario: &mut Scenario, rng: &mut Generator) {
    scenario.releases.truncate(2);
    scenario.releases[1].health = HealthModel::Good;
    scenario.steps.retain(|step| !matches!(step.act, Act::Publish { release, .. } if release > 1));
    scenario.steps.retain(|step| !matches!(step.act, Act::Command { .. }));
    let begin = if rng.chance(500) { 5_000 } else { 62_000 };
    for (release_number, version) in (2..).zip(["3.0.0", "4.0.0", "5.0.0", "6.0.0"]) {
        scenario.releases.push(release(version, release_number + 1));
        let number = usize::try_from(release_number).unwrap_or(2);
        let act = Act::Publish { release: number, on: Selector::Node(random_below(scenario.nodes, rng)) };
        scenario.steps.push(at(begin + release_number * rng.between(500, 2_000), act));
    }
    // A machine that is down meanwhile reintroduces rollouts that the others have retired.
    let node = random_below(scenario.nodes, rng);
    let act = Act::Crash { who: Selector::Node(node), back_after: Some(rng.between(50_000, 80_000)) };
    scenario.steps.push(at(begin + 10_000, act));
    scenario.goal = Goal::Completes(5);
}

/// An older release is published after a newer one has rolled out without faults.
fn older_release(scenario: &mut Scenario) {
    scenario.releases.truncate(2);
    scenario.releases[1].sequence = 4;
    scenario.releases[1].health = HealthModel::Good;
    scenario.releases.push(release("1.5.0", 3));
    scenario.liars.clear();
    scenario.steps = vec![
        at(4_000, Act::Publish { release: 1, on: Selector::Node(0) }),
        at(400_000, Act::Publish { release: 2, on: Selector::Node(0) }),
    ];
    scenario.goal = Goal::Completes(1);
}

fn command(release: usize, order: Order) -> Act {
    Act::Command { release, order }
}

/// An operator pauses as a wave begins and resumes much later.
fn pause(scenario: &mut Scenario, rng: &mut Generator) {
    let opened = When::Opened { release: 1, ranks: Count::Number(1 + random_below(4, rng)) };
    let soon = rng.between(0, 600);
    let later = rng.between(10_000, 60_000);
    scenario.steps.push(Step { when: opened, act: command(1, Order::Resume) });
    scenario.steps.push(Step { when: When::After(soon), act: command(1, Order::Pause) });
    scenario.steps.push(Step { when: When::After(later), act: command(1, Order::Resume) });
    scenario.goal = Goal::Ends(scenario.goal.release());
}

/// An operator stops the rollout during a wave.
fn abort(scenario: &mut Scenario, rng: &mut Generator) {
    // Either as a wave opens or during a trial.
    let when = if rng.chance(400) {
        When::Opened { release: 1, ranks: Count::Number(1 + random_below(6, rng)) }
    } else {
        When::Running { release: 1, nodes: Count::Number(1 + random_below(4, rng)) }
    };
    if rng.chance(300) {
        scenario.gossip = false;
        scenario.plan.beacon_ms = 60_000;
    }
    scenario.steps.push(Step { when, act: command(1, Order::Stop) });
    if rng.chance(500) {
        // Power fails just after the revert has begun.
        scenario.links = LinkSpec::default();
        let when = When::After(rng.between(20, 120));
        scenario
            .steps
            .push(Step { when, act: Act::Crash { who: Selector::OnTrial, back_after: Some(5_000) } });
    }
    scenario.goal = Goal::Ends(scenario.goal.release());
}

/// An operator opens every rank, overriding a hold for failures.
fn promote(scenario: &mut Scenario, rng: &mut Generator) {
    scenario.releases.truncate(2);
    scenario.steps.retain(|step| !matches!(step.act, Act::Publish { release, .. } if release > 1));
    scenario.steps.retain(|step| !matches!(step.act, Act::Command { .. }));
    scenario.releases[1].health = HealthModel::FailsOn(u32::try_from(rng.between(100, 400)).unwrap_or(100));
    let when = When::Opened { release: 1, ranks: Count::Number(1) };
    scenario.steps.push(Step { when, act: command(1, Order::Resume) });
    let when = When::After(rng.between(5_000, 60_000));
    scenario.steps.push(Step { when, act: command(1, Order::Promote(Count::Number(scenario.nodes))) });
    scenario.goal = Goal::Ends(1);
}

/// Publishes a release with the sequence of one that is done and retired.
fn duplicate_of_retired(scenario: &mut Scenario, rng: &mut Generator) {
    let duplicate = scenario.releases.len();
    scenario.releases.push(release("1.0.0-twin", 1));
    let act = Act::Publish { release: duplicate, on: Selector::Node(random_below(scenario.nodes, rng)) };
    scenario.steps.push(at(rng.between(2_000, 20_000), act));
}

/// An operator stops the very first release, so there is nothing to revert to.
fn first_release_stopped(scenario: &mut Scenario, rng: &mut Generator) {
    scenario.installed = false;
    scenario.releases.truncate(1);
    scenario.liars.clear();
    let nodes = Count::Number(1 + random_below(4, rng));
    scenario.steps = vec![
        at(4_000, Act::Publish { release: 0, on: Selector::Node(0) }),
        Step { when: When::Running { release: 0, nodes }, act: command(0, Order::Stop) },
    ];
    scenario.goal = Goal::Ends(0);
}

/// A third of the machines lose their power for longer than a trial, some of them in the middle of one.
fn zone_outage(scenario: &mut Scenario, rng: &mut Generator) {
    scenario.nodes = 12;
    scenario.groups = (0..3)
        .map(|zone| Group { nodes: 4, zone: format!("zone-{zone}"), ..Group::default_for(0) })
        .collect();
    scenario.releases.truncate(2);
    scenario.releases[1].health = HealthModel::Good;
    scenario.liars.clear();
    scenario.gossip = true;
    scenario.links = LinkSpec::default();
    scenario.plan = Plan { trial_s: 5, bake_s: 120, ..plan() };
    let who = Selector::Zone(1 + random_below(2, rng));
    let when = When::Running { release: 1, nodes: Count::Number(5 + random_below(3, rng)) };
    scenario.steps = vec![
        at(4_000, Act::Publish { release: 1, on: Selector::Node(0) }),
        Step { when, act: Act::Crash { who, back_after: Some(rng.between(100_000, 200_000)) } },
    ];
    scenario.goal = Goal::Ends(1);
}

/// A few machines are cut off as the first wave opens, and miss that a later release is done.
fn overtaken(scenario: &mut Scenario, rng: &mut Generator) {
    scenario.nodes = 5;
    scenario.releases.truncate(2);
    scenario.releases[1].health = HealthModel::Good;
    scenario.releases.push(release("3.0.0", 3));
    scenario.liars.clear();
    scenario.gossip = true;
    scenario.plan.beacon_ms = plan().beacon_ms;
    scenario.links =
        LinkSpec { latency_min_micros: 100_000, latency_max_micros: 200_000, ..LinkSpec::default() };
    let lasts = rng.between(3_000, 40_000);
    let later = rng.between(250, 600);
    let opened = When::Opened { release: 1, ranks: Count::Number(1 + random_below(2, rng)) };
    scenario.steps = vec![
        at(4_000, Act::Publish { release: 1, on: Selector::Node(0) }),
        Step { when: opened, act: command(1, Order::Resume) },
        Step { when: When::After(later), act: Act::Split { permille: 400 } },
        Step { when: When::After(10), act: Act::Publish { release: 2, on: Selector::Node(0) } },
        Step { when: When::After(1_000), act: command(2, Order::Promote(Count::Number(scenario.nodes + 1))) },
        Step { when: When::After(lasts), act: Act::Heal },
    ];
    scenario.goal = Goal::Ends(2);
}
