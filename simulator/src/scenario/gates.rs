//! Adds windows, rings, budgets, lanes, pins and bundles to a generated scenario. All of it comes from streams of its
//! own, so the seed's faults stay as they are.

use groundswell_protocol::trust::lane::Lane;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::plan::{Plan, Rung};
use groundswell_protocol::trust::rings::{Check, Ring};
use groundswell_protocol::trust::schedule::{DAY, Days, Schedule, TimeZone, Window};

use super::calendar::{EmergencyRole, WALL_START};
use super::catalogue::release;
use super::releases::{CheckModel, Expect, HealthModel, ReleaseSpec, Thief, usual_component};
use super::{Act, Goal, Group, Keep, PinSpec, Scenario, Selector, Step, When};
use crate::generator::Generator;

const RINGS: [&str; 3] = ["dev", "staging", "production"];
const NOON: u32 = DAY / 2;
/// All faults have ended and all releases are published by then.
pub(super) const CALM_MILLISECONDS: u64 = 150_000;

pub(super) fn between(draw: &mut Generator, low: u32, high: u32) -> u32 {
    u32::try_from(draw.between(low.into(), high.into())).unwrap_or(high)
}

pub(super) fn component(name: &str) -> ComponentName {
    ComponentName::new(name).expect("BUG: a constant name is valid")
}

pub(super) fn at(scenario: &mut Scenario, milliseconds: u64, act: Act) {
    scenario.steps.push(Step { when: When::At(milliseconds), act });
}

fn publish(scenario: &mut Scenario, milliseconds: u64, spec: ReleaseSpec) {
    at(scenario, milliseconds, Act::Publish { release: scenario.releases.len(), on: Selector::Node(0) });
    scenario.releases.push(spec);
}

/// Installs the first release of a component, and returns its second.
fn second_release(scenario: &mut Scenario, name: &str) -> ReleaseSpec {
    let of = |sequence| ReleaseSpec {
        component: component(name),
        ..release(&format!("{name}-{sequence}"), sequence)
    };
    scenario.releases.push(ReleaseSpec { installed: true, ..of(1) });
    of(2)
}

pub(super) fn allow_stop(scenario: &mut Scenario) {
    if let Goal::Completes(release) = scenario.goal {
        scenario.goal = Goal::Ends(release);
    }
}

pub fn add(scenario: &mut Scenario, seed: u64) {
    type Feature = (&'static str, u32, fn(&mut Scenario, Generator));
    const FEATURES: [Feature; 7] = [
        ("rings", 500, add_rings),
        ("schedule", 400, add_schedule),
        ("budgets", 450, add_budgets),
        ("bundle", 250, add_bundle),
        ("lanes", 300, add_lanes),
        ("pins", 350, add_pins),
        ("approvals", 1000, add_approvals),
    ];
    let root = Generator::new(seed).split("gates", 0);
    scenario.about.push_str(", with gates");
    scenario.limit_seconds *= if scenario.gossip { 2 } else { 4 };
    for (name, permille, add) in FEATURES {
        if root.split(name, 0).chance(permille) {
            add(scenario, root.split(name, 1));
        }
    }
    let plan = &scenario.plan;
    if !(scenario.liars.is_empty() || plan.rings.is_empty() && plan.unavailable.is_empty()) {
        // A liar may be alone in its ring, or take up a place.
        allow_stop(scenario);
    }
}

fn add_rings(scenario: &mut Scenario, mut draw: Generator) {
    let names = &RINGS[draw.index(2)..];
    let zones =
        if scenario.groups.is_empty() { Group::spread(4) } else { std::mem::take(&mut scenario.groups) };
    for (weight, name) in (1..).zip(names) {
        let in_ring =
            |group: &Group| Group { nodes: group.nodes * weight, ring: (*name).to_owned(), ..group.clone() };
        scenario.groups.extend(zones.iter().map(in_ring));
    }
    // A ring that the plan does not list goes with its last.
    let listed = if names.len() > 2 && draw.chance(200) { &names[..2] } else { names };
    for (index, name) in listed.iter().enumerate() {
        let has_next = index + 1 < listed.len();
        let soak_s = if has_next && draw.chance(600) { between(&mut draw, 1, 40) } else { 0 };
        let check = Check { command: vec!["smoke-test".to_owned()], timeout_s: between(&mut draw, 5, 30) };
        let check = (has_next && draw.chance(500)).then_some(check);
        if check.is_some() && draw.chance(250) {
            let model = if draw.chance(700) { CheckModel::Fails } else { CheckModel::Hangs };
            scenario.releases[1].checks.insert((*name).to_owned(), model);
            allow_stop(scenario);
        }
        let approve = draw.chance(if index == 0 { 100 } else { 400 });
        scenario.plan.rings.push(Ring { name: (*name).to_owned(), approve, soak_s, check, any_time: false });
    }
}

/// Closed for two stretches of the first minutes, or until a start, or for the rest of a blackout day.
fn add_schedule(scenario: &mut Scenario, mut draw: Generator) {
    let mut schedule = Schedule::default();
    let mut second = NOON;
    if draw.chance(150) {
        let today = u32::try_from(WALL_START / u64::from(DAY)).unwrap_or(0);
        schedule.blackout.push(Days { first: today, last: today });
        second = DAY - between(&mut draw, 20, 200);
    } else {
        let mut from_s = 0;
        let mut to_s = NOON;
        for _ in 0..2 {
            to_s += between(&mut draw, 1, 60);
            schedule.windows.push(Window { days: Window::EVERY_DAY, from_s, to_s, time_zone: None });
            // Sometimes for longer than a rollout may stall.
            let longest = if draw.chance(100) { 900 } else { 100 };
            from_s = to_s + between(&mut draw, 15, longest);
            to_s = from_s;
        }
        schedule.windows.push(Window { days: Window::EVERY_DAY, from_s, to_s: DAY, time_zone: None });
    }
    scenario.calendar.begins = WALL_START + u64::from(second);
    schedule.start = draw.chance(200).then(|| scenario.calendar.begins + draw.between(10, 100));
    for zone in scenario.zones().into_iter().filter(|_| draw.chance(300)).collect::<Vec<_>>() {
        let name = format!("time-of-{zone}");
        let offset = between(&mut draw, 0, 120).cast_signed() - 60;
        schedule.zone_times.push((zone, name.clone()));
        schedule.time_zones.push(TimeZone { name, offsets: vec![(0, offset)] });
    }
    scenario.plan.schedule = schedule;
}

/// Large enough for the fleet to get through within the scenario's limit.
fn add_budgets(scenario: &mut Scenario, mut draw: Generator) {
    let least = scenario.nodes.div_ceil(12);
    let mut size = |most: u32| {
        if draw.chance(300) {
            Rung::Permille(u16::try_from(between(&mut draw, 100, 500)).unwrap_or(500))
        } else {
            Rung::Nodes(between(&mut draw, least, most * least))
        }
    };
    let zone = size(2);
    let fleet = size(3);
    let which = draw.below(3);
    let budgets = &mut scenario.plan.unavailable;
    budgets.zone = (which != 0).then_some(zone);
    budgets.fleet = (which != 1).then_some(fleet);
}

/// The main release becomes the first part. The last may be bad.
fn add_bundle(scenario: &mut Scenario, mut draw: Generator) {
    let bundle = Some("together".to_owned());
    scenario.releases[1].bundle.clone_from(&bundle);
    for name in &["api", "worker"][draw.index(2)..] {
        let mut part = ReleaseSpec { bundle: bundle.clone(), ..second_release(scenario, name) };
        if *name == "worker" && draw.chance(350) {
            part.health = HealthModel::FailsAfter(draw.between(0, 2_000));
            if scenario.goal == Goal::Completes(1) {
                scenario.goal = Goal::Stops(1);
            }
        }
        publish(scenario, draw.between(1_000, 30_000), part);
    }
    scenario.trials_at_once = between(&mut draw, 1, 3);
}

/// Another component comes in another lane, perhaps in conflict with the main one. So may a thief's critical release.
fn add_lanes(scenario: &mut Scenario, mut draw: Generator) {
    scenario.emergency = Some(EmergencyRole { outside_windows: draw.chance(700) });
    let lane = [Lane::Critical, Lane::Critical, Lane::High, Lane::Low][draw.index(4)];
    let mut plan = Plan { lane, ..scenario.plan.clone() };
    if draw.chance(500) {
        plan.rings = Vec::new();
        plan.ladder = vec![Rung::Nodes(1), Rung::Permille(1000)];
    }
    if draw.chance(300) {
        let plan = Some(Plan { lane: Lane::Critical, ..plan.clone() });
        let stolen = ReleaseSpec { plan, signed: false, thief: Thief::ReleaseKeys, ..release("8.8.8", 8) };
        publish(scenario, draw.between(1_000, 60_000), stolen);
    }
    let uses = if draw.chance(500) { vec![usual_component()] } else { Vec::new() };
    let is_calm = matches!(scenario.goal, Goal::Completes(_)) && scenario.liars.is_empty();
    let expect = Some(if is_calm { Expect::Completes } else { Expect::Ends });
    let patch = ReleaseSpec { plan: Some(plan), uses, expect, ..second_release(scenario, "patch") };
    publish(scenario, draw.between(4_000, 60_000), patch);
}

fn add_pins(scenario: &mut Scenario, mut draw: Generator) {
    let rings = u32::try_from(scenario.rings().len()).unwrap_or(1);
    for _ in 0..draw.between(1, 3) {
        let who = match draw.below(5) {
            0 => Selector::OfFleet(1000),
            1 => Selector::Ring(between(&mut draw, 0, rings - 1)),
            _ => Selector::Node(between(&mut draw, 0, scenario.nodes - 1)),
        };
        let (keeps, release) =
            [(Keep::Running, None), (Keep::Running, Some(0)), (Keep::AtMost, Some(0)), (Keep::Skip, Some(1))]
                [draw.index(4)];
        let is_lasting = matches!(who, Selector::Node(_)) && draw.chance(300);
        let longest = if draw.chance(150) { 1_000 } else { 150 };
        let lasts = if is_lasting { u64::from(DAY) } else { draw.between(10, longest) };
        let pin = PinSpec { who, release, keeps, lasts };
        let from = draw.between(1_000, 40_000);
        at(scenario, from, Act::Pin(pin));
        if is_lasting {
            // It may be alone in its ring, or one of too few to say that the release runs.
            allow_stop(scenario);
            scenario
                .releases
                .iter_mut()
                .filter_map(|one| one.expect.as_mut())
                .for_each(|expect| *expect = Expect::Ends);
        } else if draw.chance(300) {
            at(scenario, from + draw.between(1_000, 60_000), Act::Pin(PinSpec { lasts: 0, ..pin }));
        }
    }
}

/// An approval may be lost to a fault, so the operator repeats the last when all is calm.
fn add_approvals(scenario: &mut Scenario, mut draw: Generator) {
    for release in 1..scenario.releases.len() {
        let spec = &scenario.releases[release];
        let rings =
            scenario.plan_of(spec).rings.iter().filter(|ring| ring.approve && spec.signed && !spec.installed);
        let mut when: Vec<_> =
            rings.map(|ring| (draw.between(5_000, CALM_MILLISECONDS), ring.name.clone())).collect();
        when.extend(when.last().map(|(_, ring)| (CALM_MILLISECONDS + draw.below(100_000), ring.clone())));
        for (milliseconds, ring) in when {
            at(scenario, milliseconds, Act::Approve { release, ring });
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::scenario::{file, random};

    #[test]
    fn scenarios_with_gates_are_valid_and_can_be_written() {
        let mut all = String::new();
        for seed in 0..200 {
            let mut scenario = random::generate(seed, &(1..=20));
            super::add(&mut scenario, seed);
            let text = file::write(&scenario);
            assert_eq!(file::parse(&text, "random", None).as_ref(), Ok(&scenario), "{text}");
            all.push_str(&text);
        }
        for word in [
            "\napprove = ",
            "\npin = ",
            "\nbundle = ",
            "\nunavailable = ",
            "time-of-",
            "critical",
            "release-keys",
            "hangs",
        ] {
            assert!(all.contains(word), "no seed generates {word}");
        }
    }
}
