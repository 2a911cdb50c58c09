//! Fleets that judge by numbers. The statistics are tried at scale in the simulator.

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{
    Ballot, BallotValue, Fact, Failure, RolloutId, Statement, StopReason, Vote, VoteState,
};
use groundswell_protocol::measure::compare::Verdict;
use groundswell_protocol::measure::condition::{AlertLevel, Trend};
use groundswell_protocol::measure::{
    Action, Measurement, Metric, Missing, ONE, Objective, Reading, Readings, RuleState, Sample, Served,
};
use groundswell_protocol::node::event::{Event, Hold, Stage};
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::node::{Input, InputVerdict, Refusal};
use groundswell_protocol::time::Span;
use groundswell_protocol::trust::builds::Build;
use groundswell_protocol::trust::manifest::{ComponentKind, Manifest};
use groundswell_protocol::trust::plan::Rung;
use groundswell_protocol::version::AgentVersion;

use crate::fleet::Fleet;
use crate::fleet::fixtures::web;
use crate::measure::rule;

const NEW: &str = "2.0";
const LIMIT: &str = r#"metric = "queue", above = 100, for = "10s""#;
const COMPARE: &str = r#"metric = "queue", compare = true"#;

fn fleet(count: usize) -> Fleet {
    let mut fleet = Fleet::bare(count);
    fleet.install_first();
    fleet.start_all();
    assert!(fleet.run_until(Span::seconds(60), Fleet::all_can_sign));
    fleet
}

fn publish(fleet: &mut Fleet, fields: &str, change: impl FnOnce(&mut Manifest)) -> RolloutId {
    let mut manifest = fleet.fixtures.manifest(1, NEW);
    let plan = &mut manifest.plan;
    plan.judge = 2;
    plan.rules = vec![rule(fields)];
    plan.trial_s = 8;
    plan.bake_s = 7;
    plan.ladder = vec![Rung::Nodes(1), Rung::Nodes(4), Rung::Permille(1000)];
    change(&mut manifest);
    let (rollout, fact) = fleet.sign(manifest);
    assert_eq!(fleet.submit(0, fact), InputVerdict::Accepted);
    rollout
}

fn runs_new(fleet: &Fleet, node: usize) -> bool {
    fleet.machines[node].runs.get(&web()) == Some(&Digest::of(NEW.as_bytes()))
}

/// Measures once a second, until `is_over`; false if that takes longer than `seconds`. `queue` gets the node and whether
/// it runs the release. One request in a hundred has failed before.
fn run(
    fleet: &mut Fleet,
    seconds: u32,
    queue: impl Fn(usize, bool) -> Option<i64>,
    is_over: impl Fn(&Fleet) -> bool,
) -> bool {
    for _ in 0..seconds {
        for node in fleet.running().collect::<Vec<_>>() {
            let machine = &fleet.machines[node];
            let Some(wanted) = machine.node.as_ref().unwrap().wanted(&web()) else { continue };
            let Some(tree) = machine.runs.get(&web()).copied() else { continue };
            let sample = |metric: &Metric| match (metric, queue(node, runs_new(fleet, node))) {
                (Metric::Exposed { .. }, Some(length)) => Sample::Level(length * ONE),
                _ => Sample::Missing(Missing::NotExposed),
            };
            let samples = wanted.metrics.iter().map(|metric| (metric.clone(), sample(metric))).collect();
            let served = wanted.served_over_s.map(|over_s| Served { over_s, bad: 100, total: 10_000 });
            fleet.input(
                node,
                Input::Measured { component: web(), tree, measurement: Measurement { samples, served } },
            );
        }
        fleet.advance(Span::seconds(1));
        if is_over(fleet) {
            return true;
        }
    }
    false
}

fn status(fleet: &Fleet, rollout: RolloutId) -> RolloutStatus {
    fleet.rollout(0, rollout).unwrap()
}

fn is_back(fleet: &Fleet, rollout: RolloutId) -> bool {
    status(fleet, rollout).stopped_why.is_some() && !fleet.running().any(|node| runs_new(fleet, node))
}

fn exposed(fleet: &Fleet) -> usize {
    let tried = |node| {
        fleet.count_events(|at, event| at == node && matches!(event, Event::Stage { to: Stage::Trial, .. }))
    };
    fleet.running().filter(|node| tried(*node) > 0).count()
}

#[test]
fn a_limit_stops_a_release_on_two_machines_within_one_window() {
    let mut fleet = fleet(7);
    let rollout = publish(&mut fleet, LIMIT, |_| {});
    let queue = |_, is_new| Some(if is_new { 150 } else { 20 });
    assert!(run(&mut fleet, 22, queue, |fleet| is_back(fleet, rollout)));
    let status = status(&fleet, rollout);
    let failed: Vec<_> = status
        .votes
        .iter()
        .filter(|vote| vote.state == Some(VoteState::Failed(Failure::Recovered)))
        .collect();
    assert_eq!((exposed(&fleet), failed.len()), (2, 2));
    assert_eq!(failed[0].note, "queue is 150, above 100 for 10 s");
    assert_eq!(status.measured.unwrap().rules[0].firing, 2);
}

#[test]
fn a_trouble_that_hits_both_versions_holds_a_release_until_it_is_over() {
    let mut fleet = fleet(7);
    let rollout = publish(&mut fleet, LIMIT, |manifest| manifest.plan.hold_s = 600);
    assert!(run(&mut fleet, 60, |_, _| Some(20), |fleet| exposed(fleet) >= 3));
    assert!(!run(&mut fleet, 300, |_, _| Some(150), |fleet| status(fleet, rollout).ending.is_some()));
    assert_eq!(status(&fleet, rollout).hold, Hold::Rule);
    assert!(run(&mut fleet, 200, |_, _| Some(20), |fleet| fleet.all_at(rollout, Stage::Confirmed)));
}

#[test]
fn a_rule_that_holds_leaves_the_release_running_and_shows_in_the_score() {
    let mut fleet = fleet(7);
    let rollout = publish(&mut fleet, &format!("{LIMIT}, then = 'hold'"), |_| {});
    let canary = fleet.rank_order(rollout)[0];
    let condition = |fleet: &Fleet| fleet.status(canary).components[0].condition.clone().unwrap();
    run(&mut fleet, 7, |_, _| Some(20), |_| false);
    assert_eq!((condition(&fleet).score, condition(&fleet).level), (100, AlertLevel::Ok));
    run(&mut fleet, 60, |_, is_new| Some(if is_new { 120 } else { 20 }), |_| false);
    let worse = condition(&fleet);
    assert_eq!((worse.score, worse.trend, worse.level), (30, Trend::Worsening, AlertLevel::Critical));
    assert_eq!(
        (status(&fleet, rollout).hold, exposed(&fleet), runs_new(&fleet, canary)),
        (Hold::Rule, 2, true)
    );
    assert!(run(&mut fleet, 200, |_, _| Some(20), |fleet| fleet.all_at(rollout, Stage::Confirmed)));
}

#[test]
fn a_warning_holds_nothing() {
    let mut fleet = fleet(4);
    let rollout = publish(&mut fleet, &format!("{LIMIT}, then = 'warn'"), |_| {});
    assert!(run(&mut fleet, 100, |_, _| Some(150), |fleet| fleet.all_at(rollout, Stage::Confirmed)));
    assert_eq!(fleet.count_events(|_, event| matches!(event, Event::Alert { firing: true, .. })), 4);
}

#[test]
fn a_metric_that_disappears_never_passes() {
    for (fields, machines) in [(LIMIT, 2), (COMPARE, 1)] {
        let mut fleet = fleet(7);
        let rollout = publish(&mut fleet, fields, |_| {});
        let queue = |_, is_new: bool| (!is_new).then_some(20);
        run(&mut fleet, 80, queue, |_| false);
        let held = status(&fleet, rollout);
        let sentence = held.measured.unwrap().rules[0].to_string();
        assert!(held.hold == Hold::NotKnown && sentence.contains("does not have it"), "{sentence}");
        assert!(run(&mut fleet, 200, queue, |fleet| is_back(fleet, rollout)));
        assert_eq!(exposed(&fleet), machines);
        assert!(status(&fleet, rollout).stopped_why.unwrap().contains(", because "));
    }
}

#[test]
fn a_restart_does_not_make_a_vanished_metric_look_as_if_it_never_was() {
    let mut fleet = fleet(3);
    let rollout = publish(&mut fleet, &format!("{LIMIT}, optional = true"), |_| {});
    let canary = fleet.rank_order(rollout)[0];
    let queue = |_, is_new: bool| (!is_new).then_some(20);
    assert!(run(&mut fleet, 20, queue, |fleet| runs_new(fleet, canary)));
    fleet.crash(canary);
    fleet.start(canary);
    run(&mut fleet, 80, queue, |_| false);
    assert_eq!((status(&fleet, rollout).hold, exposed(&fleet)), (Hold::NotKnown, 1));
}

#[test]
fn a_comparison_stops_what_is_worse_and_passes_machines_that_merely_differ() {
    for (worse_by, is_stopped) in [(40, true), (0, false)] {
        let mut fleet = fleet(12);
        let rollout = publish(&mut fleet, COMPARE, |_| {});
        // Bad luck: the first to get the release have always been twice as slow.
        let slow = fleet.rank_order(rollout)[1..4].to_vec();
        let queue = |node, is_new| {
            let own = (if slow.contains(&node) { 2_000 } else { 1_000 }) + 10 * i64::try_from(node).unwrap();
            Some(own + own * worse_by * i64::from(is_new) / 100)
        };
        assert!(run(&mut fleet, 200, queue, |fleet| status(fleet, rollout).ending.is_some()));
        let status = status(&fleet, rollout);
        assert_eq!(status.stopped_why.is_some(), is_stopped, "{:?}", status.measured);
        if is_stopped {
            assert_eq!(exposed(&fleet), 4);
            assert!(status.ballots.iter().any(|ballot| ballot.stop == Some(StopReason::Comparison)));
            let said = |event: &Event| {
                matches!(event, Event::Compared { verdict: Verdict::Worse, what, .. }
                if what.starts_with("queue is 40 % higher on 4 machines than on 8 machines without it (odds "))
            };
            assert!(fleet.first_event(said).is_some(), "{}", status.measured.unwrap().rules[0]);
        }
    }
}

#[test]
#[ignore = "long"]
fn machines_are_compared_only_with_those_that_run_the_same_build() {
    for (is_worse, is_stopped) in [(false, false), (true, true)] {
        let mut fleet = Fleet::bare(16);
        let platform_of = |node: usize| ["amd64", "arm64"][node % 2];
        (0..16).for_each(|node| fleet.machines[node].platform = Some(platform_of(node)));
        fleet.install_first();
        fleet.start_all();
        assert!(fleet.run_until(Span::seconds(60), Fleet::all_can_sign));
        let rollout = publish(&mut fleet, COMPARE, |manifest| {
            let build =
                |platform: &str| Build { platform: platform.to_owned(), ..manifest.all_builds().remove(0) };
            *manifest = manifest.clone().with_builds(build("amd64"), vec![build("arm64")]);
        });
        // When the second wave is in, all machines of the first canary's kind get busier, with the release or without.
        let order = fleet.rank_order(rollout);
        let of_kind = |kind| order[..4].iter().filter(|node| platform_of(**node) == kind).count();
        let busier = if of_kind("arm64") >= 2 { "arm64" } else { "amd64" };
        let queue = |factor| {
            move |node: usize, is_new: bool| {
                let own = 1_000 + 10 * i64::try_from(node).unwrap();
                Some(
                    own * if platform_of(node) == busier { factor } else { 1 }
                        * (1 + i64::from(is_new && is_worse)),
                )
            }
        };
        run(&mut fleet, 200, queue(1), |fleet| exposed(fleet) >= 4);
        assert!(run(&mut fleet, 300, queue(5), |fleet| status(fleet, rollout).ending.is_some()));
        let status = status(&fleet, rollout);
        assert_eq!(status.stopped_why.is_some(), is_stopped, "{:?}", status.measured);
        for vote in status.votes.iter().filter(|vote| vote.readings.is_some()) {
            assert_eq!(usize::from(vote.readings.as_ref().unwrap().build), order[vote.rank as usize] % 2);
        }
    }
}

#[test]
fn one_machine_with_bad_numbers_does_not_stop_a_release() {
    for fields in [LIMIT, COMPARE] {
        let mut fleet = fleet(7);
        let rollout = publish(&mut fleet, fields, |_| {});
        let odd = fleet.rank_order(rollout)[0];
        let queue = |node, is_new| Some(if node == odd && is_new { 1_000_000 } else { 20 });
        assert!(run(&mut fleet, 200, queue, |fleet| status(fleet, rollout).ending.is_some()));
        assert_eq!(status(&fleet, rollout).stopped_why, None);
    }
}

#[test]
fn a_first_release_has_nothing_to_be_compared_with() {
    let mut fleet = Fleet::bare(5);
    fleet.start_all();
    let objective = Objective { target: 999_000, over_s: 3_600, wait: true };
    let rollout = publish(&mut fleet, COMPARE, |manifest| manifest.plan.objective = Some(objective));
    assert!(run(&mut fleet, 200, |_, _| Some(20), |fleet| fleet.all_at(rollout, Stage::Confirmed)));
}

#[test]
fn ordinary_releases_wait_while_the_budget_is_used_up() {
    for (target, kind, waits) in [
        (999_000, ComponentKind::Service, true),
        (999_000, ComponentKind::SecurityPatch, false),
        (950_000, ComponentKind::Service, false),
    ] {
        let mut fleet = fleet(4);
        let objective = Some(Objective { target, over_s: 3_600, wait: true });
        let rollout = publish(&mut fleet, LIMIT, |manifest| {
            manifest.plan.objective = objective;
            manifest.kind = kind;
        });
        assert_eq!(run(&mut fleet, 150, |_, _| Some(20), |fleet| exposed(fleet) > 0), !waits);
        let status = status(&fleet, rollout);
        assert_eq!((status.hold == Hold::BudgetUsedUp, status.ending), (waits, None));
    }
}

#[test]
fn an_objective_holds_without_any_rule() {
    let mut fleet = fleet(4);
    let rollout = publish(&mut fleet, LIMIT, |Manifest { plan, .. }| {
        plan.rules = Vec::new();
        plan.without = vec!["all".to_owned()];
        plan.objective = Some(Objective { target: 999_000, over_s: 3_600, wait: true });
    });
    fleet.advance(Span::seconds(2));
    assert!(!run(&mut fleet, 30, |_, _| None, |fleet| exposed(fleet) > 0));
    assert_eq!(status(&fleet, rollout).hold, Hold::BudgetUsedUp);
}

#[test]
fn an_urgent_rollback_passes_its_limits_and_still_raises_the_alarm() {
    let mut fleet = fleet(4);
    let rollout = publish(&mut fleet, r#"metric = "queue", above = 100, for = "2s""#, |manifest| {
        manifest.rolls_back = true;
        manifest.plan.bake_s = 0;
        manifest.plan.ladder = vec![Rung::Permille(1000)];
    });
    assert!(run(
        &mut fleet,
        20,
        |_, is_new| Some(if is_new { 150 } else { 20 }),
        |fleet| fleet.all_at(rollout, Stage::Confirmed)
    ));
    assert_eq!(fleet.status(0).components[0].condition.as_ref().unwrap().level, AlertLevel::Critical);
}

#[test]
fn a_command_runs_only_where_its_release_does() {
    let mut fleet = fleet(4);
    let rollout = publish(&mut fleet, r#"metric = "lag", command = ["./lag"], above = 1"#, |_| {});
    assert!(fleet.run_until(Span::seconds(10), |fleet| exposed(fleet) == 1));
    let asks = |node: &usize| {
        let wanted = fleet.machines[*node].node.as_ref().unwrap().wanted(&web()).unwrap();
        wanted.metrics.iter().any(|metric| matches!(metric, Metric::Command { .. }))
    };
    assert_eq!((0..4).filter(asks).collect::<Vec<_>>(), fleet.rank_order(rollout)[..1]);
}

#[test]
fn the_first_agents_never_see_rules_or_their_consequences() {
    let mut fleet = fleet(4);
    let mut measured = fleet.fixtures.manifest(2, "3.0");
    measured.plan.judge = 2;
    assert_eq!(fleet.fixtures.sign(measured).1.needs, AgentVersion::new(0, 2, 0));
    let rollout = fleet.publish(0, 1, NEW);
    let stop =
        Ballot { rollout, juror: fleet.machines[1].id, say: BallotValue::Stop(StopReason::Comparison) };
    let stop = fleet.fixtures.sign_as_node(1, Statement::Ballot(stop));
    assert_eq!(fleet.submit(0, stop.signed), InputVerdict::Refused(Refusal::OutOfRange));
}

fn vote(
    fleet: &Fleet,
    rollout: RolloutId,
    node: usize,
    state: VoteState,
    beat: u32,
    readings: Readings,
) -> Fact {
    let numbers = Default::default();
    let note = String::new();
    let readings = Some(Box::new(readings));
    let vote = Vote {
        rollout,
        node: fleet.machines[node].id,
        state,
        attempt: 1,
        beat,
        numbers,
        note,
        readings,
        check: None,
        trial: None,
    };
    fleet.fixtures.sign_as_node(node, Statement::Vote(vote))
}

#[test]
fn extreme_numbers_break_nothing() {
    for fields in
        [COMPARE, r#"metric = "error_ratio", compare = true"#, r#"metric = "cpu", compare = "lower""#]
    {
        let mut fleet = fleet(7);
        let rollout = publish(&mut fleet, fields, |_| {});
        (1..7).for_each(|node| fleet.crash(node));
        for period in 0..24_u32 {
            for node in 1..7 {
                let pick =
                    |shift: usize| [i64::MAX, i64::MIN, 0, 1][(node * shift + period as usize / 6) % 4];
                let reading =
                    Reading { state: RuleState::Ok, value: pick(1), count: u32::MAX, before: Some(pick(3)) };
                let state = if node <= period as usize / 6 { VoteState::Healthy } else { VoteState::Staged };
                let readings = Readings { build: 0, period, rules: vec![reading], served: None };
                let fact = vote(&fleet, rollout, node, state, 2 * period, readings);
                assert_eq!(fleet.submit(0, fact.signed), InputVerdict::Accepted);
            }
            fleet.advance(Span::seconds(2));
            assert!(!status(&fleet, rollout).measured.unwrap().rules[0].to_string().is_empty());
        }
    }
}

#[test]
fn votes_with_numbers_stay_within_a_kibibyte_a_minute() {
    let fleet = Fleet::bare(1);
    for own in [0, 3, 17] {
        let mut manifest = fleet.fixtures.manifest(1, NEW);
        manifest.plan.judge = 2;
        manifest.plan.trial_s = 300;
        manifest.plan.bake_s = 600;
        manifest.plan.rules = vec![rule(COMPARE); own];
        let reading = |has_before: bool| Reading {
            state: RuleState::NotKnown(Missing::TooSlow),
            value: 1,
            count: 1,
            before: has_before.then_some(1),
        };
        let rules = manifest.plan.all_rules().iter().map(|rule| reading(rule.then != Action::Warn)).collect();
        let readings = Readings { build: 0, period: 1, rules, served: Some(Served::default()) };
        let fact = vote(&fleet, RolloutId(Digest::of(b"")), 0, VoteState::Healthy, 0, readings);
        let bytes = crate::fleet::gossip(&fact).len() as u64;
        assert!(bytes * 60_000 / manifest.plan.report_period().0 <= 1_024, "{bytes} bytes with {own} rules");
    }
}
