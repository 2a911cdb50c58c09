//! A machine that was off, is new or has failed gets to the done releases, and shows as behind until then.

use groundswell_protocol::bounds::RETRY_PAUSE_DOWN_MAX;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{BehindReason, RolloutId};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Input;
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::time::Span;
use groundswell_protocol::trust::lane::Lane;
use groundswell_protocol::trust::manifest::{Changes, ComponentKind, Manifest, Requirement};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::version::AgentVersion;

use super::bundles::parts;
use super::fleet::Fleet;
use super::fleet::fixtures::{plan, web};
use super::fleet::labelled::{MINUTE, named};
use super::rings::fleet;

fn quick() -> Plan {
    Plan { stage_s: 5, ..plan() }
}

/// `base` holds settings, and `web` reads them.
fn paired([settings, code]: [Manifest; 2]) -> [Manifest; 2] {
    [Manifest { kind: ComponentKind::Config, ..settings }, Manifest { uses: vec![named("base")], ..code }]
}

/// Until the last node has confirmed it.
fn complete(fleet: &mut Fleet, manifest: Manifest) -> RolloutId {
    let rollout = fleet.publish_manifest(manifest);
    let last = fleet.running().last().unwrap();
    assert!(fleet.run_until(MINUTE.times(5), |fleet| fleet.stage(last, rollout) == Some(Stage::Confirmed)));
    rollout
}

fn await_stage(fleet: &mut Fleet, rollout: RolloutId, stage: Stage) {
    assert!(
        fleet.run_until(MINUTE, |fleet| fleet.stage(0, rollout) == Some(stage)),
        "{:?}",
        fleet.stage(0, rollout)
    );
}

fn keepers(fleet: &Fleet, settings: RolloutId) -> Vec<ComponentName> {
    fleet.machines[0].node.as_ref().unwrap().keeps_settings(settings, fleet.now)
}

fn behind(fleet: &Fleet, seen_from: usize) -> Vec<(usize, BehindReason, String)> {
    let index = |node| fleet.machines.iter().position(|machine| machine.id == node).unwrap();
    fleet.status(seen_from).behind.into_iter().map(|one| (index(one.node), one.reason, one.note)).collect()
}

/// In whole minutes.
fn pauses(fleet: &Fleet, rollout: RolloutId) -> Vec<u64> {
    let trials = fleet.entered(rollout, Stage::Activating).into_iter().filter(|(_, node)| *node == 0);
    let times: Vec<_> = trials.map(|(at, _)| at).collect();
    times.windows(2).map(|pair| pair[1].since(pair[0]).0 / MINUTE.0).collect()
}

#[test]
fn a_returning_machine_takes_settings_first_and_keeps_them_from_the_old_code() {
    let mut fleet = fleet(4, 0);
    fleet.crash(0);
    let [mut settings, mut code] = paired(["base", "web"].map(|name| fleet.manifest_of(name, 1, quick())));
    // Each of these alone would have the code go first.
    settings.requires = vec![Requirement { component: web(), min_sequence: 1 }];
    code.plan.lane = Lane::High;
    let [code, settings] = [code, settings].map(|manifest| complete(&mut fleet, manifest));
    fleet.start(0);
    await_stage(&mut fleet, settings, Stage::Trial);
    assert_eq!(keepers(&fleet, settings), [web()]);
    assert!(!fleet.tried(code).contains(&0));
    fleet.await_all(code, Stage::Confirmed);
    assert_eq!(keepers(&fleet, settings), []);
}

#[test]
fn code_that_has_failed_here_keeps_no_new_settings_from_the_old_code() {
    let mut fleet = fleet(7, 0);
    fleet.set_unhealthy(0, "web-1", true);
    let [settings, code] = paired(["base", "web"].map(|name| fleet.manifest_of(name, 1, quick())));
    complete(&mut fleet, code);
    let settings = fleet.publish_manifest(settings);
    await_stage(&mut fleet, settings, Stage::Trial);
    assert_eq!(keepers(&fleet, settings), []);
}

#[test]
fn settings_that_fail_take_the_code_of_their_bundle_back_first() {
    let mut fleet = fleet(4, 1);
    let [settings, code] = paired(parts(&fleet)).map(|part| fleet.publish_manifest(part));
    await_stage(&mut fleet, settings, Stage::Trial);
    assert_eq!(keepers(&fleet, settings), [web()]);
    await_stage(&mut fleet, code, Stage::Healthy);
    let mut report = fleet.status(0).components[0].health.clone().unwrap();
    report.health = groundswell_protocol::facts::health::Health::Unhealthy;
    let effects =
        fleet.input(0, Input::Probed { component: named("base"), tree: Digest::of(b"base-1"), report });
    let reverted = effects.unwrap().list.into_iter().filter_map(|effect| match effect {
        super::fleet::effects::Effect::Revert { component, .. } => Some(component),
        _ => None,
    });
    assert_eq!(reverted.collect::<Vec<_>>(), [web(), named("base")]);
}

#[test]
fn a_done_release_is_retried_with_growing_pauses_and_stays_after_a_restart() {
    let mut fleet = fleet(4, 0);
    fleet.crash(0);
    let release = fleet.manifest_of("web", 1, quick());
    let rollout = complete(&mut fleet, release);
    fleet.set_unhealthy(0, "web-1", true);
    fleet.start(0);
    fleet.advance(MINUTE.times(190));
    assert_eq!(pauses(&fleet, rollout), [1, 2, 4, 8, 16, 32, 60, 60]);
    assert_eq!(behind(&fleet, 3), [(0, BehindReason::Failed, "the probe failed".to_owned())]);

    let restart = |fleet: &mut Fleet| {
        fleet.crash(0);
        fleet.start(0);
    };
    restart(&mut fleet);
    fleet.advance(MINUTE);
    assert!(fleet.status(0).behind[0].retry_in_ms > Some(MINUTE.times(50).0));
    fleet.set_unhealthy(0, "web-1", false);
    fleet.input(0, Input::Retry(web()));
    await_stage(&mut fleet, rollout, Stage::Trial);
    // Its vote still says that it has failed.
    restart(&mut fleet);
    await_stage(&mut fleet, rollout, Stage::Confirmed);
    restart(&mut fleet);
    fleet.advance(Span::seconds(10));
    assert_eq!(fleet.machines[0].runs[&web()], Digest::of(b"web-1"));
    assert_eq!((fleet.stage(0, rollout), behind(&fleet, 3)), (Some(Stage::Confirmed), vec![]));
}

#[test]
fn a_new_machine_says_why_it_runs_nothing_and_keeps_trying() {
    for needs_agent in [AgentVersion::PREVIOUS, AgentVersion::FIRST] {
        let mut fleet = Fleet::bare(5);
        // Neither is in the release's census, and the second has no such component.
        fleet.machines[1].components.clear();
        let all: Vec<NodeId> = fleet.machines.iter().map(|machine| machine.id).collect();
        let (few, census) = fleet.fixtures.next_census(2, 1, &all[2..], &fleet.fixtures.enrol);
        fleet.start_all();
        fleet.submit(4, few.signed);
        let manifest = Manifest { census: few.id, needs_agent, ..fleet.fixtures.manifest(1, "1.0") };
        let (rollout, release) = fleet.sign_for(manifest, &census);
        fleet.submit(4, release);
        assert!(fleet.run_until(MINUTE, |fleet| fleet.stage(4, rollout) == Some(Stage::Confirmed)));
        fleet.unstartable.insert((0, Digest::of(b"1.0")));
        let (everybody, _) = fleet.fixtures.next_census(3, 1, &all, &fleet.fixtures.enrol);
        fleet.submit(4, everybody.signed);
        fleet.advance(MINUTE.times(20));
        assert_eq!(pauses(&fleet, rollout), [1, 2, 4, 5, 5]);
        let (reason, note) = match needs_agent.is_first() {
            true => (BehindReason::Unknown, ""),
            false => (BehindReason::Failed, "it does not start"),
        };
        assert_eq!(behind(&fleet, 4), [(0, reason, note.to_owned())]);
        fleet.unstartable.clear();
        fleet.advance(RETRY_PAUSE_DOWN_MAX);
        assert_eq!((fleet.stage(0, rollout), behind(&fleet, 4)), (Some(Stage::Confirmed), vec![]));
    }
}

#[test]
fn a_done_release_with_data_needs_no_operator_where_it_is_the_first() {
    for changes in [Changes::ByItself, Changes::ByHooks] {
        let mut fleet = Fleet::bare(4);
        fleet.start_all();
        assert!(fleet.run_until(MINUTE, Fleet::all_can_sign));
        fleet.crash(0);
        let release = Manifest { changes, ..fleet.manifest_of("web", 1, quick()) };
        let rollout = complete(&mut fleet, release);
        fleet.unstartable.insert((0, Digest::of(b"web-1")));
        fleet.start(0);
        fleet.advance(MINUTE.times(5));
        fleet.unstartable.clear();
        fleet.set_unhealthy(0, "web-1", true);
        assert!(fleet.run_until(MINUTE, |fleet| fleet.runs(0, "web-1")), "{changes:?}");
        await_stage(&mut fleet, rollout, Stage::Failed);
        assert!(fleet.runs(0, "web-1"));
        fleet.set_unhealthy(0, "web-1", false);
        await_stage(&mut fleet, rollout, Stage::Confirmed);
    }
}

#[test]
fn a_machine_without_an_older_version_keeps_a_done_release_unless_that_changes_the_system() {
    let cases = [
        (ComponentKind::Service, true),
        (ComponentKind::Config, true),
        (ComponentKind::AiModel, true),
        (ComponentKind::SecurityPatch, false),
    ];
    for (kind, is_kept) in cases {
        let mut fleet = Fleet::bare(4);
        fleet.start_all();
        assert!(fleet.run_until(MINUTE, Fleet::all_can_sign));
        fleet.crash(0);
        let release = Manifest { kind, ..fleet.manifest_of("web", 1, quick()) };
        let rollout = complete(&mut fleet, release);
        fleet.health_unknown.insert((0, Digest::of(b"web-1")));
        fleet.start(0);
        let has_failed = |fleet: &Fleet| fleet.stage(0, rollout) == Some(Stage::Failed);
        assert!(fleet.run_until(MINUTE.times(5), has_failed), "{kind:?}");
        assert_eq!(fleet.runs(0, "web-1"), is_kept, "{kind:?}");

        fleet.health_unknown.clear();
        fleet.set_unhealthy(0, "web-1", false);
        let is_confirmed = |fleet: &Fleet| fleet.stage(0, rollout) == Some(Stage::Confirmed);
        assert!(fleet.run_until(MINUTE.times(2), is_confirmed), "{kind:?}");
    }
}

#[test]
fn a_machine_that_is_off_is_behind_only_on_releases_for_it() {
    let mut fleet = fleet(4, 1);
    fleet.crash(0);
    let mut release = fleet.manifest_of("web", 1, quick());
    release.select.rings = vec!["production".into()];
    complete(&mut fleet, release);
    fleet.advance(MINUTE.times(3));
    assert_eq!(behind(&fleet, 3), []);
    let release = fleet.manifest_of("web", 2, quick());
    complete(&mut fleet, release);
    fleet.advance(Span::seconds(5));
    assert_eq!(behind(&fleet, 3), [(0, BehindReason::Silent, String::new())]);
}

#[test]
fn a_release_with_data_is_retried_unasked_only_if_it_wrote_nothing() {
    let wrote_nothing = |tree: &[u8]| Input::WroteNothing { component: web(), tree: Digest::of(tree) };
    let cases = [
        (Changes::ByItself, wrote_nothing(b"web-2"), Input::Wake, true),
        (Changes::ByItself, Input::Wake, Input::Wake, false),
        (Changes::ByItself, wrote_nothing(b"web-1"), Input::Wake, false),
        (Changes::ByItself, wrote_nothing(b"web-2"), Input::Restored(web()), false),
        (Changes::ByHooks, wrote_nothing(b"web-2"), Input::Wake, false),
    ];
    for (number, (changes, on_the_way_back, afterwards, is_retried)) in cases.into_iter().enumerate() {
        let mut fleet = fleet(4, 1);
        let first = fleet.manifest_of("web", 1, quick());
        let first = complete(&mut fleet, first);
        await_stage(&mut fleet, first, Stage::Confirmed);
        fleet.crash(0);
        let release = Manifest { changes, ..fleet.manifest_of("web", 2, quick()) };
        let rollout = complete(&mut fleet, release);
        fleet.set_unhealthy(0, "web-2", true);
        fleet.start(0);
        await_stage(&mut fleet, rollout, Stage::Reverting);
        fleet.input(0, on_the_way_back);
        await_stage(&mut fleet, rollout, Stage::Failed);
        fleet.input(0, afterwards);
        fleet.advance(MINUTE.times(10));
        // What it wrote in its second trial is not known, so there is no third.
        assert_eq!(pauses(&fleet, rollout).len(), usize::from(is_retried), "case {number}");
    }
}
