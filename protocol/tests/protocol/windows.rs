//! Starts, windows, blackout days and wrong clocks.

use groundswell_protocol::node::Event;
use groundswell_protocol::node::event::{Hold, Stage};
use groundswell_protocol::time::{Span, Time};
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::trust::schedule::{DAY, Days, Schedule, TimeZone, Window};
use proptest::prelude::*;

use super::fleet::fixtures::plan;
use super::fleet::labelled::{MINUTE, MONDAY};
use super::fleet::{FIRST, Fleet};

fn daily(from_s: u32, to_s: u32) -> Window {
    Window { days: Window::EVERY_DAY, from_s, to_s, time_zone: None }
}

fn within(windows: Vec<Window>) -> Plan {
    Plan { schedule: Schedule { windows, ..Schedule::default() }, hold_s: 20, ..plan() }
}

#[test]
fn a_window_that_closes_in_mid_wave_holds_without_a_stall() {
    let mut fleet = Fleet::labelled(7, |_| ("z", "r"));
    let rollout = fleet.publish_plan(within(vec![daily(30, 34), daily(90, 200)]));
    fleet.await_hold(rollout, Hold::Window);
    assert_eq!(fleet.seen(rollout).gates.windows[0].changes_at, Some(MONDAY + 30));
    fleet.advance(MINUTE);
    assert_eq!((fleet.seen(rollout).hold, fleet.tried(rollout).len()), (Hold::Window, 3));
    assert_eq!(fleet.entered(rollout, Stage::Healthy).len(), 3, "begun trials are completed");
    fleet.await_all(rollout, Stage::Confirmed);
    for (at, _) in fleet.entered(rollout, Stage::Activating) {
        assert!((30_000..35_000).contains(&at.0) || at.0 >= 90_000, "{at:?}");
    }
}

#[test]
fn a_zone_that_waits_for_its_own_window_holds_nobody_and_still_gets_waves() {
    let mut fleet = Fleet::labelled(10, |node| (if node == 0 { "east" } else { "west" }, "r"));
    let mut plan = within(vec![daily(0, 600)]);
    plan.schedule.zone_times = vec![("west".into(), "late".into())];
    plan.schedule.time_zones = vec![TimeZone { name: "late".into(), offsets: vec![(0, -120)] }];
    let rollout = fleet.publish_plan(plan);
    fleet.advance(MINUTE);
    assert_eq!((fleet.seen(rollout).hold, Vec::from_iter(fleet.tried(rollout))), (Hold::Window, vec![0]));
    fleet.run_until(MINUTE.times(2), |fleet| fleet.now >= Time(122_500));
    assert_eq!(fleet.tried(rollout).len(), 3, "the second wave");
    fleet.await_all(rollout, Stage::Confirmed);
}

#[test]
fn a_ring_that_may_go_at_any_time_waits_only_for_the_start() {
    let mut fleet = super::rings::fleet(7, 3);
    let mut plan = Plan { rings: super::rings::two_rings().rings, ..within(vec![daily(200, 600)]) };
    plan.rings[0].any_time = true;
    plan.schedule.start = Some(MONDAY + 30);
    let rollout = fleet.publish_plan(plan);
    fleet.advance(MINUTE.times(2));
    assert_eq!(
        (fleet.seen(rollout).hold, Vec::from_iter(fleet.tried(rollout))),
        (Hold::Window, vec![0, 1, 2])
    );
    fleet.await_all(rollout, Stage::Confirmed);
    let began = fleet.entered(rollout, Stage::Activating);
    assert!(began.iter().all(|(at, _)| at.0 >= 30_000), "{began:?}");
    assert_eq!(began.iter().filter(|(at, _)| at.0 >= 200_000).count(), 4, "production keeps to the window");
}

#[test]
fn a_machine_with_a_wrong_clock_goes_by_the_fleets() {
    let mut fleet = Fleet::labelled(5, |_| ("z", "r"));
    for (node, zero) in [(1, MONDAY + 3_600), (2, 0)] {
        fleet.wall_clocks.insert(node, zero);
        fleet.crash(node);
        fleet.start(node);
    }
    let rollout = fleet.publish_plan(within(vec![daily(30, 600)]));
    fleet.await_all(rollout, Stage::Confirmed);
    assert_eq!(fleet.count_events(|node, event| matches!(event, Event::Clock { .. }) && node == 1), 1);
    assert_eq!(fleet.count_events(|_, event| matches!(event, Event::Clock { .. })), 2);
    assert!((0..5).all(|node| fleet.status(node).clock.wrong.len() == 2));
}

#[test]
fn a_machine_that_returns_after_the_rollout_waits_for_the_window() {
    let mut fleet = Fleet::labelled(5, |_| ("z", "r"));
    fleet.crash(0);
    let rollout = fleet.publish_plan(Plan { stage_s: 5, ..within(vec![daily(0, 60), daily(200, 400)]) });
    fleet.await_all(rollout, Stage::Confirmed);
    fleet.advance(MINUTE);
    fleet.start(0);
    fleet.advance(Span::seconds(30));
    assert_eq!(fleet.stage(0, rollout), Some(Stage::Staged));
    fleet.await_all(rollout, Stage::Confirmed);
    assert!(fleet.now >= Time(200_000));
}

#[test]
fn local_time_follows_the_offsets_and_windows_pass_midnight() {
    let hours = |count: u64| MONDAY + count * 3_600;
    let friday_night = Window { days: 1 << 4, from_s: 22 * 3_600, to_s: 2 * 3_600, time_zone: None };
    let mut schedule = Schedule {
        windows: vec![friday_night],
        time_zone: Some("here".into()),
        time_zones: vec![TimeZone { name: "here".into(), offsets: vec![(0, 3_600), (hours(7 * 24), 7_200)] }],
        ..Schedule::default()
    };
    assert_eq!(schedule.next_change(MONDAY, "z"), Some(hours(4 * 24 + 21)));
    assert_eq!(schedule.next_change(hours(4 * 24 + 21), "z"), Some(hours(5 * 24 + 1)));
    assert_eq!(schedule.next_change(hours(5 * 24 + 1), "z"), Some(hours(11 * 24 + 20)));
    let monday = u32::try_from(MONDAY / u64::from(DAY)).unwrap();
    schedule.blackout = vec![Days { first: monday, last: monday + 4 }];
    assert_eq!(schedule.next_change(MONDAY, "z"), Some(hours(4 * 24 + 23)), "Saturday's part is left");
    schedule.blackout[0].last += 500;
    assert_eq!(schedule.next_change(MONDAY, "z"), None);
    assert_eq!(schedule.next_change(u64::MAX - 1, "z"), None);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_next_change_is_the_first_half_hour_that_differs(
        windows in prop::collection::vec((1..128_u8, 0..48_u32, 0..=48_u32), 1..4),
        offsets in (-24..24_i32, -24..24_i32),
        (shift, start) in (0..400_u64, 0..100_u64),
    ) {
        let window = |(days, from, to): (u8, u32, u32)| Window { days, ..daily(from * 1_800, to * 1_800) };
        let offsets = vec![(0, offsets.0 * 1_800), (MONDAY + shift * 1_800, offsets.1 * 1_800)];
        let schedule = Schedule {
            start: Some(MONDAY - 36_000 + start * 1_800),
            windows: windows.into_iter().map(window).collect(),
            time_zone: Some("here".into()),
            time_zones: vec![TimeZone { name: "here".into(), offsets }],
            ..Schedule::default()
        };
        let differs = |at: &u64| schedule.is_open(*at, "z") != schedule.is_open(MONDAY, "z");
        prop_assert_eq!(schedule.next_change(MONDAY, "z"), (0..1_000).map(|step| MONDAY + step * 1_800).find(differs));
    }
}

#[test]
fn a_doubtful_failure_holds_without_a_stall_until_its_retry_has_a_window() {
    let mut fleet = Fleet::labelled(3, |_| ("z", "r"));
    let rollout = fleet.publish_plan(Plan { hold_s: 100, ..within(vec![daily(0, 30), daily(300, 900)]) });
    let canary = fleet.rank_order(rollout)[0];
    let set = |fleet: &mut Fleet, is_ill| {
        ["web-1", FIRST].map(|version| fleet.set_unhealthy(canary, version, is_ill))
    };
    set(&mut fleet, true);
    fleet.advance(MINUTE.times(4));
    assert_eq!((fleet.seen(rollout).hold, fleet.seen(rollout).open), (Hold::Failures, 1));
    set(&mut fleet, false);
    fleet.await_all(rollout, Stage::Confirmed);
}
