//! Plans on fleets: checks, estimates and defaults.

use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::census::{Census, Enrolment};
use groundswell_protocol::trust::inventory::Description;
use groundswell_protocol::trust::lane::Emergency;
use groundswell_protocol::trust::left_out::LeftOut;
use groundswell_protocol::trust::limits::ReleaseLimits;
use groundswell_protocol::trust::manifest::{ComponentKind, Select};
use groundswell_protocol::trust::plan::Rung;
use groundswell_protocol::trust::schedule::written::format_time;

use super::defaults::*;
use super::*;

/// Friday, 2027-01-08 12:00 UTC.
const NOW: u64 = 1_799_409_600;
const DAY: u64 = 86_400;

const EXAMPLE: &str = r#"preset = "canary"              # immediate, rolling, canary, blue-green, slow, emergency
waves = ["1", "5%", "25%", "100%"]
trial = "5 min"
bake = "10 min"
window = "Mon-Fri 09:00-16:00 Europe/Paris"
unavailable = { zone = "1", fleet = "10%" }
rings = ["staging", "production"]
approve = ["production"]
"#;

/// Electors, a quarter of them in staging, in three zones.
fn census(machines: u32) -> Census {
    let enrol = |number: u32| Enrolment {
        node: PublicKey(Digest::of(&number.to_be_bytes()).0),
        zone: ["paris", "tokyo", "lima"][number as usize % 3].to_owned(),
        ring: if number < machines / 4 { "staging" } else { "production" }.to_owned(),
        class: "default".to_owned(),
        elector: true,
        description: Description::default(),
    };
    Census::new(1, 1, Digest([0; 32]), &(0..machines).map(enrol).collect::<Vec<_>>())
}

fn limited(machines: u32, limits: &ReleaseLimits) -> Fleet {
    Fleet::of(&census(machines), &Select::default(), &LeftOut::default(), Some(limits))
}

fn fleet(machines: u32) -> Fleet {
    limited(machines, &ReleaseLimits::default())
}

fn check(text: &str, fleet: &Fleet) -> Result<Vec<String>, Box<dyn std::error::Error>> {
    let file = PlanFile::of(Path::new("plan.toml"), text.to_owned(), &Plan::default())?;
    Ok(file.check(fleet, NOW, NOW + 30 * DAY)?)
}

fn earliest(text: &str, fleet: &Fleet) -> String {
    format_time(estimate(&parse(text).unwrap(), fleet, NOW).expect(text).earliest_end, None)
}

#[test]
fn the_example_fits_twelve_machines() {
    assert_eq!(check(EXAMPLE, &fleet(12)).unwrap(), Vec::<String>::new());
    let plan = parse(EXAMPLE).unwrap();
    let times = estimate(&plan, &fleet(12), NOW).unwrap();
    let rings: Vec<_> = times.rings.iter().map(|ring| (ring.ring.as_deref(), &ring.targets[..])).collect();
    assert_eq!(rings, [(Some("staging"), &[1, 3][..]), (Some("production"), &[1, 3, 9])]);
    // One trial at a time: staging takes 15 + 20 min, production 15 + 20 + 40.
    assert_eq!(times.earliest_end - NOW, 110 * 60);
    assert!(times.likeliest_end > times.earliest_end + 3600, "the approval takes time");
}

#[test]
fn a_plan_with_time_zones_survives_json_and_toml() {
    let plan = parse(&format!("{EXAMPLE}blackout = 2027-05-01\n[ring.staging]\ncheck = './smoke'")).unwrap();
    assert_eq!(serde_json::from_str::<Plan>(&serde_json::to_string(&plan).unwrap()).unwrap(), plan);
    assert_eq!(parse(&toml::to_string(&plan).unwrap()).as_ref(), Ok(&plan));
    let half = parse("unavailable.zone = 1\ncanary.approve = true\nlater.trial = '1s'").unwrap();
    assert_eq!(serde_json::from_value::<Plan>(serde_json::to_value(&half).unwrap()).unwrap(), half);
    let mut forged = plan.clone();
    forged.schedule.time_zones[0].offsets = vec![(0, -3600)];
    assert_eq!(parse(&toml::to_string(&forged).unwrap()), Ok(plan), "a file cannot redefine a time zone");
}

#[test]
fn what_could_never_finish_is_refused_with_its_line() {
    for (text, expected) in [
        ("\nwindow = 'Mon 09:00-09:00 UTC'", ["line 2: ", "never opens"]),
        ("window = [\n'Mon UTC',\n'Tue Europe/Pariss']", ["line 3: ", "did you mean \"Europe/Paris\"?"]),
        (
            "window = 'Mon UTC'\nblackout = '2027-01-01..2027-03-01'",
            ["line 2: ", "until 2027-03-08 00:00 UTC"],
        ),
        ("time_zone = 'UTC'\nblackout = '2027-01-01..2099-01-01'", ["line 2: ", "shorten the blackout"]),
        ("start = '2027-02-06 UTC'\nwindow = 'Tue UTC'", ["line 2: no window opens", "--expires"]),
        ("start = 2027-03-01T09:00:00+01:00", ["line 1: it starts at 2027-03-01 08:00 UTC", "--expires"]),
        ("rings = [\n'staging',\n'prodution']", ["line 3: the fleet has no environment", "\"production\"?"]),
        (
            "window = 'Mon'\n[zone_times]\ntokio = 'Asia/Tokyo'",
            ["line 3: the fleet has no zone", "\"tokyo\"?"],
        ),
        ("window = 'Mon'\nzone_times.tokyo = 'Asia/Tokyo'", ["line 2: ", "no time zone for lima, paris"]),
        ("[unavailable]\nzone = '20%'", ["line 2: 20% of the zone", "at least 25%"]),
        ("unavailable = { fleet = '5%' }", ["line 1: 5% of the fleet (12 in all)", "at least 9%"]),
        ("\npreset = 'emergency'", ["line 2: ", "no emergency role"]),
        ("rings = ['staging', 'production']\n[ring.production]\n\nsoak = '1h'", ["line 4: ", "is the last"]),
        ("bake = '2d'\nwindow = 'Mon 09:00-09:01 UTC'\nunavailable.fleet = 1", ["at the earliest", "line 3"]),
    ] {
        let why = check(text, &fleet(12)).expect_err(text).to_string();
        assert!(expected.iter().all(|part| why.contains(part)), "{text:?} gave {why:?}");
    }
}

#[test]
fn selection_is_taken_into_account_and_a_voter_that_is_left_out_blocks_no_budget() {
    let staging = Select { rings: vec!["staging".to_owned()], ..Select::default() };
    let chosen = Fleet::of(&census(12), &staging, &LeftOut::default(), None);
    assert!(check(EXAMPLE, &chosen).unwrap()[0].contains("no machine of the environment \"production\""));
    assert_eq!(
        check("unavailable.fleet = '10%'", &chosen).unwrap(),
        Vec::<String>::new(),
        "budgets count the whole census"
    );
    let old = Fleet::of(&census(12), &Select::default(), &vec![0, 5].into(), None);
    assert_eq!(check("unavailable.fleet = '10%'", &old).unwrap(), Vec::<String>::new());
}

#[test]
fn what_is_probably_not_meant_is_a_warning() {
    for (text, expected) in [
        ("start = '2027-01-01 UTC'", "line 1: the start, 2027-01-01 00:00 UTC, is in the past"),
        ("rings = ['staging']", "does not list production"),
        ("window = 'Mon UTC'\nzone_times.lima = 'America/Lima'", "line 2: `zone_times` has no effect"),
        ("trial_s = 1\nbake_s = 2000000\nhold_s = 2100000", "after the release expires"),
    ] {
        let warnings = check(text, &fleet(12)).expect(text);
        assert!(warnings.len() == 1 && warnings[0].contains(expected), "{text:?} gave {warnings:?}");
    }
}

#[test]
fn small_juries_take_more_steps_than_the_plan_has_waves() {
    let plan = Plan::default();
    for (machines, steps) in
        [(3, &[1, 2, 3][..]), (12, &[1, 4, 8, 12]), (40, &[1, 4, 16, 20, 33, 40]), (100, &plan.targets(100))]
    {
        let times = estimate(&plan, &Fleet::of_size(machines), NOW).unwrap();
        assert_eq!((&times.rings[0].steps[..], times.earliest_end - NOW), (steps, steps.len() as u64 * 900));
    }
}

#[test]
fn estimates_follow_windows_soaks_and_budgets() {
    // Four steps of 15 minutes; the third begins at 12:30, and is completed.
    assert_eq!(earliest("window = 'Mon-Fri 09:00-12:31 UTC'", &fleet(12)), "2027-01-11 09:15 UTC");
    assert_eq!(
        earliest("window = 'Mon-Fri UTC'\nblackout = '2027-01-08..2027-01-11'", &fleet(12)),
        "2027-01-12 01:00 UTC"
    );
    assert_eq!(earliest("rings = 'staging, production'\nsoak = '1d'", &fleet(12)), "2027-01-09 13:30 UTC");
    assert_eq!(earliest("waves = 'all'\nunavailable.zone = 10", &fleet(300)), "2027-01-08 13:00 UTC");
    let rings = "rings = 'staging, production'\nwindow = 'Mon UTC'\nring.staging.window = 'always'";
    assert_eq!(earliest(rings, &fleet(12)), "2027-01-11 01:00 UTC", "staging is done on Friday");
    // Paris goes at once, Lima at 14:00 UTC, and Tokyo at midnight.
    let zones =
        "zone_times = { tokyo = 'UTC+9', lima = 'UTC-5' }\ntime_zone = 'UTC+1'\nwindow = '09:00-16:00'";
    assert_eq!(earliest(zones, &fleet(12)), "2027-01-09 00:15 UTC");
}

#[test]
fn a_critical_release_ignores_windows_if_the_policy_allows() {
    let text = "preset = 'emergency'\nwindow = 'Mon UTC'";
    for (outside_windows, end) in [(true, "2027-01-08 12:07:30 UTC"), (false, "2027-01-11 00:07:30 UTC")] {
        let emergency = Some(Emergency { outside_windows, ..Emergency::default() });
        assert_eq!(
            earliest(text, &limited(12, &ReleaseLimits { emergency, ..ReleaseLimits::default() })),
            end
        );
    }
}

#[test]
fn expiry_grows_with_the_plan() {
    let days = |text: &str| (fitting_expiry(&parse(text).unwrap(), &fleet(12), NOW) - NOW) / DAY;
    assert_eq!((days(""), days(EXAMPLE)), (30, 30));
    assert_eq!((days("start = '2027-04-18 12:00 UTC'"), days("bake = '10d'")), (130, 80));
}

fn least_s(plan: &Plan, fleet: &Fleet) -> u64 {
    estimate(plan, fleet, NOW).unwrap().earliest_end - NOW
}

#[test]
fn only_the_canary_has_a_full_trial() {
    let three = fleet(3);
    let mut plan = default_plan(&three);
    assert_eq!(least_s(&plan, &three), 10 + 5 + 3 + 3);
    switch_together(&mut plan, &three);
    assert_eq!(least_s(&plan, &three), 10 + 5 + 3);
    assert_eq!(least_s(&first_release_plan(&three), &three), 10);

    let likeliest = |plan: &Plan| estimate(plan, &three, NOW).unwrap().likeliest_end;
    let ungated = likeliest(&plan);
    plan.canary.approve = true;
    assert_eq!(likeliest(&plan), ungated + u64::from(estimate::LIKELY.approval_s));
}

#[test]
fn a_hundred_busy_machines_take_five_minutes_at_most_with_any_jury() {
    for electors in 3..=100 {
        let fleet = Fleet { electors, chosen_electors: electors, ..Fleet::of_size(100) };
        assert!(least_s(&default_plan(&fleet), &fleet) <= 300, "{electors}");
    }
}

#[test]
fn no_whole_wave_takes_most_of_a_large_fleet_or_goes_without_a_canarys_evidence() {
    let is_whole = |machines, change: fn(Plan) -> Plan| {
        let fleet = Fleet::of_size(machines);
        let mut plan = change(default_plan(&fleet));
        switch_together(&mut plan, &fleet);
        plan.whole_waves
    };
    assert_eq!([3, 20, 22, 40].map(|machines| is_whole(machines, |plan| plan)), [true, true, false, true]);
    assert!(!is_whole(3, without_evidence));
}

#[test]
fn every_default_is_valid_and_within_the_policy() {
    let ladder = vec![Rung::Nodes(1), Rung::Nodes(2), Rung::Permille(100)];
    let strict = ReleaseLimits { ladder, trial_s: 95, bake_s: 7200, ..ReleaseLimits::default() };
    let for_any_agent = [removal_plan, unread_settings_plan, boot_plan, upgrade_plan];
    let others = [default_plan, first_release_plan, readerless_settings_plan];
    for limits in [ReleaseLimits::default(), strict] {
        for machines in [1, 5, 30, 200, 2_000] {
            let fleet = limited(machines, &limits);
            for plan in for_any_agent.iter().chain(&others).map(|make| make(&fleet)) {
                assert_eq!(plan.check(), Ok(()));
                assert_eq!(limits.check(ComponentKind::Service, &plan, machines), Ok(()));
            }
            for make in for_any_agent {
                assert_eq!(min_agent::for_plan(&make(&fleet)), AgentVersion::PREVIOUS);
            }
        }
    }
}

#[test]
fn signers_see_every_gate() {
    let canary = "canary = { check = ['./smoke'], approve = true }";
    let plan =
        parse(&format!("{EXAMPLE}lane = 'low'\nring.staging.check = ['sh', \"a\\nb\"]\n{canary}")).unwrap();
    assert_eq!(
        gates::describe(&plan),
        [
            "lane: low",
            "window: trials begin only Mon-Fri 09:00-16:00 Europe/Paris",
            "environments: staging, then production",
            "check: a machine of staging runs [\"sh\", \"a\\nb\"], which must succeed within 10 min",
            "approval: production opens only after `swell rollout approve`",
            "check: the canary runs [\"./smoke\"], which must succeed within 10 min",
            "approval: the machines after the canary wait for `swell rollout approve`",
            "budget: at most 1 of each zone and 10% of the fleet down or on trial, over all rollouts",
        ]
    );
    assert_eq!(gates::describe(&Plan::default()), [""; 0]);
}
