//! Tests of the link model: latency, queueing, loss, cuts and reach.

use super::*;
use crate::scenario::links::{Bursts, ClassName, Distance};

const NODES: usize = 8;

fn links(spec: LinkSpec) -> Links {
    let zones: Vec<u16> = (0..8).map(|index| index % 4).collect();
    Links::new(spec, &zones, &Generator::new(7))
}

fn set_of(indices: &[u32]) -> MachineSet {
    MachineSet::of(NODES, indices.iter().copied())
}

/// Sends 1,000 frames of 100 bytes, one per second from `second` on, and counts the arrivals.
fn arrive_from(links: &mut Links, from: u32, to: u32, second: u64) -> usize {
    let frames = (second..second + 1000).map(|n| links.transmit(Moment::seconds(n), from, to, 100));
    frames.map(|arrivals| arrivals.iter().flatten().count()).sum()
}

fn arrive(links: &mut Links, from: u32, to: u32) -> usize {
    arrive_from(links, from, to, 0)
}

#[test]
fn a_cut_one_way_leaves_the_other_way_open() {
    let mut links = links(LinkSpec { duplicate_permille: 0, ..LinkSpec::default() });
    links.cut(1, set_of(&[0]), set_of(&[0]).complement());
    assert!(!links.passes(0, 3) && links.passes(3, 0) && links.passes(3, 4));
    assert!(!links.connected(0, 3) && !links.connected(3, 0) && links.connected(3, 4));
    assert_eq!((arrive(&mut links, 0, 3), arrive(&mut links, 3, 0)), (0, 1000));
    links.end(1);
    assert!(links.connected(0, 3));
}

#[test]
fn a_clog_delays_all_frames_until_it_ends() {
    let mut links = links(LinkSpec::default());
    let until = Moment::seconds(60);
    links.clog(1, set_of(&[2]), set_of(&[]).complement(), until);
    for second in 0..50 {
        let [first, _] = links.transmit(Moment::seconds(second), 2, 5, 100);
        let at = first.expect("a clog loses nothing").at;
        assert!(at >= until && at.0 <= until.0 + CLOG_SPREAD_MICROS, "{at}");
    }
    let [first, _] = links.transmit(Moment::seconds(1), 5, 2, 100);
    assert!(first.expect("nothing is lost").at < Moment::seconds(2));
}

#[test]
fn latency_is_zone_distance_plus_a_fixed_value_per_pair() {
    let mut distances = vec![vec![Distance(0); 4]; 4];
    distances[0][1] = Distance(80_000);
    distances[1][0] = Distance(120_000);
    let spec = LinkSpec { distances, jitter_micros: 0, ..LinkSpec::default() };
    let links = links(spec);
    let near = links.fixed_latency_micros(0, 4);
    assert!((1_000..=40_000).contains(&near));
    assert_eq!(near, links.fixed_latency_micros(4, 0));
    let pair = links.fixed_latency_micros(0, 1) - 80_000;
    assert!((1_000..=40_000).contains(&pair));
    assert_eq!(links.fixed_latency_micros(1, 0), pair + 120_000);
}

#[test]
fn an_uplink_sends_in_sequence_and_bounds_its_queue() {
    let spec = LinkSpec { up_bytes: 1_000, jitter_micros: 0, duplicate_permille: 0, ..LinkSpec::default() };
    let mut links = links(spec);
    let fixed = links.fixed_latency_micros(0, 1);
    let arrivals: Vec<Option<u64>> =
        (0..7).map(|_| links.transmit(Moment::default(), 0, 1, 1_000)[0].map(|a| a.at.0 - fixed)).collect();
    let second = |n: u64| Some(n * 1_000_000);
    assert_eq!(arrivals[..6], [second(1), second(2), second(3), second(4), second(5), second(6)]);
    assert_eq!(arrivals[6], None, "five seconds of frames wait already");
    assert!(links.transmit(Moment::seconds(9), 0, 1, 1_000)[0].is_some());
}

#[test]
fn loss_and_damage_match_their_configured_rates() {
    let spec =
        LinkSpec { loss_permille: 100, duplicate_permille: 0, damage_permille: 250, ..LinkSpec::default() };
    let mut links = links(spec);
    let arrived = arrive(&mut links, 0, 1);
    assert!((870..930).contains(&arrived), "{arrived}");
    let damaged = usize::try_from(links.stats().damaged).expect("small");
    assert!((arrived / 5..arrived * 3 / 10).contains(&damaged), "{damaged}");
    links.impair(1, set_of(&[1]), Impairment { loss: 900, ..Impairment::default() });
    assert_eq!(arrive_from(&mut links, 0, 1, 2_000), 0);
    assert!(arrive_from(&mut links, 0, 2, 4_000) > 800);
    links.end(1);
    assert!(arrive_from(&mut links, 0, 1, 6_000) > 800);
}

#[test]
fn bursts_lose_frames_in_a_row() {
    let bursts = Some(Bursts { begin: 10, end: 100, loss: 1000 });
    let mut links = links(LinkSpec { bursts, duplicate_permille: 0, ..LinkSpec::default() });
    let lost: Vec<bool> =
        (0..10_000).map(|n| links.transmit(Moment::seconds(n), 0, 1, 100)[0].is_none()).collect();
    let all = lost.iter().filter(|l| **l).count();
    let runs = lost.windows(2).filter(|pair| !pair[0] && pair[1]).count();
    assert!((600..1_300).contains(&all), "about a tenth of frames fall into bursts: {all}");
    assert!(all / runs >= 7, "{all} frames in {runs} runs: ten in a row on average");
}

#[test]
fn only_a_long_burst_is_an_outage() {
    let bursts = Some(Bursts { begin: 1000, end: 0, loss: 1000 });
    let mut links = links(LinkSpec { bursts, ..LinkSpec::default() });
    links.transmit(Moment::seconds(10), 0, 1, 100);
    links.transmit(Moment::seconds(15), 0, 1, 100);
    assert_eq!(links.last_outage(), Moment::default());
    links.transmit(Moment::seconds(16), 0, 1, 100);
    assert_eq!(links.last_outage(), Moment::seconds(16));
}

#[test]
fn faults_do_not_shift_the_draws_of_other_frames() {
    let spec = LinkSpec { loss_permille: 200, bursts: None, ..LinkSpec::default() };
    let mut calm = links(spec.clone());
    let mut rough = links(spec);
    rough.impair(1, set_of(&[7]), Impairment { loss: 1000, damage: 500, ..Impairment::default() });
    rough.cut(2, set_of(&[0]), set_of(&[6]));
    for n in 0..300 {
        let to = [1, 7, 6][n % 3];
        let now = Moment::seconds(n as u64 * 10);
        let one = calm.transmit(now, 0, to, 100);
        let other = rough.transmit(now, 0, to, 100);
        if to == 1 {
            assert_eq!(one, other);
        }
    }
}

#[test]
fn machines_are_linked_if_either_can_dial_the_other() {
    let mut links = links(LinkSpec::default());
    let class = |reach| ClassSpec {
        name: ClassName::new("edge").expect("a good name"),
        up_bytes: Some(5),
        down_bytes: None,
        reach,
    };
    for (node, reach) in [(0, Reach::Nobody), (1, Reach::Nobody), (2, Reach::Zone), (6, Reach::Zone)] {
        links.set_class(node, &class(reach));
    }
    let pairs = [(0, 3, true), (0, 1, false), (2, 6, true), (2, 3, true), (0, 2, false), (0, 4, true)];
    for (one, other, expected) in pairs {
        assert_eq!(links.connected(one, other), expected, "{one} and {other}");
        assert_eq!(links.connected(other, one), expected, "{other} and {one}");
    }
    assert_eq!(links.rates(0), (5, LinkSpec::default().down_bytes));
}
