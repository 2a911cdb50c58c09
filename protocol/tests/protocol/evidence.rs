//! Trials that last as long as evidence is lacking, and votes that weigh as much as their requests (S28).

use groundswell_protocol::facts::{RolloutId, Statement};
use groundswell_protocol::node::event::{Hold, Stage};
use groundswell_protocol::time::{Span, Time};
use groundswell_protocol::trust::left_out::MemberSet;
use groundswell_protocol::trust::manifest::Manifest;

use crate::fleet::Fleet;
use crate::fleet::labelled::{MINUTE, named};
use crate::fleet::site::{BUSY, Conduct, NEW, OLD, SECOND, Site};

/// When the machine last entered the stage.
fn time_of(site: &Site, rollout: RolloutId, node: usize, stage: Stage) -> Time {
    site.fleet.entered(rollout, stage).into_iter().rfind(|(_, of)| *of == node).unwrap().0
}

fn trial_of(site: &Site, rollout: RolloutId, node: usize) -> Span {
    let began = site.fleet.entered(rollout, Stage::Trial).into_iter().find(|(_, of)| *of == node).unwrap().0;
    time_of(site, rollout, node, Stage::Healthy).since(began)
}

/// From the first switch until the last machine has confirmed it.
fn duration(site: &Site, rollout: RolloutId) -> Span {
    site.fleet.entered(rollout, Stage::Confirmed).last().unwrap().0.since(site.first_switch(rollout))
}

/// The nodes in the order in which they would get `NEW`.
fn rank_order(site: &mut Site) -> Vec<usize> {
    let (rollout, _) = site.fleet.sign(site.manifest("web", 2));
    site.fleet.rank_order(rollout)
}

/// A site whose clients are given by rank.
fn ranked(clients: &[u64]) -> (Site, Vec<usize>) {
    let mut site = Site::without_release(Fleet::labelled(clients.len(), |_| ("z", "r")), clients);
    let order = rank_order(&mut site);
    order.iter().zip(clients).for_each(|(node, rate)| site.clients[*node] = *rate);
    site.establish(site.manifest("web", 1));
    (site, order)
}

fn members(site: &Site, nodes: &[usize]) -> MemberSet {
    let Statement::Census(census) = &site.fleet.fixtures.census.statement else { unreachable!() };
    nodes.iter().map(|node| census.index_of(&site.fleet.machines[*node].id).unwrap()).collect()
}

#[track_caller]
fn assert_about(site: &Site, span: Span, seconds: u64) {
    let is_near = (seconds * 1000..seconds * 1000 + 1_200).contains(&span.0);
    assert!(is_near, "{span:?}, not {seconds} s:\n{}", site.story());
}

#[test]
fn three_machines_take_one_full_trial_its_bake_and_one_brief_trial() {
    for (rate, full_trial_s) in [(BUSY, 10), (0, 30)] {
        let mut site = Site::new(&[rate; 3]);
        let published = site.fleet.now;
        let rollout = site.deploy();
        site.await_done(rollout);
        let order = site.fleet.rank_order(rollout);
        assert_about(&site, site.first_switch(rollout).since(published), 0);
        assert_about(&site, trial_of(&site, rollout, order[0]), full_trial_s);
        let passed = time_of(&site, rollout, order[0], Stage::Healthy);
        for node in &order[1..] {
            assert_about(&site, time_of(&site, rollout, *node, Stage::Trial).since(passed), 5);
            assert_about(&site, trial_of(&site, rollout, *node), 3);
            assert!(site.report(*node, rollout).unwrap().is_brief);
        }
        assert_about(&site, duration(&site, rollout), full_trial_s + 5 + 3);
    }
}

#[test]
fn a_busy_machine_behind_an_idle_canary_has_a_full_trial() {
    let (mut site, order) = ranked(&[0, BUSY, 0]);
    let rollout = site.deploy();
    site.await_done(rollout);
    for (node, seconds) in order.into_iter().zip([30, 10, 3]) {
        assert_about(&site, trial_of(&site, rollout, node), seconds);
    }
}

#[test]
fn the_machine_after_a_dead_canary_has_the_full_trial() {
    let (mut site, order) = ranked(&[BUSY; 5]);
    site.fleet.crash(order[0]);
    let rollout = site.deploy();
    site.await_done(rollout);
    assert_about(&site, trial_of(&site, rollout, order[1]), 10);
    assert_about(&site, trial_of(&site, rollout, order[4]), 3);
}

#[test]
fn a_canary_that_dies_after_its_bake_does_not_keep_the_rest_waiting() {
    let (mut site, order) = ranked(&[BUSY; 7]);
    let rollout = site.deploy();
    site.await_that(MINUTE, |site| site.runners(NEW).len() > 1);
    site.fleet.crash(order[0]);
    site.await_that(MINUTE.times(2), |site| site.fleet.all_at(rollout, Stage::Confirmed));
}

#[test]
#[ignore = "long"]
fn a_hundred_machines_take_a_brief_trial_for_each_further_wave() {
    let mut site = Site::new(&[BUSY; 100]);
    let rollout = site.deploy();
    site.await_done(rollout);
    assert!(duration(&site, rollout) < Span::seconds(45), "{:?}\n{}", duration(&site, rollout), site.story());
}

#[test]
fn idle_passes_do_not_outweigh_a_failure_until_they_have_served_as_many() {
    for rank in [0, 2] {
        let mut clients = [0; 4];
        clients[rank] = BUSY;
        let (mut site, order) = ranked(&clients);
        let busy = order[rank];
        site.afflict(Conduct::Fails, move |process| process.is(NEW) && process.node == busy);
        let rollout = site.deploy();
        site.await_that(MINUTE.times(3), |site| site.fleet.seen(rollout).hold == Hold::Unrefuted);
        site.assert_for(MINUTE.times(2), |site| !site.is_done(rollout));
        assert!(site.runners(OLD).contains(&busy));
        site.clients.fill(BUSY);
        site.await_that(MINUTE.times(2), |site| site.is_done(rollout));
    }
}

#[test]
fn a_failure_that_nothing_refutes_stops_the_release_when_the_hold_is_over() {
    let mut site = Site::new(&[0, 0, BUSY, 0]);
    site.afflict(Conduct::Fails, |process| process.is(NEW));
    let rollout = site.deploy_with(|manifest| manifest.plan.hold_s = 120);
    site.await_that(MINUTE.times(5), |site| site.is_stopped(rollout) && site.all_run(OLD));
    assert!(site.fleet.entered(rollout, Stage::Confirmed).is_empty());
}

#[test]
fn machines_with_clients_go_first() {
    for busy in 0..4 {
        let mut clients = [0; 4];
        clients[busy] = BUSY;
        let mut site = Site::new(&clients);
        let with_clients = members(&site, &[busy]);
        let rollout = site.deploy_with(|manifest| manifest.with_clients = with_clients);
        site.await_done(rollout);
        assert_eq!(site.fleet.entered(rollout, Stage::Trial)[0].1, busy);
        assert_about(&site, duration(&site, rollout), 18);
    }
}

#[test]
fn idle_machines_are_not_opened_when_all_with_clients_have_failed() {
    let mut site = Site::new(&[0, 0, BUSY, 0]);
    site.afflict(Conduct::Fails, |process| process.is(NEW));
    let with_clients = members(&site, &[2]);
    let rollout = site.deploy_with(|manifest| {
        manifest.with_clients = with_clients;
        manifest.plan.hold_s = 120;
    });
    site.await_that(MINUTE.times(5), |site| site.is_stopped(rollout));
    assert_eq!(Vec::from_iter(site.fleet.tried(rollout)), [2], "{}", site.story());
}

#[test]
fn a_rollout_is_not_done_while_a_trial_finds_errors() {
    let (mut site, order) = ranked(&[BUSY; 4]);
    let last = order[3];
    site.afflict(Conduct::Fails, move |process| process.is(NEW) && process.node == last);
    let rollout = site.deploy();
    site.await_that(MINUTE.times(3), |site| site.is_done(rollout));
    let went_back = site.fleet.entered(rollout, Stage::Reverting).first().copied();
    assert!(went_back < site.fleet.entered(rollout, Stage::Confirmed).first().copied(), "{}", site.story());
    assert_eq!(went_back.map(|(_, node)| node), Some(last), "{}", site.story());
}

#[test]
fn a_version_that_fails_every_request_is_stopped_on_its_first_machines() {
    let mut site = Site::new(&[BUSY; 7]);
    site.afflict(Conduct::Fails, |process| process.is(NEW));
    let rollout = site.deploy();
    site.await_that(MINUTE.times(2), |site| site.is_stopped(rollout) && site.all_run(OLD));
    assert_eq!(site.fleet.tried(rollout).len(), 2);
}

#[test]
fn a_version_that_is_ten_times_slower_goes_back_within_half_a_minute() {
    let mut site = Site::new(&[BUSY; 3]);
    site.afflict(Conduct::Lags, |process| process.is(NEW));
    let rollout = site.deploy();
    site.await_that(MINUTE.times(3), |site| site.is_stopped(rollout));
    let (went_back, _) = site.fleet.entered(rollout, Stage::Reverting)[0];
    assert!(went_back <= site.first_switch(rollout) + Span::seconds(30), "{}", site.story());
}

#[test]
fn a_cold_start_of_twenty_seconds_is_borne() {
    let mut site = Site::new(&[BUSY; 3]);
    site.afflict(Conduct::Lags, |process| process.is(NEW) && process.age < SECOND.times(20));
    let rollout = site.deploy();
    site.await_done(rollout);
    site.advance(MINUTE.times(6));
    assert!(site.fleet.entered(rollout, Stage::Reverting).is_empty(), "{}", site.story());
}

/// `web` has the clients, and uses `base`.
pub(crate) fn with_caller(clients: &[u64]) -> Site {
    let mut site = Site::without_release(Fleet::labelled(clients.len(), |_| ("z", "r")), clients);
    site.establish(site.manifest("base", 1));
    site.establish(Manifest { uses: vec![named("base")], ..site.manifest("web", 1) });
    site
}

#[test]
fn a_canary_that_has_restarted_still_judges_its_requests() {
    let mut site = Site::new(&[BUSY; 3]);
    let rollout = site.deploy_with(|manifest| manifest.plan.canary.approve = true);
    site.await_that(MINUTE, |site| site.fleet.seen(rollout).hold == Hold::Approval);
    site.restart(site.runners(NEW)[0]);
    site.advance(SECOND.times(20));
    site.afflict(Conduct::Fails, |process| process.is(NEW));
    site.await_all_on(OLD, MINUTE);
}

#[test]
fn a_release_that_harms_its_caller_is_stopped() {
    for conduct in [Conduct::Fails, Conduct::IsDown] {
        let mut site = with_caller(&[BUSY; 4]);
        site.afflict(conduct, |process| process.component == "web" && process.is_beside("base-2"));
        let rollout = site.fleet.publish_manifest(site.manifest("base", 2));
        site.await_that(MINUTE.times(8), |site| site.is_stopped(rollout) && site.all_run("base-1"));
        assert!(site.fleet.tried(rollout).len() <= 2, "{conduct:?}: {}", site.story());
    }
}

#[test]
fn a_caller_that_fails_anyway_has_no_say() {
    for conduct in [Conduct::Fails, Conduct::IsDown] {
        let mut site = with_caller(&[BUSY; 3]);
        site.afflict(conduct, |process| process.component == "web");
        site.advance(MINUTE);
        let rollout = site.fleet.publish_manifest(site.manifest("base", 2));
        site.await_done(rollout);
        site.advance(MINUTE.times(6));
        assert!(site.fleet.entered(rollout, Stage::Reverting).is_empty(), "{conduct:?}: {}", site.story());
    }
}

#[test]
fn a_plan_that_allows_refusals_does_not_ask_callers() {
    let mut site = with_caller(&[BUSY; 3]);
    site.afflict(Conduct::Fails, |process| process.component == "web" && process.is_beside("base-2"));
    let mut manifest = site.manifest("base", 2);
    manifest.plan.allow_refusals = true;
    let rollout = site.fleet.publish_manifest(manifest);
    site.await_done(rollout);
}
