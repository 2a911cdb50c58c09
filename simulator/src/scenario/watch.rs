//! Adds brief trials, the canary's gate and the watch to a generated scenario with rules, and what they must cope with.
//! All of it comes from streams of its own, so the seed's other faults stay as they are.

use groundswell_protocol::trust::plan::{Enough, Later, Watch};
use groundswell_protocol::trust::rings::Check;

use super::catalogue::release;
use super::gates::{CALM_MILLISECONDS, allow_stop, at, between, component};
use super::load::{Regression, Share};
use super::releases::{CANARY, CheckModel, HealthModel, ReleaseSpec, usual_component};
use super::{Act, DiskFault, Fault, Goal, Keep, Lie, Order, PinSpec, Scenario, Selector};
use crate::generator::Generator;

/// Most rollouts are done within this span, and their watch is young.
const UNDER_WATCH_MILLISECONDS: (u64, u64) = (30_000, 240_000);

type Feature = (&'static str, u32, fn(&mut Scenario, Generator));

pub fn add(scenario: &mut Scenario, seed: u64) {
    const OF_ANY_PLAN: [Feature; 2] = [("later", 500, add_later), ("canary", 150, add_canary_gate)];
    const OF_WATCH: [Feature; 9] = [
        ("plan", 1000, add_watch),
        ("clients", 600, add_few_clients),
        ("caller", 200, add_caller),
        ("late fault", 600, add_late_fault),
        ("outage", 300, add_outage),
        ("pin", 200, add_pin),
        ("restarts", 400, add_restarts),
        ("joiner", 250, add_joiner),
        ("liars", 500, add_late_liars),
    ];
    let root = Generator::new(seed).split("watch", 0);
    let is_watched = scenario.plan.is_judged_by_old() && root.split("is watched", 0).chance(800);
    let of_watch = OF_WATCH.into_iter().filter(|_| is_watched);
    for (name, permille, add) in OF_ANY_PLAN.into_iter().chain(of_watch) {
        if root.split(name, 0).chance(permille) {
            add(scenario, root.split(name, 1));
        }
    }
    let weighs_evidence = is_watched || scenario.plan.later.is_some();
    if weighs_evidence && !scenario.liars.is_empty() {
        // A liar may be the canary, or say that it has failed with more requests than the others have had.
        allow_any_ending(scenario);
    }
}

fn allow_any_ending(scenario: &mut Scenario) {
    scenario.goal = Goal::Ends(scenario.goal.release());
}

fn under_watch(draw: &mut Generator) -> u64 {
    draw.between(UNDER_WATCH_MILLISECONDS.0, UNDER_WATCH_MILLISECONDS.1)
}

fn add_later(scenario: &mut Scenario, mut draw: Generator) {
    let own_trials = scenario.releases.iter().filter_map(|release| release.trial_s);
    let longest = own_trials.fold(scenario.plan.trial_s, u32::min);
    let trial_s = between(&mut draw, 1, longest);
    scenario.plan.later = Some(Later { trial_s, bake_s: between(&mut draw, 0, scenario.plan.bake_s) });
}

fn add_canary_gate(scenario: &mut Scenario, mut draw: Generator) {
    let which = draw.below(3);
    if which != 0 {
        let timeout_s = between(&mut draw, 5, 30);
        scenario.plan.canary.check = Some(Check { command: vec!["smoke-test".to_owned()], timeout_s });
        if draw.chance(250) {
            scenario.releases[1].checks.insert(CANARY.to_owned(), CheckModel::Fails);
            allow_stop(scenario);
        }
    }
    if which == 1 {
        return;
    }
    scenario.plan.canary.approve = true;
    for release in 1..scenario.releases.len() {
        let spec = &scenario.releases[release];
        if spec.plan.is_some() || spec.installed || !spec.signed {
            continue;
        }
        // An approval may be lost to a fault, so the operator repeats it when all is calm.
        for milliseconds in [draw.between(5_000, 60_000), CALM_MILLISECONDS + draw.below(30_000)] {
            at(scenario, milliseconds, Act::Approve { release, ring: CANARY.to_owned() });
        }
    }
}

fn add_watch(scenario: &mut Scenario, mut draw: Generator) {
    scenario.about.push_str(", under watch");
    let for_s = if draw.chance(750) { Watch::default().for_s } else { between(&mut draw, 0, 200) };
    scenario.plan.watch = Some(Watch { for_s, rolls_back: draw.chance(850) });
}

/// Some machines are idle, all are quiet, or their clients come only when the release is likely to be done.
fn add_few_clients(scenario: &mut Scenario, mut draw: Generator) {
    let plan = &mut scenario.plan;
    // Without `enough`, or with an objective, a rollout waits for the requests that the old version had.
    plan.enough.get_or_insert(Enough { after_s: plan.trial_s, ..Enough::default() });
    plan.objective = None;
    if draw.chance(400) {
        scenario.load.idle = Share::per_cent(between(&mut draw, 20, 90));
        scenario.load.lists_clients = draw.chance(500);
    }
    if draw.chance(300) {
        scenario.load.requests = between(&mut draw, 1, 5);
    }
    if draw.chance(700) {
        let lull = Fault::Lull { who: Selector::OfFleet(1000).into(), lasts: under_watch(&mut draw) };
        at(scenario, draw.below(6_000), Act::Fault(lull));
    }
}

fn add_caller(scenario: &mut Scenario, mut draw: Generator) {
    let uses = vec![usual_component()];
    let caller =
        ReleaseSpec { component: component("front"), uses, installed: true, ..release("front-1", 1) };
    scenario.releases.push(caller);
    if draw.chance(600) {
        spoil(scenario, |spec| spec.worse.breaks_callers = true);
    }
}

/// A fault that a trial does not see if it is short, or has no clients.
fn add_late_fault(scenario: &mut Scenario, mut draw: Generator) {
    let errors = Some(Share::per_cent(between(&mut draw, 40, 100)));
    let age = draw.between(20_000, 100_000);
    spoil(scenario, |spec| match draw.below(4) {
        0 => spec.health = HealthModel::CrashesEvery(age),
        1 => spec.worse = Regression { errors, after: Some(age), ..Regression::default() },
        _ => spec.worse.errors = errors,
    });
}

/// Changes the main release, unless it is bad already.
fn spoil(scenario: &mut Scenario, change: impl FnOnce(&mut ReleaseSpec)) {
    let spec = &mut scenario.releases[1];
    if !spec.is_good() {
        return;
    }
    change(spec);
    if scenario.goal.release() == 1 {
        allow_any_ending(scenario);
    }
}

fn add_outage(scenario: &mut Scenario, mut draw: Generator) {
    let who = Selector::OfFleet(if draw.chance(700) { 1000 } else { 500 }).into();
    let errors = Share::per_cent(between(&mut draw, 30, 100));
    let outage = Fault::Degrade { who, slower: Share(0), errors, lasts: draw.between(2_000, 150_000) };
    at(scenario, under_watch(&mut draw), Act::Fault(outage));
    // It may also meet a trial. The checkers allow no recall for it.
    allow_stop(scenario);
}

fn add_pin(scenario: &mut Scenario, mut draw: Generator) {
    let who = Selector::Node(between(&mut draw, 0, scenario.nodes - 1));
    let (keeps, release) = [(Keep::Running, None), (Keep::AtMost, Some(1))][draw.index(2)];
    let lasts = if draw.chance(500) { 86_400 } else { draw.between(30, 300) };
    at(scenario, draw.between(20_000, 120_000), Act::Pin(PinSpec { who, release, keeps, lasts }));
    // It may be one of too few to say that the release runs.
    allow_stop(scenario);
}

fn add_restarts(scenario: &mut Scenario, mut draw: Generator) {
    for _ in 0..draw.between(1, 2) {
        let who = Selector::OfFleet([200, 500, 1000][draw.index(3)]);
        let crash = Act::Crash { who, back_after: Some(draw.between(500, 20_000)) };
        at(scenario, under_watch(&mut draw), crash);
    }
}

/// The jury is then smaller, so this is only for fleets without a faulty machine.
fn add_joiner(scenario: &mut Scenario, mut draw: Generator) {
    let is_faulty = |act: &Act| match act {
        Act::Restore { .. }
        | Act::Fault(Fault::Wipe { .. } | Fault::BadDisk { how: DiskFault::Forgets, .. }) => true,
        Act::Fault(fault) => fault.removes_machines(),
        _ => false,
    };
    // An abort that comes after done finds the release before retired, unless a recall could have needed that.
    let is_abort = |act: &Act| matches!(act, Act::Command { order: Order::Stop, .. });
    let keeps_reserve = scenario.plan.watch.is_some_and(|watch| watch.rolls_back);
    if scenario.nodes < 5
        || !scenario.liars.is_empty()
        || scenario.steps.iter().any(|step| is_faulty(&step.act) || is_abort(&step.act) && !keeps_reserve)
    {
        return;
    }
    let who = Selector::Node(scenario.nodes - 1);
    at(scenario, CALM_MILLISECONDS + draw.below(200_000), Act::Enrol { who });
}

fn add_late_liars(scenario: &mut Scenario, _: Generator) {
    scenario.liars.iter_mut().for_each(|liar| liar.lie = Lie::BlamesLate);
}
