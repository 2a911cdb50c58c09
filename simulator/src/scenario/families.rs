//! Random fault generators, one per family of faults.
//!
//! Each takes its own random stream and returns the steps of one fault, including its end. All faults end within
//! [`FAULTS_END_MILLISECONDS`].

use super::fault::{ClockFault, CrashPoint, DiskFault, Fault, Whom};
use super::links::Bursts;
use super::random::to_u32;
use super::releases::Thief;
use super::{Act, Count, Liar, Lie, Selector, Step, When};
use crate::generator::Generator;

pub const FAULTS_END_MILLISECONDS: u64 = 120_000;

pub struct Family {
    pub name: &'static str,
    /// Draws one fault; returns no steps if the fleet is too small for it.
    pub draw: fn(&mut Generator, &FleetShape) -> Vec<Step>,
}

/// The fleet for which faults are drawn.
#[derive(Clone, Debug)]
pub struct FleetShape {
    pub nodes: u32,
    pub zones: u32,
    /// Machines that may lose signed state or otherwise count as faulty. Together with the liars they are fewer than a
    /// third, and none holds the only copy of a release.
    pub forgetful: Vec<u32>,
}

pub const FAMILIES: [Family; 23] = [
    Family { name: "crash", draw: crash },
    Family { name: "crash on trial", draw: crash_on_trial },
    Family { name: "leader lost", draw: leader_lost },
    Family { name: "zone outage", draw: zone_outage },
    Family { name: "flash crowd", draw: flash_crowd },
    Family { name: "churn", draw: churn },
    Family { name: "attrition", draw: attrition },
    Family { name: "freeze", draw: freeze },
    Family { name: "crash point", draw: crash_point },
    Family { name: "split", draw: split },
    Family { name: "cut by zone", draw: cut_zone },
    Family { name: "cut by list", draw: cut_list },
    Family { name: "cut one way", draw: cut_one_way },
    Family { name: "clog", draw: clog },
    Family { name: "weather", draw: weather },
    Family { name: "damage", draw: damage },
    Family { name: "eclipse", draw: eclipse },
    Family { name: "bad disk", draw: bad_disk },
    Family { name: "lost disk", draw: wipe },
    Family { name: "old image", draw: old_image },
    Family { name: "wall clock", draw: wall_clock },
    Family { name: "monotonic clock", draw: monotonic_clock },
    Family { name: "other version", draw: other_version },
];

fn node(draw: &mut Generator, nodes: u32) -> Selector {
    Selector::Node(to_u32(draw.below(u64::from(nodes))))
}

/// Picks a machine other than the publisher, so that losing its disk loses no release.
fn not_the_publisher(draw: &mut Generator, nodes: u32) -> Option<Selector> {
    (nodes > 1).then(|| Selector::Node(1 + to_u32(draw.below(u64::from(nodes - 1)))))
}

/// Picks up to `most` distinct machines, sorted by index.
fn some_nodes(draw: &mut Generator, nodes: u32, most: u64) -> Whom {
    let count = draw.between(1, most.min(u64::from(nodes)));
    let mut positions: Vec<u32> = (0..count).map(|_| to_u32(draw.below(u64::from(nodes)))).collect();
    positions.sort_unstable();
    positions.dedup();
    Whom(positions.into_iter().map(Selector::Node).collect())
}

fn zone(draw: &mut Generator, fleet: &FleetShape) -> Selector {
    Selector::Zone(to_u32(draw.below(u64::from(fleet.zones))))
}

/// Picks a machine that may lose signed state.
fn forgetful(draw: &mut Generator, fleet: &FleetShape) -> Option<Selector> {
    let index = draw.index(fleet.forgetful.len());
    fleet.forgetful.get(index).copied().map(Selector::Node)
}

fn start_time(draw: &mut Generator) -> When {
    When::At(draw.between(1_000, FAULTS_END_MILLISECONDS / 2))
}

fn duration(draw: &mut Generator, most: u64) -> u64 {
    draw.between(100, most.min(FAULTS_END_MILLISECONDS / 2))
}

fn single_step(when: When, act: Act) -> Vec<Step> {
    vec![Step { when, act }]
}

fn fault(draw: &mut Generator, fault: Fault) -> Vec<Step> {
    single_step(start_time(draw), Act::Fault(fault))
}

fn crash(draw: &mut Generator, fleet: &FleetShape) -> Vec<Step> {
    let act = Act::Crash { who: node(draw, fleet.nodes), back_after: Some(duration(draw, 30_000)) };
    single_step(start_time(draw), act)
}

fn crash_on_trial(draw: &mut Generator, _: &FleetShape) -> Vec<Step> {
    let act = Act::Crash { who: Selector::OnTrial, back_after: Some(duration(draw, 20_000)) };
    single_step(When::Running { release: 1, nodes: Count::Number(1 + to_u32(draw.below(3))) }, act)
}

fn leader_lost(draw: &mut Generator, _: &FleetShape) -> Vec<Step> {
    let act = Act::Crash { who: Selector::Leader, back_after: Some(duration(draw, 60_000)) };
    single_step(When::Opened { release: 1, ranks: Count::Number(1 + to_u32(draw.below(3))) }, act)
}

fn zone_outage(draw: &mut Generator, fleet: &FleetShape) -> Vec<Step> {
    let act = Act::Crash { who: zone(draw, fleet), back_after: Some(duration(draw, 20_000)) };
    single_step(start_time(draw), act)
}

fn flash_crowd(draw: &mut Generator, _: &FleetShape) -> Vec<Step> {
    let who = Selector::OfFleet(to_u32(draw.between(60, 100) * 10));
    let act = Act::Crash { who, back_after: Some(duration(draw, 20_000)) };
    single_step(start_time(draw), act)
}

fn churn(draw: &mut Generator, _: &FleetShape) -> Vec<Step> {
    let every = draw.between(500, 5_000);
    let away = draw.between(500, 8_000);
    let lasts = duration(draw, 40_000);
    fault(draw, Fault::Churn { who: Selector::OfFleet(1000).into(), every, away, lasts })
}

/// Removes machines permanently, but always leaves a quorum and the publisher.
fn attrition(draw: &mut Generator, fleet: &FleetShape) -> Vec<Step> {
    let nodes = fleet.nodes;
    let faulty = nodes.saturating_sub(1) / 3;
    let quorum = (nodes + faulty + 1).div_ceil(2);
    let permille = nodes.saturating_sub(quorum) * 1000 / nodes.max(1);
    let mut positions: Vec<Selector> = Vec::new();
    for _ in 0..draw.between(1, 6) {
        positions.extend(not_the_publisher(draw, nodes).filter(|who| !positions.contains(who)));
    }
    if permille == 0 || positions.is_empty() {
        return Vec::new();
    }
    let every = draw.between(2_000, 15_000);
    let lasts = duration(draw, 60_000);
    fault(draw, Fault::Attrition { who: Whom(positions), every, permille, lasts })
}

fn freeze(draw: &mut Generator, fleet: &FleetShape) -> Vec<Step> {
    let who = some_nodes(draw, fleet.nodes, 3);
    let lasts = duration(draw, 30_000);
    fault(draw, Fault::Freeze { who, lasts })
}

fn crash_point(draw: &mut Generator, fleet: &FleetShape) -> Vec<Step> {
    const POINTS: [CrashPoint; 5] = [
        CrashPoint::BeforePersist,
        CrashPoint::InCommit,
        CrashPoint::AfterCommit,
        CrashPoint::BeforeSwitch,
        CrashPoint::AfterSwitch,
    ];
    let point = POINTS[draw.index(POINTS.len())];
    let nth = to_u32(draw.between(1, 8));
    let who = some_nodes(draw, fleet.nodes, 3);
    let back_after = duration(draw, 10_000);
    let lasts = duration(draw, 60_000);
    fault(draw, Fault::CrashPoint { who, point, nth, back_after, lasts })
}

fn split(draw: &mut Generator, _: &FleetShape) -> Vec<Step> {
    let act = Act::Split { permille: to_u32(draw.between(100, 500)) };
    let healed = Step { when: When::After(duration(draw, 60_000)), act: Act::Heal };
    vec![Step { when: start_time(draw), act }, healed]
}

fn cut(draw: &mut Generator, from: Whom, to: Whom, one_way: bool) -> Vec<Step> {
    let lasts = duration(draw, 60_000);
    fault(draw, Fault::Cut { from, to, one_way, lasts })
}

fn cut_zone(draw: &mut Generator, fleet: &FleetShape) -> Vec<Step> {
    let from = zone(draw, fleet).into();
    cut(draw, from, Whom::default(), false)
}

fn cut_list(draw: &mut Generator, fleet: &FleetShape) -> Vec<Step> {
    let from = some_nodes(draw, fleet.nodes, 4);
    let to = some_nodes(draw, fleet.nodes, 4);
    let to = if draw.chance(500) { to } else { Whom::default() };
    cut(draw, from, to, false)
}

fn cut_one_way(draw: &mut Generator, fleet: &FleetShape) -> Vec<Step> {
    let from = some_nodes(draw, fleet.nodes, 4);
    cut(draw, from, Whom::default(), true)
}

fn clog(draw: &mut Generator, fleet: &FleetShape) -> Vec<Step> {
    let who = some_nodes(draw, fleet.nodes, 4);
    let to = some_nodes(draw, fleet.nodes, 4);
    let to = if draw.chance(300) { to } else { Whom::default() };
    let lasts = duration(draw, 30_000);
    fault(draw, Fault::Clog { who, to, lasts })
}

/// Every kind of link degradation except corruption.
fn weather(draw: &mut Generator, fleet: &FleetShape) -> Vec<Step> {
    let who =
        if draw.chance(500) { Selector::OfFleet(1000).into() } else { some_nodes(draw, fleet.nodes, 4) };
    let bursts = Bursts {
        begin: to_u32(draw.between(1, 50)),
        end: to_u32(draw.between(20, 300)),
        loss: to_u32(draw.between(500, 1000)),
    };
    let weather = Fault::Weather {
        who,
        loss: to_u32(draw.below(400)),
        bursts: draw.chance(500).then_some(bursts),
        duplicates: to_u32(draw.below(300)),
        reordered: to_u32(draw.below(500)),
        damage: 0,
        delay: draw.below(500) * 1_000,
        lasts: duration(draw, 60_000),
    };
    fault(draw, weather)
}

fn damage(draw: &mut Generator, fleet: &FleetShape) -> Vec<Step> {
    let who = some_nodes(draw, fleet.nodes, 4);
    let damage = to_u32(draw.between(10, 300));
    let lasts = duration(draw, 60_000);
    let loss = 0;
    let bursts = None;
    let duplicates = 0;
    let reordered = 0;
    let delay = 0;
    fault(draw, Fault::Weather { who, loss, bursts, duplicates, reordered, damage, delay, lasts })
}

fn other_version(draw: &mut Generator, fleet: &FleetShape) -> Vec<Step> {
    let who = if draw.chance(500) { zone(draw, fleet).into() } else { some_nodes(draw, fleet.nodes, 4) };
    let lasts = duration(draw, 60_000);
    fault(draw, Fault::OtherVersion { who, lasts })
}

fn eclipse(draw: &mut Generator, fleet: &FleetShape) -> Vec<Step> {
    let who = node(draw, fleet.nodes).into();
    let lasts = duration(draw, 60_000);
    fault(draw, Fault::Eclipse { who, lasts })
}

fn bad_disk(draw: &mut Generator, fleet: &FleetShape) -> Vec<Step> {
    let how = match draw.below(4) {
        0 => DiskFault::Refuses,
        1 => DiskFault::Full,
        2 => DiskFault::Slow(to_u32(draw.between(2, 500))),
        _ => DiskFault::Forgets,
    };
    let who = some_nodes(draw, fleet.nodes, 3);
    let lasts = duration(draw, 20_000);
    if how != DiskFault::Forgets {
        return fault(draw, Fault::BadDisk { who, how, lasts });
    }
    // Lost writes only show after a crash.
    let Some(who) = forgetful(draw, fleet) else { return Vec::new() };
    let mut steps = fault(draw, Fault::BadDisk { who: who.into(), how, lasts });
    let crash = Act::Crash { who, back_after: Some(draw.between(500, 5_000)) };
    steps.push(Step { when: When::After(draw.below(lasts)), act: crash });
    steps
}

fn wipe(draw: &mut Generator, fleet: &FleetShape) -> Vec<Step> {
    let Some(who) = forgetful(draw, fleet) else { return Vec::new() };
    let lasts = duration(draw, 20_000);
    fault(draw, Fault::Wipe { who: who.into(), lasts })
}

fn old_image(draw: &mut Generator, fleet: &FleetShape) -> Vec<Step> {
    let Some(who) = forgetful(draw, fleet) else { return Vec::new() };
    let restored = Step { when: When::After(duration(draw, 60_000)), act: Act::Restore { who } };
    vec![Step { when: start_time(draw), act: Act::Snapshot { who } }, restored]
}

/// Shifts the wall clocks of a few machines by up to ten years.
fn wall_clock(draw: &mut Generator, fleet: &FleetShape) -> Vec<Step> {
    const TEN_YEARS: u64 = 10 * 365 * 24 * 3600 * 1000;
    let by = draw.between(1_000, TEN_YEARS);
    let how = if draw.chance(500) { ClockFault::WallAhead(by) } else { ClockFault::WallBehind(by) };
    let who = some_nodes(draw, fleet.nodes, 3);
    let lasts = duration(draw, 60_000);
    fault(draw, Fault::BadClock { who, how, lasts })
}

/// Makes a few monotonic clocks drift by up to 5 %, or one jump ahead by up to a minute. A machine whose clock jumps
/// sees its peers as silent, so it counts as faulty.
fn monotonic_clock(draw: &mut Generator, fleet: &FleetShape) -> Vec<Step> {
    let drift = i32::try_from(draw.below(100_000)).unwrap_or(0) - 50_000;
    let leap = draw.between(100, 60_000);
    let leaps = draw.chance(500);
    let some = some_nodes(draw, fleet.nodes, 3);
    let lasts = duration(draw, 60_000);
    if !leaps {
        return fault(draw, Fault::BadClock { who: some, how: ClockFault::Drift(drift), lasts });
    }
    let Some(who) = forgetful(draw, fleet) else { return Vec::new() };
    fault(draw, Fault::BadClock { who: who.into(), how: ClockFault::Leap(leap), lasts })
}

const LIES: [Lie; 13] = [
    Lie::CriesStop,
    Lie::Floods,
    Lie::Withholds,
    Lie::Forges,
    Lie::Equivocates,
    Lie::Replays,
    Lie::DoubleVotes,
    Lie::Spams,
    Lie::Eclipses,
    Lie::Colludes,
    Lie::LeadsEarly,
    Lie::LeadsTooFar,
    Lie::LeadsNowhere,
];

/// Draws a liar. Never the publisher, which could block the release by withholding the only copy.
pub fn liar(draw: &mut Generator, nodes: u32) -> Option<Liar> {
    let lie = LIES[draw.index(LIES.len())];
    not_the_publisher(draw, nodes).map(|who| Liar { who, lie })
}

/// Draws the keys with which an unauthorised release is signed.
pub fn thief(draw: &mut Generator) -> Thief {
    [Thief::OneKey, Thief::OneKeyTwice, Thief::OtherRoles, Thief::Machines][draw.index(4)]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::{catalogue, file};

    #[test]
    #[ignore = "long"]
    fn every_generated_fault_is_valid_and_ends_in_time() {
        for family in &FAMILIES {
            let mut drawn = 0;
            for seed in 0..60 {
                for nodes in [1, 2, 7, 100] {
                    let mut scenario =
                        catalogue::named("calm-day", nodes).expect("BUG: the catalogue has it");
                    let fleet = FleetShape { nodes, zones: 4, forgetful: (1..nodes.div_ceil(3)).collect() };
                    let steps = (family.draw)(&mut Generator::new(seed), &fleet);
                    drawn += steps.len();
                    scenario.steps.extend(steps);
                    assert_eq!(scenario.check(), Ok(()), "{} {seed} {nodes}", family.name);
                    let read = file::parse(&file::write(&scenario), family.name, None);
                    assert_eq!(read.as_ref().map_err(ToString::to_string), Ok(&scenario), "{}", family.name);
                    let mut at = 0;
                    for step in &scenario.steps {
                        match step.when {
                            When::At(milliseconds) => at = milliseconds,
                            When::After(milliseconds) => at += milliseconds,
                            When::Opened { .. } | When::Running { .. } => continue,
                        }
                        let lasts = match &step.act {
                            Act::Fault(fault) => fault.lasts(),
                            Act::Crash { back_after, .. } => back_after.unwrap_or(0),
                            _ => 0,
                        };
                        assert!(at + lasts <= FAULTS_END_MILLISECONDS, "{} ends", family.name);
                    }
                }
            }
            assert!(drawn >= 100, "{} draws nothing", family.name);
        }
    }
}
