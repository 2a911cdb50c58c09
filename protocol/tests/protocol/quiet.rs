//! What a small fleet sends while nothing is under way, and that all are still heard.

use groundswell_protocol::node::event::Hold;
use groundswell_protocol::time::Span;
use groundswell_protocol::trust::plan::Plan;

use crate::fleet::Fleet;
use crate::fleet::fixtures::plan;
use crate::fleet::labelled::{MINUTE, MONDAY};

/// Frames delivered in an hour, to all together, and the longest that a running machine was not heard by another.
fn watch_for_an_hour(fleet: &mut Fleet) -> (usize, u64) {
    fleet.advance(MINUTE.times(15));
    let before = fleet.frames_delivered;
    let mut longest = 0;
    for _ in 0..720 {
        fleet.advance(Span::seconds(5));
        let running: Vec<_> = fleet.running().map(|node| fleet.machines[node].id).collect();
        let others = |node: usize| {
            let status = fleet.status(node);
            status.members.into_iter().filter(move |one| one.enrolment.node != status.node)
        };
        let heard = fleet.running().flat_map(others).filter(|one| running.contains(&one.enrolment.node));
        longest = heard.map(|one| one.silent_ms.unwrap_or(u64::MAX)).fold(longest, u64::max);
    }
    (fleet.frames_delivered - before, longest)
}

#[test]
fn an_idle_machine_gets_one_frame_from_each_in_about_two_minutes() {
    let mut fleet = Fleet::with_devices(6, 0, |_, _| {});
    let (frames, longest) = watch_for_an_hour(&mut fleet);
    assert!(frames < 6 * 5 * 50 && longest <= 111_000, "{frames} frames, {longest} ms");
    fleet.crash(5);
    let (frames, longest) = watch_for_an_hour(&mut fleet);
    assert!(frames < 5 * 4 * 100 && longest <= 111_000, "with one off: {frames} frames, {longest} ms");
}

#[test]
fn machines_without_a_link_between_them_still_hear_each_other() {
    let mut fleet = Fleet::with_devices(4, 0, |_, _| {});
    fleet.crash(3);
    fleet.advance(MINUTE.times(30));
    fleet.put_behind_nat([2, 3]);
    fleet.start(3);
    assert!(watch_for_an_hour(&mut fleet).1 <= 61_000 * 2);
}

#[test]
fn a_release_that_waits_for_its_start_causes_no_quick_beacons_and_then_goes_out() {
    let mut fleet = Fleet::with_devices(4, 0, |_, _| {});
    let mut waits: Plan = plan();
    waits.schedule.start = Some(MONDAY + 2 * 3600);
    let rollout = fleet.publish_to_devices(1, waits, |_| {});
    let (frames, _) = watch_for_an_hour(&mut fleet);
    assert!(frames < 4 * 3 * 120, "{frames}");
    assert_eq!(fleet.rollout(0, rollout).unwrap().hold, Hold::Window);
    assert!(fleet.run_until(MINUTE.times(50), |fleet| (0..4).all(|node| fleet.runs(node, "1"))));
}
