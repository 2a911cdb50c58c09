//! The watch over a done release, and its recall (S29).

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::fact::body_id;
use groundswell_protocol::facts::{RolloutId, WatchState};
use groundswell_protocol::node::Input;
use groundswell_protocol::node::event::{Event, Hold, Stage};
use groundswell_protocol::node::record::Record;
use groundswell_protocol::time::Span;
use groundswell_protocol::trust::bundle::{Bundle, Part};
use groundswell_protocol::trust::manifest::{Changes, ComponentKind, Manifest, Requirement};
use groundswell_protocol::trust::pin::Machines;
use groundswell_protocol::trust::plan::Watch;

use crate::evidence::with_caller;
use crate::fleet::Fleet;
use crate::fleet::fixtures::web;
use crate::fleet::labelled::{MINUTE, MONDAY, named};
use crate::fleet::site::{BUSY, Conduct, NEW, OLD, QUIET, SECOND, Site};
use crate::{pins, replicas};

/// A release that is done without a request, and fails all that come.
fn done_unseen(site: &mut Site, change: impl FnOnce(&mut Manifest)) -> RolloutId {
    site.clients.fill(0);
    site.afflict(Conduct::Fails, |process| process.is(NEW));
    let rollout = site.deploy_with(change);
    site.await_done(rollout);
    site.advance(SECOND.times(10));
    rollout
}

fn quiet_site(count: usize) -> (Site, RolloutId) {
    let mut site = Site::new(&vec![QUIET; count]);
    let rollout = done_unseen(&mut site, |_| {});
    (site, rollout)
}

#[track_caller]
fn await_recall(site: &mut Site, rollout: RolloutId) {
    site.await_that(MINUTE.times(10), |site| site.is_stopped(rollout) && site.all_run(OLD));
    site.advance(SECOND.times(10));
    assert!(site.fleet.seen(rollout).is_recalled && site.all_run(OLD), "{}", site.story());
}

#[track_caller]
fn assert_never_went_back(site: &Site, rollout: RolloutId) {
    assert!(site.fleet.entered(rollout, Stage::Reverting).is_empty(), "{}", site.story());
}

#[test]
fn a_release_whose_first_requests_fail_is_recalled_however_late_they_come() {
    for count in 1..=4 {
        let (mut site, rollout) = quiet_site(count);
        site.advance(MINUTE.times(6));
        assert!(site.all_watch(rollout, WatchState::On));
        site.clients.fill(QUIET);
        await_recall(&mut site, rollout);
        assert!(site.failed_requests <= 20 * count as u64, "{count}: {}", site.failed_requests);
        let is_news = |event: &Event| matches!(event, Event::Watched { .. });
        assert_eq!(site.fleet.count_events(|node, event| node == 0 && is_news(event)), count, "one for each");
        site.assert_for(MINUTE, |site| site.all_run(OLD));
        assert!(site.fleet.has_converged());
    }
}

#[test]
fn a_recall_takes_idle_machines_back_too() {
    let (mut site, rollout) = quiet_site(5);
    site.clients[..2].fill(QUIET);
    await_recall(&mut site, rollout);
}

#[test]
#[ignore = "long"]
fn a_large_fleet_is_recalled() {
    let mut site = Site::new(&[QUIET; 70]);
    let rollout = done_unseen(&mut site, |manifest| manifest.large_fleet = true);
    site.clients[50..].fill(QUIET);
    await_recall(&mut site, rollout);
}

#[test]
fn a_machine_that_comes_empty_after_a_recall_gets_the_release_before() {
    let (mut site, rollout) = quiet_site(4);
    site.fleet.crash(0);
    site.clients.fill(QUIET);
    await_recall(&mut site, rollout);
    let fixtures = &site.fleet.fixtures;
    let trusted = [&fixtures.policy_fact, &fixtures.census].map(|fact| Record::Fact(fact.signed.clone()));
    let machine = &mut site.fleet.machines[0];
    machine.disk.durable = trusted.map(|record| (record.key(fixtures.fleet), record)).into();
    machine.slot.clear();
    site.fleet.start(0);
    site.await_all_on(OLD, MINUTE.times(3));
}

#[test]
fn a_recall_takes_the_canary_of_an_unfinished_release_back_to_the_fleets_version() {
    let mut site = Site::new(&[QUIET; 3]);
    site.clients.fill(0);
    let unfinished = site.deploy_with(|manifest| manifest.plan.canary.approve = true);
    site.await_that(MINUTE.times(2), |site| site.fleet.seen(unfinished).hold == Hold::Approval);
    site.afflict(Conduct::Fails, |process| !process.is(OLD));
    let fix = site.fleet.publish_manifest(site.manifest("web", 3));
    site.await_done(fix);
    site.clients.fill(QUIET);
    site.await_that(MINUTE.times(10), |site| site.is_stopped(fix) && site.all_run(OLD));
}

#[test]
fn a_fix_follows_a_recall() {
    let (mut site, rollout) = quiet_site(3);
    site.clients.fill(QUIET);
    await_recall(&mut site, rollout);
    let fix = site.fleet.publish_manifest(site.manifest("web", 3));
    site.await_done(fix);
    site.advance(MINUTE.times(2));
    assert!(site.all_run("web-3") && site.fleet.has_converged());
}

#[test]
fn a_reserve_is_retired_two_releases_later_also_on_a_machine_that_was_away() {
    let mut site = Site::new(&[QUIET; 4]);
    let first = site.fleet.status(0).rollouts[0].rollout;
    let is_kept = |site: &Site, node: usize| {
        let is_its_manifest =
            |record: &Record| matches!(record, Record::Fact(fact) if body_id(&fact.body) == first.0);
        site.fleet.machines[node].disk.durable.values().any(is_its_manifest)
    };
    site.fleet.crash(3);
    for (sequence, is_reserve) in [(2, true), (3, false)] {
        let rollout = site.fleet.publish_manifest(site.manifest("web", sequence));
        site.await_done(rollout);
        site.advance(MINUTE.times(2));
        assert!(site.fleet.status(0).ended.iter().any(|ended| ended.rollout == first), "{sequence}");
        assert!(site.fleet.rollout(0, first).is_none(), "{sequence}");
        assert_eq!(is_kept(&site, 0), is_reserve, "{sequence}");
        assert!(site.fleet.has_converged(), "{sequence}");
    }
    site.fleet.start(3);
    site.await_all_on("web-3", MINUTE.times(3));
    site.advance(MINUTE.times(2));
    assert!(!is_kept(&site, 3) && site.fleet.has_converged());
}

#[test]
fn one_machine_of_three_goes_back_alone_and_stays_until_it_is_started() {
    let (mut site, rollout) = quiet_site(3);
    site.clients[1] = QUIET;
    site.advance(MINUTE.times(5));
    let is_back_alone = |site: &Site| site.runners(OLD) == [1] && !site.is_stopped(rollout);
    site.assert_for(MINUTE.times(10), is_back_alone);
    assert_eq!(site.report(1, rollout).unwrap().watch, WatchState::WentBack);
    site.restart(1);
    site.assert_for(MINUTE.times(10), is_back_alone);
    site.heal();
    site.fleet.input(1, Input::Retry(web()));
    site.await_done(rollout);
}

#[test]
fn a_release_is_not_blamed_until_the_old_version_has_had_requests() {
    let (mut site, rollout) = quiet_site(1);
    site.clients.fill(QUIET);
    site.await_all_on(OLD, MINUTE.times(3));
    site.clients.fill(0);
    site.assert_for(MINUTE.times(20), |site| !site.is_stopped(rollout));
    site.clients.fill(QUIET);
    await_recall(&mut site, rollout);
}

#[test]
fn an_outage_recalls_nothing_and_all_end_on_the_release() {
    for (rate, seconds) in [(QUIET, 20), (QUIET, 90), (QUIET, 600), (BUSY, 5), (BUSY, 40), (BUSY, 600)] {
        for rate_before in [0, rate] {
            let mut site = Site::new(&[rate; 3]);
            site.clients.fill(rate_before);
            let rollout = site.deploy();
            site.await_done(rollout);
            site.advance(SECOND.times(30));
            site.clients.fill(rate);
            let ends = site.fleet.now + Span::seconds(seconds);
            site.afflict(Conduct::Fails, move |process| process.now < ends);
            site.assert_for(Span::seconds(seconds + 300), |site| !site.is_stopped(rollout));
            let is_confirmed = site.fleet.all_at(rollout, Stage::Confirmed) && site.all_run(NEW);
            assert!(is_confirmed, "{rate_before} then {rate} a minute, {seconds} s:\n{}", site.story());
        }
    }
}

#[test]
fn a_second_trial_that_does_not_start_confirms_nothing() {
    let (mut site, rollout) = quiet_site(3);
    site.fleet.unstartable.extend((0..3).map(|node| (node, Digest::of(NEW.as_bytes()))));
    site.clients.fill(QUIET);
    site.await_all_on(OLD, MINUTE.times(3));
    site.heal();
    site.assert_for(MINUTE.times(5), |site| !site.is_stopped(rollout));
    site.fleet.unstartable.clear();
    site.await_all_on(NEW, MINUTE.times(70));
}

#[test]
fn an_outage_that_ends_just_as_machines_go_back_recalls_nothing() {
    for count in [1, 3] {
        let (mut site, rollout) = quiet_site(count);
        site.clients.fill(QUIET);
        site.await_all_on(OLD, MINUTE.times(3));
        site.heal();
        site.assert_for(MINUTE.times(5), |site| !site.is_stopped(rollout));
        site.await_done(rollout);
        assert!(site.all_run(NEW));
    }
}

#[track_caller]
fn assert_alarm_until_healed(site: &mut Site, rollout: RolloutId) {
    site.clients.fill(QUIET);
    site.await_that(MINUTE.times(3), |site| site.all_watch(rollout, WatchState::Alarm));
    site.advance(MINUTE.times(2));
    assert_never_went_back(site, rollout);
    assert!(!site.fleet.seen(rollout).watch.unwrap().rolls_back);
    let is_alarm = |event: &Event| matches!(event, Event::Watched { state: WatchState::Alarm, .. });
    assert_eq!(site.fleet.count_events(|node, event| node == 0 && is_alarm(event)), site.clients.len());
    site.heal();
    site.await_that(MINUTE.times(10), |site| site.all_watch(rollout, WatchState::On));
}

#[test]
fn a_release_that_must_not_be_undone_only_raises_an_alarm_which_clears() {
    let changes: [fn(&mut Manifest); 3] = [
        |manifest| manifest.plan.watch = Some(Watch { rolls_back: false, ..Watch::default() }),
        |manifest| manifest.changes = Changes::ByHooks,
        |manifest| manifest.migrates = true,
    ];
    for change in changes {
        let mut site = Site::new(&[QUIET; 2]);
        let rollout = done_unseen(&mut site, change);
        assert_alarm_until_healed(&mut site, rollout);
    }
}

#[test]
fn a_first_release_only_raises_an_alarm() {
    let mut fleet = Fleet::bare(2);
    fleet.start_all();
    let mut site = Site::without_release(fleet, &[0; 2]);
    let rollout = done_unseen(&mut site, |_| {});
    assert_alarm_until_healed(&mut site, rollout);
}

#[test]
fn a_machine_whose_data_was_restored_only_raises_an_alarm() {
    let (mut site, rollout) = quiet_site(1);
    site.fleet.input(0, Input::Restored(web()));
    site.clients.fill(QUIET);
    site.await_that(MINUTE.times(3), |site| site.all_watch(rollout, WatchState::Alarm));
    assert_never_went_back(&site, rollout);
}

#[test]
fn a_pinned_machine_stays_through_its_own_watch_and_a_recall() {
    let (mut site, rollout) = quiet_site(4);
    let pin = pins::pin(Machines::One(site.fleet.machines[2].id), 1_500);
    pins::set(&mut site.fleet, pin);
    site.clients.fill(QUIET);
    site.await_that(MINUTE.times(10), |site| site.is_stopped(rollout));
    site.assert_for(MINUTE.times(3), |site| site.runners(NEW).contains(&2));
    assert_eq!(site.runners(NEW), [2]);
    site.await_all_on(OLD, MINUTE.times(25));
}

#[test]
fn the_next_release_ends_the_watch() {
    let (mut site, rollout) = quiet_site(3);
    let mut next = site.manifest("web", 3);
    next.plan.schedule.start = Some(MONDAY + 3_600);
    site.fleet.publish_manifest(next);
    site.await_that(MINUTE, |site| site.all_watch(rollout, WatchState::Over));
    assert_eq!(site.fleet.seen(rollout).watch, None);
    site.clients.fill(QUIET);
    site.advance(MINUTE.times(3));
    assert_never_went_back(&site, rollout);
}

#[test]
fn the_next_release_of_their_reader_ends_the_watch_of_settings() {
    let mut site = with_caller(&[QUIET; 3]);
    site.clients.fill(0);
    let settings = Manifest { kind: ComponentKind::Config, ..site.manifest("base", 2) };
    let mut reader = site.manifest("web", 2);
    reader.requires = vec![Requirement { component: settings.component.clone(), min_sequence: 2 }];
    reader.plan.schedule.start = Some(MONDAY + 3_600);
    let rollout = site.fleet.publish_manifest(settings);
    site.await_done(rollout);
    site.await_that(MINUTE, |site| site.all_watch(rollout, WatchState::On));

    site.fleet.publish_manifest(reader);
    site.await_that(MINUTE, |site| site.all_watch(rollout, WatchState::Over));
}

#[test]
fn what_another_environment_requires_keeps_no_release_from_its_recall() {
    let mut site = Site::without_release(
        Fleet::labelled(4, |node| ("z", if node < 3 { "r" } else { "staging" })),
        &[QUIET, QUIET, QUIET, 0],
    );
    let for_ring = |ring: &str, mut manifest: Manifest| {
        manifest.select.rings = vec![ring.to_owned()];
        manifest
    };
    site.establish(site.manifest("web", 1));
    site.clients.fill(0);
    site.afflict(Conduct::Fails, |process| process.is(NEW));
    let rollout = site.fleet.publish_manifest(for_ring("r", site.manifest("web", 2)));
    site.await_that(MINUTE.times(10), |site| site.is_done(rollout));
    let mut other = for_ring("staging", site.manifest("base", 1));
    other.requires = vec![Requirement { component: web(), min_sequence: 3 }];
    site.fleet.publish_manifest(other);
    site.clients[..3].fill(QUIET);
    site.await_that(MINUTE.times(10), |site| site.is_stopped(rollout));
}

#[test]
fn a_busy_release_is_watched_for_five_minutes() {
    let mut site = Site::new(&[BUSY; 2]);
    let rollout = site.deploy();
    site.await_done(rollout);
    site.advance(MINUTE.times(4));
    assert!(site.all_watch(rollout, WatchState::On));
    site.await_that(SECOND.times(70), |site| site.all_watch(rollout, WatchState::Over));
}

#[test]
fn the_watch_ends_after_its_time_also_across_a_restart() {
    let mut site = Site::new(&[QUIET; 2]);
    let watch = Watch { for_s: 600, ..Watch::default() };
    let rollout = done_unseen(&mut site, |manifest| manifest.plan.watch = Some(watch));
    site.advance(MINUTE.times(5));
    site.restart(0);
    site.advance(MINUTE.times(4));
    assert!(site.all_watch(rollout, WatchState::On), "{}", site.story());
    site.await_that(MINUTE.times(2), |site| site.all_watch(rollout, WatchState::Over));
    assert_eq!(site.fleet.seen(rollout).watch.unwrap().left_ms, 0);
    site.restart(1);
    site.clients.fill(QUIET);
    site.advance(MINUTE.times(3));
    assert_never_went_back(&site, rollout);
}

#[test]
fn a_machine_that_crashes_at_any_write_of_its_brief_trial_still_watches() {
    for write in 1..=8 {
        let mut site = Site::new(&[0; 2]);
        let rollout = site.deploy();
        site.await_that(MINUTE, |site| !site.runners(NEW).is_empty());
        site.advance(SECOND.times(33));
        let later = site.runners(OLD)[0];
        let machine = &mut site.fleet.machines[later];
        machine.crash_at_write = Some(machine.disk.write_count + write);
        site.advance(SECOND.times(15));
        site.await_done(rollout);
        site.await_that(MINUTE, |site| site.all_watch(rollout, WatchState::On));
    }
}

#[test]
fn a_recall_survives_a_restart_of_all_in_each_stage() {
    for stage in [Stage::Confirmed, Stage::Reverting, Stage::Reprobing, Stage::Trial] {
        let (mut site, rollout) = quiet_site(2);
        site.clients.fill(QUIET);
        let since = site.fleet.now;
        site.await_that(MINUTE.times(10), |site| {
            stage == Stage::Confirmed || site.fleet.entered(rollout, stage).iter().any(|(at, _)| *at > since)
        });
        (0..2).for_each(|node| site.restart(node));
        await_recall(&mut site, rollout);
        (0..2).for_each(|node| site.restart(node));
        site.assert_for(MINUTE, |site| site.all_run(OLD));
    }
}

#[test]
fn a_recall_survives_a_crash_at_each_write() {
    for write in 1..=18 {
        let (mut site, rollout) = quiet_site(1);
        let machine = &mut site.fleet.machines[0];
        machine.crash_at_write = Some(machine.disk.write_count + write);
        site.clients.fill(QUIET);
        await_recall(&mut site, rollout);
    }
}

#[test]
fn a_bundle_is_recalled_as_a_whole() {
    let mut site = with_caller(&[QUIET; 3]);
    site.clients.fill(0);
    site.afflict(Conduct::Fails, |process| process.is(NEW));
    let manifests = ["base", "web"].map(|name| site.manifest(name, 2));
    let parts = manifests.iter().map(|one| Part { component: one.component.clone(), order: one.order });
    let bundle = Some(Bundle { id: Digest::of(b"bundle"), parts: parts.collect() });
    let [base, web] = manifests
        .map(|manifest| site.fleet.publish_manifest(Manifest { bundle: bundle.clone(), ..manifest }));
    site.await_done(base);
    site.await_done(web);
    site.clients.fill(QUIET);
    await_recall(&mut site, web);
    site.await_all_on("base-1", MINUTE);
    assert!(site.fleet.seen(base).is_recalled);
    site.assert_for(MINUTE, |site| site.all_run("base-1") && site.all_run(OLD));
}

#[test]
fn a_release_is_recalled_for_the_first_requests_of_its_caller() {
    let mut site = with_caller(&[QUIET; 3]);
    site.clients.fill(0);
    site.afflict(Conduct::Fails, |process| process.component == "web" && process.is_beside("base-2"));
    let rollout = site.fleet.publish_manifest(site.manifest("base", 2));
    site.await_done(rollout);
    site.advance(MINUTE.times(6));
    site.clients.fill(QUIET);
    site.await_that(MINUTE.times(10), |site| site.is_stopped(rollout) && site.all_run("base-1"));
}

#[test]
fn a_watched_caller_does_not_go_back_for_what_has_sent_its_back_end_back() {
    let mut site = with_caller(&[BUSY; 3]);
    site.clients.fill(0);
    let uses = vec![site.manifest("base", 2).component];
    let caller = site.deploy_with(|manifest| manifest.uses = uses);
    site.await_done(caller);
    site.afflict(Conduct::Fails, |process| process.component == "web" && process.is_beside("base-2"));
    let back_end = site.fleet.publish_manifest(site.manifest("base", 2));
    site.await_that(MINUTE, |site| !site.runners("base-2").is_empty());
    site.clients.fill(BUSY);
    site.await_that(MINUTE.times(10), |site| site.is_stopped(back_end) && site.all_run("base-1"));
    site.advance(MINUTE.times(2));
    assert_never_went_back(&site, caller);
}

#[test]
fn a_watched_caller_does_not_go_back_while_its_back_end_is_down() {
    let mut site = with_caller(&[QUIET; 3]);
    let uses = vec![site.manifest("base", 1).component];
    let caller = site.deploy_with(|manifest| manifest.uses = uses);
    site.await_done(caller);
    site.set_conduct(|process| if process.component == "web" { Conduct::Fails } else { Conduct::IsDown });
    site.advance(MINUTE.times(4));
    site.heal();
    site.advance(MINUTE.times(2));
    assert_never_went_back(&site, caller);
}

#[test]
fn watched_code_does_not_go_back_for_its_first_variables() {
    let mut site = Site::new(&[BUSY; 3]);
    for node in 0..3 {
        site.fleet.machines[node].components.insert(named("web.variables"));
        site.restart(node);
    }
    site.advance(MINUTE);
    site.clients.fill(0);
    let code = site.deploy();
    site.await_done(code);
    let variables = |site: &Site, sequence| Manifest {
        kind: ComponentKind::Config,
        ..site.manifest("web.variables", sequence)
    };
    site.establish(variables(&site, 1));
    site.afflict(Conduct::Fails, |process| {
        process.component == "web" && process.is_beside("web.variables-2")
    });
    let bad = site.fleet.publish_manifest(variables(&site, 2));
    site.await_that(MINUTE, |site| !site.runners("web.variables-2").is_empty());
    site.clients.fill(BUSY);
    site.await_that(MINUTE.times(10), |site| site.is_stopped(bad) && site.all_run("web.variables-1"));
    site.advance(MINUTE);
    assert_never_went_back(&site, code);
}

#[test]
fn replicas_are_recalled_in_their_seats() {
    let mut site = Site::without_release(replicas::fleet(4), &[QUIET; 4]);
    let placed = |site: &Site, sequence, kept: &[usize], added: &[usize]| {
        site.fleet.with_replicas(site.manifest("web", sequence), replicas::exactly(2), kept, added)
    };
    site.fleet.publish_manifest(placed(&site, 1, &[], &[0, 1]));
    site.advance(MINUTE.times(2));
    site.clients.fill(0);
    site.afflict(Conduct::Fails, |process| process.is(NEW));
    let rollout = site.fleet.publish_manifest(placed(&site, 2, &[0, 1], &[]));
    site.advance(MINUTE.times(2));
    assert_eq!(site.runners(NEW), [0, 1]);
    site.clients.fill(QUIET);
    site.await_that(MINUTE.times(10), |site| site.is_stopped(rollout));
    site.advance(MINUTE.times(3));
    assert_eq!((site.runners(OLD), site.runners(NEW)), (vec![0, 1], vec![]), "{}", site.story());
}

#[test]
fn a_version_that_crashes_every_45_seconds_is_recalled_within_200() {
    for rate in [0, BUSY] {
        let mut site = Site::new(&[rate; 3]);
        site.afflict(Conduct::Crashes, |process| process.is(NEW) && process.age >= SECOND.times(45));
        let rollout = site.deploy();
        site.await_that(SECOND.times(200), |site| site.is_stopped(rollout));
        site.await_all_on(OLD, SECOND.times(10));
    }
}

#[test]
fn a_version_that_fails_from_an_age_on_is_borne_for_a_minute_only_once() {
    let mut site = Site::new(&[BUSY; 3]);
    site.afflict(Conduct::Fails, |process| process.is(NEW) && process.age > SECOND.times(40));
    let rollout = site.deploy();
    site.await_done(rollout);
    await_recall(&mut site, rollout);
    assert!(site.failed_requests < 3 * BUSY * 3 / 2, "{} failed: {}", site.failed_requests, site.story());
}

#[test]
fn one_crash_recalls_nothing() {
    let mut site = Site::new(&[BUSY; 3]);
    let rollout = site.deploy();
    site.await_done(rollout);
    let at = site.fleet.now + SECOND.times(30);
    site.afflict(Conduct::Crashes, move |process| process.now == at);
    site.await_that(MINUTE.times(7), |site| site.all_watch(rollout, WatchState::Over));
    assert_never_went_back(&site, rollout);
}
