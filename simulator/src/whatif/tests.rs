//! Tests roster parsing and predictions for a small fleet.

use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::inventory::Description;
use groundswell_protocol::trust::plan::{Enough, JUDGE_BY_OLD, Plan, Rung};

use super::{
    PUBLISH_AT_MS, Question, Rehearsal, Situation, durations, play, predict, read_roster, scenario_for,
};
use crate::generator::Generator;
use crate::scenario::calendar::{WALL_START, moment};
use crate::scenario::load::{LoadSpec, Share};
use crate::scenario::{Act, Fault, Group, Selector, Step, When, plan};
use crate::swarm;

const ROSTER: &str = r#"{ "fleet": "f", "nodes": [
    { "node": "a", "zone": "east", "ring": "production", "class": "arm", "elector": true },
    { "node": "b", "zone": "west", "ring": "production", "class": "arm", "elector": true },
    { "node": "c", "zone": "east", "ring": "production", "class": "arm", "elector": true },
    { "node": "d", "zone": "west", "ring": "production", "class": "amd", "elector": true },
    { "node": "e", "zone": "west", "ring": "production", "class": "amd", "elector": false }
] }"#;

fn question() -> Question {
    let groups = read_roster(ROSTER).expect("a roster");
    Question {
        plan: plan(),
        groups,
        start: WALL_START,
        expires: WALL_START + 86_400,
        load: LoadSpec::default(),
        slower: None,
        errors: None,
        bytes: 20_000_000,
        delta_bytes: None,
        seeds: 2,
        threads: 2,
    }
}

#[test]
fn nodes_with_the_same_labels_are_one_group() {
    let groups = read_roster(ROSTER).expect("a roster");
    let labels: Vec<_> =
        groups.iter().map(|g| (g.zone.as_str(), g.class.as_str(), g.elector, g.nodes)).collect();
    assert_eq!(
        labels,
        [
            ("east", "arm", true, 2),
            ("west", "amd", false, 1),
            ("west", "amd", true, 1),
            ("west", "arm", true, 1)
        ]
    );
}

#[test]
fn a_number_of_machines_is_spread_over_four_zones() {
    let sizes = |nodes| Group::spread(nodes).iter().map(|group| group.nodes).collect::<Vec<_>>();
    assert_eq!((sizes(2), sizes(10)), (vec![1, 1], vec![3, 3, 2, 2]));
}

#[test]
fn invalid_roster_is_rejected_with_a_reason() {
    for (text, why) in [
        ("{", "not JSON"),
        ("{}", "`nodes` is missing"),
        ("[]", "0 nodes"),
        (r#"[{ "zone": "z", "ring": "r", "class": "c", "elector": false }]"#, "elector"),
    ] {
        let bad = read_roster(text).expect_err(text).to_string();
        assert!(bad.contains(why), "{bad}");
    }
}

#[test]
fn every_situation_gives_a_valid_scenario() {
    for situation in Situation::ALL {
        assert_eq!(scenario_for(&question(), situation).check(), Ok(()));
    }
}

#[test]
fn a_good_release_completes_and_a_bad_one_is_contained() {
    let answers = predict(&question(), &mut || {});
    let of = |situation| answers.iter().find(|a| a.situation == situation).expect("all were asked");
    assert!(answers.iter().all(|a| a.runs == 2 && a.breached == 0), "{answers:?}");
    let good = of(Situation::Good);
    assert_eq!((good.completed, good.exposed.median), (2, 5));
    assert!(good.payload_bytes.median >= 4 * 20_000_000, "four of five fetch it");
    let bad = of(Situation::FailsAtOnce);
    assert_eq!(bad.stopped, 2);
    assert!(bad.exposed.worst <= 2 && bad.milliseconds.worst < good.milliseconds.median, "{bad:?}");
}

#[test]
fn only_a_plan_with_rules_stops_a_release_that_fails_more_requests() {
    let mut question = Question { errors: Some(Share::per_cent(30)), seeds: 1, ..question() };
    let stopped = |question: &Question| {
        let answers = predict(question, &mut || {});
        assert!(answers.iter().all(|answer| answer.breached == 0), "{answers:?}");
        assert_eq!((answers[0].completed, answers[5].situation), (1, Situation::MoreErrors));
        (answers[5].stopped, answers[5].exposed.worst)
    };
    assert_eq!(stopped(&question), (0, 5));
    question.plan.judge = 2;
    assert_eq!(stopped(&question), (1, 2));
}

/// Two machines in staging and five in production, on a Friday at 15:58 UTC.
fn rehearsal(plan: &str) -> Rehearsal {
    let member = |index: u8| Enrolment {
        node: PublicKey([index; 32]),
        zone: format!("zone-{}", index % 2),
        ring: if index < 2 { "staging" } else { "production" }.to_owned(),
        class: "server".to_owned(),
        elector: index != 6,
        description: Description::default(),
    };
    let plan = format!("trial = \"10 s\"\nbake = \"10 s\"\nrings = [\"staging\", \"production\"]\n{plan}");
    let start = moment("2026-12-04T15:58:00Z").expect("a moment");
    let plan = toml::from_str(&plan).expect("a plan");
    let members = (0..7).map(member).collect();
    Rehearsal { plan, members, start, expires: start + 30 * 86_400, bytes: 1_000_000, seeds: 2, threads: 2 }
}

#[test]
fn durations_include_the_waits_that_are_jumped() {
    for (plan, minutes) in [
        ("approve = [\"production\"]\nring.staging.check = [\"smoke\"]", 1..3),
        ("unavailable = { fleet = \"1\" }\nsoak = \"2 d\"", 48 * 60..48 * 60 + 4),
        ("window = \"Mon-Fri 09:00-16:00 UTC\"\nsoak = \"1 h\"", 65 * 60 + 2..65 * 60 + 5),
        ("start = \"2026-12-05 15:58 UTC\"", 24 * 60..24 * 60 + 3),
    ] {
        let found = durations(&rehearsal(plan), &mut || {}).expect("it can be played");
        assert_eq!((found.completed, found.breached), (2, 0), "{plan}: {found:?}");
        assert!(minutes.contains(&(found.milliseconds.median / 60_000)), "{plan}: {found:?}");
        assert!(found.milliseconds.median - found.skipped_ms < 600_000, "{plan}: {found:?}");
    }
}

#[test]
fn a_release_that_expires_before_its_window_is_stopped() {
    let late = rehearsal("window = \"Thu 09:00-16:00 UTC\"\nhold = \"1 min\"");
    let found = durations(&Rehearsal { expires: late.start + 86_400, ..late.clone() }, &mut || {});
    assert!(found.as_ref().is_ok_and(|found| (found.stopped, found.breached) == (2, 0)), "{found:?}");
    assert!(durations(&Rehearsal { members: Vec::new(), ..late }, &mut || {}).is_err());
}

/// The default plans of `swell release build` and of `swell deploy`, for up to three machines.
fn full_and_early_plans() -> [Plan; 2] {
    let full = Plan { trial_s: 60, bake_s: 100, judge: JUDGE_BY_OLD, ..Plan::default() };
    [full.clone(), Plan { trial_s: 30, bake_s: 5, enough: Some(Enough::default()), ..full }]
}

fn under_load(plan: Plan, nodes: u32, requests: u32, errors: Share) -> Question {
    let load = LoadSpec { requests, errors, ..LoadSpec::default() };
    Question { plan, groups: Group::spread(nodes), load, bytes: 100_000, ..question() }
}

#[test]
fn requests_end_a_trial_early_for_or_against_and_without_them_it_takes_its_time() {
    let [_, plan] = full_and_early_plans();
    let run = |requests, errors: Option<Share>| {
        let question = Question { errors, ..under_load(plan.clone(), 3, requests, Share(0)) };
        let run = play(&question, errors.map_or(Situation::Good, |_| Situation::MoreErrors), 1);
        assert!(!run.violated);
        (run.ending.unwrap_or_default(), run.until_ended_ms / 1000, run.exposed)
    };
    let (ending, seconds, _) = run(100, None);
    assert!(ending == "done" && (45..75).contains(&seconds), "{ending} after {seconds} s");
    let (ending, seconds, _) = run(0, None);
    assert!(ending == "done" && (105..135).contains(&seconds), "{ending} after {seconds} s");
    let (ending, seconds, exposed) = run(100, Some(Share::per_cent(33)));
    assert!(ending == "stopped" && seconds < 25 && exposed == 1, "{ending} after {seconds} s on {exposed}");
    assert_eq!(run(100, Some(Share::per_cent(3))).0, "stopped");
}

#[test]
fn a_whole_wave_takes_all_machines_after_the_first() {
    let plan =
        Plan { ladder: vec![Rung::Nodes(1)], trial_s: 20, bake_s: 0, whole_waves: true, ..Plan::default() };
    let run = play(&under_load(plan, 7, 0, Share(0)), Situation::Good, 1);
    assert!(!run.violated && (40_000..60_000).contains(&run.until_ended_ms), "{}", run.until_ended_ms);
}

/// How many good releases each plan stops. Each run has a database that fails for all machines, for 2 to 180 s, at some
/// moment of the ten minutes after the publication, in which either plan ends.
fn good_releases_stopped(nodes: u32, requests: u32, proxy: bool, seeds: u64) -> [u64; 2] {
    full_and_early_plans().map(|plan| {
        let mut question = under_load(plan, nodes, requests, Share(3_000));
        question.load.proxy = proxy;
        let is_stopped = |seed: &u64| {
            let mut scenario = scenario_for(&question, Situation::Good);
            let mut draw = Generator::new(*seed);
            let who = Selector::OfFleet(1000).into();
            let errors = Share::per_cent(50);
            let lasts = [2, 5, 10, 20, 45, 90, 180].map(|seconds| seconds * 1000)[(seed % 7) as usize];
            let act = Act::Fault(Fault::Degrade { who, slower: Share(0), errors, lasts });
            scenario.steps.push(Step { when: When::At(PUBLISH_AT_MS + draw.between(0, 600_000)), act });
            let (end, outcome) = swarm::play(&scenario, *seed, false);
            assert_eq!(end.exit_code(), 0, "{nodes} machines, {requests} requests, seed {seed}: {end:?}");
            outcome.and_then(|outcome| outcome.ending).as_deref() != Some("done")
        };
        (1..=seeds).filter(is_stopped).count() as u64
    })
}

#[test]
#[ignore = "long"]
fn an_outage_stops_at_most_one_good_release_in_a_hundred() {
    const RUNS: u64 = 350;
    let mut most = 0;
    for (nodes, requests) in [(1, 50), (3, 2), (3, 50), (7, 50)] {
        let by_proxy = good_releases_stopped(nodes, requests, true, RUNS);
        let by_metrics = good_releases_stopped(nodes, requests, false, RUNS);
        println!(
            "{nodes} machines, {requests} requests a second: {by_proxy:?} behind the proxy, {by_metrics:?} by metrics"
        );
        most = by_proxy.into_iter().chain(by_metrics).fold(most, u64::max);
    }
    assert!(most * 100 <= RUNS, "{most} of {RUNS}");
}
