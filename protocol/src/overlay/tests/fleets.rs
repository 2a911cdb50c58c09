//! Whole fleets under faults. `--nocapture` shows what each has measured.

use super::network::{Network, Traffic};
use crate::bounds::LINKS_KEPT_MAX;

const SIZE: usize = 120;

fn settle(mut network: Network) -> Network {
    network.start(0..network.machines.len());
    network.run(90);
    network
}

fn most_links(network: &Network) -> usize {
    let most = network.machines.iter().map(|machine| machine.links.len()).max().unwrap();
    println!("at most {most} links");
    most
}

#[track_caller]
fn assert_rests(network: &mut Network) {
    network.run(120);
    assert_eq!(network.run(600), Traffic::default());
    assert!(most_links(network) <= LINKS_KEPT_MAX);
    assert!(network.running().iter().all(|index| network.overlay(*index).deadline().is_none()));
}

/// Members that are dead or cannot be dialled are still looked for, but seldom.
#[track_caller]
fn assert_calms_down(network: &mut Network) {
    network.run(900);
    let traffic = network.run(300);
    let machine_minutes = 5 * network.running().len();
    println!("{traffic:?} in {machine_minutes} machine minutes");
    assert!(traffic.messages < 6 * machine_minutes);
    assert!(traffic.dials < 2 * machine_minutes);
}

fn start_at_once(size: usize) {
    let mut network = Network::new(size, 1);
    network.start(0..size);
    assert!(network.form_ring() <= 40);
    assert!(network.traffic.dials < 30 * size);
    assert_rests(&mut network);
    assert_eq!(network.percent_delivered(1), 100);
    assert!(network.traffic.hops < 5 * network.traffic.letters);
    assert_rests(&mut network);
}

#[test]
fn machines_that_know_one_address_form_a_ring_and_rest() {
    start_at_once(SIZE);
}

#[test]
fn a_small_fleet_sends_nothing() {
    let mut network = Network::new(32, 2);
    network.start(0..32);
    assert_eq!(network.run(60).messages, 0);
}

#[test]
fn the_ring_follows_a_growing_census() {
    let mut network = Network::new(SIZE, 3);
    for sizes in [0, 20, 33, 34, 73, SIZE].windows(2) {
        network.set_census(sizes[1]);
        network.start(sizes[0]..sizes[1]);
        assert!(network.form_ring() <= 15);
        network.run(15);
        assert_eq!(network.percent_delivered(2), 100);
    }
    assert_rests(&mut network);
}

#[test]
fn a_fleet_that_becomes_small_returns_to_the_full_mesh() {
    let mut network = settle(Network::new(40, 14));
    network.cut_power(30..40);
    network.set_census(30);
    network.run(60);
    assert!(network.machines[..30].iter().all(|machine| machine.links.len() == 29));
    assert!(network.machines.iter().all(|machine| !network.overlay(0).routes_to(&machine.id)));
}

#[test]
fn all_restart_without_the_seed() {
    let mut network = settle(Network::new(SIZE, 4));
    network.cut_power(0..SIZE);
    network.start(1..SIZE);
    assert!(network.form_ring() <= 10);
    network.run(5);
    assert_eq!(network.percent_delivered(2), 100);
}

#[test]
fn machines_restart_while_their_links_linger() {
    let mut network = settle(Network::new(SIZE, 5));
    network.cut_power(0..SIZE / 3);
    network.start(0..SIZE / 3);
    network.run(5);
    assert!(network.percent_delivered(8) >= 95);
    assert_rests(&mut network);
    assert_eq!(network.percent_delivered(1), 100);
}

fn lose_machines(size: usize, dead: usize, percent_at_once: usize) {
    let mut network = settle(Network::new(size, 6));
    network.cut_power(0..dead);
    assert!(network.percent_delivered(10) >= percent_at_once);
    assert!(network.form_ring() <= 60);
    network.run(30);
    assert_eq!(network.percent_delivered(2), 100);
    assert_calms_down(&mut network);
    network.start(0..dead);
    assert!(network.form_ring() <= 10);
}

#[test]
fn a_tenth_dies_at_once() {
    lose_machines(SIZE, SIZE / 10, 97);
}

#[test]
fn a_third_dies_at_once() {
    lose_machines(SIZE, SIZE / 3, 90);
}

#[test]
fn splits_heal() {
    for (lasts, heals_within) in [(60, 45), (3600, 60)] {
        let mut network = settle(Network::new(SIZE, 7));
        network.split(2);
        network.run(lasts);
        network.split(1);
        assert!(network.form_ring() <= heals_within);
        network.run(10);
        assert_eq!(network.percent_delivered(4), 100);
    }
}

fn hide_behind_nat(size: usize, percent: usize, sites: usize) {
    println!("{percent} % of {size} in {sites} sites");
    let mut network = Network::new(size, 8);
    for (index, machine) in network.machines.iter_mut().enumerate().skip(size * (100 - percent) / 100) {
        machine.site = Some(index % sites);
    }
    let mut network = settle(network);
    assert!(network.percent_delivered(6) >= 98);
    assert_calms_down(&mut network);
    let pairs = network.random_pairs(300);
    for _ in 0..4 {
        network.deliver(&pairs, 5);
    }
    assert!(network.deliver(&pairs, 5) >= 100);
    assert!(most_links(&network) <= 54);
    let pairs = network.random_pairs(100);
    for &(from, to) in &pairs {
        let node = network.machines[to].id;
        network.call(from, |overlay, now| overlay.look_up(now, node));
    }
    network.run(5);
    assert_eq!(pairs.iter().filter(|pair| !network.located.contains(pair)).count(), 0);

    for _ in 0..2 {
        for &(from, to) in &pairs {
            let node = network.machines[to].id;
            network.call(from, |overlay, now| overlay.look_up_relays(now, node));
        }
        network.run(5);
    }
    assert_eq!(pairs.iter().filter(|pair| !network.relayable.contains(pair)).count(), 0);
}

#[test]
fn machines_behind_nat_are_reached() {
    hide_behind_nat(SIZE, 50, SIZE);
    hide_behind_nat(SIZE, 80, SIZE);
}

#[test]
fn sites_behind_nat_are_reached() {
    hide_behind_nat(SIZE, 50, 4);
    hide_behind_nat(SIZE, 80, 4);
}

fn drop_at_relays(size: usize) {
    let mut network = Network::new(size, 9);
    for machine in &mut network.machines[1..=size / 10] {
        machine.drops = true;
    }
    let mut network = settle(network);
    let pairs = network.random_pairs(300);
    assert!(network.deliver(&pairs, 5) >= 90);
    for _ in 0..4 {
        network.deliver(&pairs, 5);
    }
    assert!(network.deliver(&pairs, 5) >= 99);
}

#[test]
fn tunnels_find_ways_around_relays_that_drop() {
    drop_at_relays(SIZE);
}

#[test]
fn slow_machines_cause_no_storm() {
    let mut network = Network::new(SIZE, 10);
    for machine in &mut network.machines {
        machine.is_slow = true;
    }
    network.start(0..SIZE);
    assert!(network.form_ring() <= 120);
    assert!(network.traffic.dials < 30 * SIZE);
    assert_rests(&mut network);
    let pairs = network.random_pairs(300);
    let mut percents = Vec::new();
    for _ in 0..12 {
        percents.push(network.deliver(&pairs, 5));
        assert!(network.traffic.messages < 20 * pairs.len());
    }
    assert!(percents[6..].iter().sum::<usize>() >= 6 * 90);
    assert_rests(&mut network);
}

#[test]
fn one_of_eight_allows_four_links() {
    for seed in 0..20 {
        let mut network = Network::new(8, seed);
        network.machines[5].links_max = 4;
        let mut network = settle(network);
        assert_eq!(network.percent_delivered(2), 100);
        assert_rests(&mut network);
    }
}

#[test]
fn all_of_twenty_allow_eight_links() {
    for seed in 0..10 {
        let mut network = Network::new(20, seed);
        for machine in &mut network.machines {
            machine.links_max = 8;
        }
        let mut network = settle(network);
        assert_eq!(network.percent_delivered(2), 100);
        assert_rests(&mut network);
    }
}

#[test]
#[ignore = "long"]
fn a_thousand_start_at_once() {
    start_at_once(1000);
}

#[test]
#[ignore = "long"]
fn a_thousand_lose_a_third() {
    lose_machines(1000, 333, 80);
}

#[test]
#[ignore = "long"]
fn a_thousand_have_relays_that_drop() {
    drop_at_relays(1000);
}

#[test]
#[ignore = "long"]
fn hundreds_are_behind_nat() {
    hide_behind_nat(500, 80, 500);
    hide_behind_nat(500, 80, 4);
}
