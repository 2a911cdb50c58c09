use super::*;
use crate::trust::plan::{Enough, Later, Watch};
use crate::trust::rings::{CanaryGate, Check};
use crate::trust::schedule::written::format_time;

fn read(text: &str) -> Result<Plan, Mistake> {
    let find = |name: &str| match name {
        "Europe/Paris" => Ok(TimeZone { name: name.to_owned(), offsets: vec![(0, 3600)] }),
        _ => Err(BadTimeZone::Unknown(name.to_owned())),
    };
    toml::from_str::<WrittenPlan>(text).expect(text).into_plan(&find)
}

fn plan(text: &str) -> Plan {
    let plan = read(text).expect(text);
    plan.check().expect(text);
    plan
}

fn over_usual(text: &str) -> Plan {
    let default = Plan { whole_waves: true, ..Plan::usual(3) };
    let find = |name: &str| Err(BadTimeZone::Unknown(name.to_owned()));
    let plan = toml::from_str::<WrittenPlan>(text).expect(text).over(&default, &find).expect(text);
    plan.check().expect(text);
    plan
}

const FULL: &str = r#"
preset = "canary"
waves = ["1", "5%", "25%", "100%"]
trial = "5 min"
bake = "10 min"
window = "Mon-Fri 09:00-16:00 Europe/Paris"
unavailable = { zone = "1", fleet = "10%" }
rings = ["dev", "staging", "production"]
approve = ["production"]
soak = "10m"
start = 2027-01-04T09:00:00
blackout = [2027-05-01, "2027-12-20..2028-01-03", { from = 2028-05-01, to = 2028-05-02 }]
lane = "High"

[ring.staging]
window = "always"
check_timeout = "2h"
soak = "1h"
check = ["./bin/smoke", " a b "]
"#;

#[test]
fn every_new_field_reaches_the_plan() {
    let plan = plan(FULL);
    assert_eq!(plan.ladder, [Rung::Nodes(1), Rung::Permille(50), Rung::Permille(250), Rung::Permille(1000)]);
    assert_eq!((plan.trial_s, plan.bake_s, plan.judge, plan.lane), (300, 600, 3, Lane::High));
    assert_eq!(
        (plan.unavailable.zone, plan.unavailable.fleet),
        (Some(Rung::Nodes(1)), Some(Rung::Permille(100)))
    );
    let gates: Vec<_> = plan.rings.iter().map(|ring| (ring.approve, ring.soak_s)).collect();
    assert_eq!(gates, [(false, 600), (false, 3600), (true, 0)]);
    assert!(plan.rings[1].any_time && !plan.rings[0].any_time);
    let command = vec!["./bin/smoke".to_owned(), " a b ".to_owned()];
    assert_eq!(plan.rings[1].check, Some(Check { command, timeout_s: 7200 }));
    let schedule = &plan.schedule;
    assert_eq!(format_time(schedule.start.unwrap(), None), "2027-01-04 08:00 UTC");
    assert_eq!(schedule.windows[0].to_string(), "Mon-Fri 09:00-16:00 Europe/Paris");
    let days: Vec<String> = schedule.blackout.iter().map(ToString::to_string).collect();
    assert_eq!(days, ["2027-05-01", "2027-12-20..2028-01-03", "2028-05-01..2028-05-02"]);
    assert_eq!(schedule.time_zone.as_deref(), Some("Europe/Paris"), "blackout days are the window's");
}

#[test]
fn a_serialised_plan_reads_back() {
    let zones = "window = 'Sat'\nzone_times = { a = 'UTC+9' }\nunavailable.zone = 2\ntraffic = [5, 100]\nkeep_old = '1m'";
    let gated = over_usual("watch = '0s'\n[canary]\ncheck = ['./smoke', '1']\ncheck_timeout = '9s'");
    let plans = [plan(FULL), plan(zones), Plan::default(), Plan::usual(3), Plan::usual(500), gated];
    for plan in plans.into_iter().chain(Preset::ALL.map(Preset::plan)) {
        plan.check().unwrap();
        assert_eq!(toml::from_str::<Plan>(&toml::to_string(&plan).unwrap()).as_ref(), Ok(&plan));
    }
}

#[test]
fn old_fields_mean_what_they_meant() {
    assert_eq!(plan(""), Plan::default());
    assert_eq!(plan("time_zone = 'UTC'\nrings = []\napprove = []\nwindow = []"), Plan::default());
    assert_eq!(
        plan("trial_s = 2\nhold_permille = 9"),
        Plan { trial_s: 2, hold_permille: 9, ..Plan::default() }
    );
    assert_eq!(read("bake_s = 7200").unwrap().hold_s, 3600, "too short, as before");
    assert_eq!(plan("waves = '1, 25 %, all'\ntrial = '2s'"), {
        plan("ladder = [{ nodes = 1 }, { permille = 250 }, { permille = 1000 }]\ntrial_s = 2")
    });
}

#[test]
fn written_fields_override_the_preset_and_hold_follows() {
    let slow = plan("preset = 'SLOW'\nbake = '1 day'\njudge = 1");
    assert_eq!((slow.trial_s, slow.bake_s, slow.judge), (900, 86_400, 1));
    assert!(slow.hold_s > 86_400 + 900 + 600);
    assert_eq!(plan("preset = 'slow'\nbake_s = 0").hold_s, 3600);
    assert_eq!(plan("preset = 'blue green'").traffic, [0, 100]);
    assert_eq!(plan("preset = 'emergency'\nlane = 'high'").lane, Lane::High);
}

#[test]
fn an_emergency_asks_for_the_same_evidence() {
    let quick = Preset::Emergency.plan();
    let usual = Preset::Canary.plan();
    assert_eq!((quick.lane, quick.all_rules()), (Lane::Critical, usual.all_rules()));
    assert_eq!((quick.hold_permille, quick.stop_permille), (usual.hold_permille, usual.stop_permille));
}

#[test]
fn mistakes_name_their_field_and_the_way_out() {
    let rings = "rings = ['a', 'b']\n";
    for (text, expected) in [
        ("preset = 'fast'", "`preset`: \"fast\" is no preset: write one of immediate"),
        ("trial = '1m'\ntrial_s = 60", "`trial_s`: it sets the same as `trial`"),
        ("waves = [1]\nladder = []", "`ladder`: it sets the same as `waves`"),
        ("trial = 300", "300 needs a unit"),
        ("trial = '0s'", "out of range"),
        ("bake = '2h'\nhold = '1h'", "`hold`: it is shorter than trial and bake together (2 h 5 min)"),
        ("bake = '30d'", "30 days is the maximum"),
        ("waves = ['25%', '25%']", "not larger"),
        ("waves = ['100%', 5]", "not larger"),
        ("waves = [1.0]", "\"1.0\" is no size"),
        ("waves = ['0.05%']", "steps of 0.1%"),
        ("waves = []", "empty"),
        ("window = 'Mon 09:00-16:00'", "has no time zone: add one"),
        ("window = 'Mon Mars/Olympus'", "`window`: \"Mars/Olympus\" is no time zone"),
        ("blackout = 2027-01-01", "no time zone"),
        ("window = ['Mon UTC', 'Tue Europe/Paris']\nblackout = 2027-01-01", "no time zone"),
        ("start = '2027-01-01 09:00'", "no time zone"),
        ("approve = ['production']", "the plan has no rings"),
        ("rings = ['a', 'a']", "twice"),
        ("window = ' '", "it is empty"),
        ("soak = '1h'", "at least two"),
        ("[[rings]]\nname = 'a'", "[ring.staging]"),
        (&format!("{rings}approve = 'c'"), "write one of a, b"),
        (&format!("{rings}ring.b.soak = '1h'"), "`ring.b.soak`: a soak decides when the next ring opens"),
        (&format!("{rings}ring.b.check = 'x'"), "is the last"),
        (&format!("{rings}ring.a.check = 'x -y'"), "[\"x\", \"-y\"]"),
        (&format!("{rings}ring.a.check_timeout = '1m'"), "has no check"),
        (&format!("{rings}ring.a.window = 'Mon UTC'"), "can only be \"always\""),
        ("unavailable = 1", "write a table"),
        ("unavailable = { zone = 0 }", "`unavailable.zone`: \"0\" is no machine at all"),
        ("unavailable = { rack = 1 }", "`zone` (for each zone)"),
        ("later = { trail = '1s' }", "`later.trail`: it has only `trial` and `bake`"),
        ("watch = '2d'", "`watch`: write a time of at most a day"),
        ("watch = false", "\"0 s\" for no watch"),
        ("watch.rolls_back = 'no'", "`watch.rolls_back`: write true or false"),
        ("canary.soak = '1m'", "`canary.soak`: it has only `check`"),
        ("canary.check_timeout = '1m'", "has no check"),
        ("lane = 'urgent'", "critical, high, normal, low"),
    ] {
        let why = read(text).expect_err(text).to_string();
        assert!(why.contains(expected), "{text:?} gave {why:?}");
    }
}

#[test]
fn written_times_read_back() {
    for seconds in [0, 1, 60, 90, 150, 3600, 8100, 90_061] {
        assert_eq!(read_seconds(&write_time(seconds)), Some(seconds));
    }
}

#[test]
fn a_file_changes_only_what_it_names() {
    let usual = Plan { whole_waves: true, ..Plan::usual(3) };
    assert_eq!(over_usual(""), usual);
    assert_eq!(over_usual("lane = 'high'"), Plan { lane: Lane::High, ..usual.clone() });
    let enough = Some(Enough { requests: 50, after_s: 10 });
    assert_eq!(over_usual("enough.requests = 50"), Plan { enough, ..usual.clone() });
    let canary = CanaryGate { check: None, approve: true };
    assert_eq!(over_usual("canary.approve = true"), Plan { canary, ..usual });
}

#[test]
fn a_written_trial_or_bake_holds_for_every_machine() {
    let times = |text: &str| {
        let plan = over_usual(text);
        let Later { trial_s, bake_s } = plan.briefest();
        [plan.trial_s, plan.shortest_trial_s(), plan.bake_s, trial_s, bake_s]
    };
    assert_eq!(times(""), [30, 10, 5, 3, 0]);
    assert_eq!(times("trial = '2m'"), [120, 120, 5, 120, 5]);
    assert_eq!(times("bake = '1m'"), [30, 10, 60, 3, 60]);
    assert_eq!(times("trial = '2m'\nenough = {}\nlater.trial = '4s'"), [120, 10, 5, 4, 0]);
    assert_eq!(times("later = { trial = '1m', bake = '9s' }"), [60, 60, 9, 60, 9]);
    assert_eq!(times("ladder = [{ permille = 1000 }]\ntrial_s = 1\nbake_s = 0\nhold_s = 9"), [1, 1, 0, 1, 0]);
    assert!(!over_usual("waves = 'all'").whole_waves);
}

#[test]
fn a_rule_lengthens_only_the_canarys_trial_and_only_as_far_as_it_needs() {
    let ruled = |more: &str, then: &str| {
        over_usual(&format!(
            "{more}\nrules = [{{ metric = 'cpu', above = '9%', for = '2m', then = '{then}' }}]"
        ))
    };
    let plan = ruled("", "stop");
    assert_eq!((plan.trial_s, plan.shortest_trial_s(), plan.later), (120, 120, Plan::usual(3).later));
    assert_eq!((ruled("", "warn").trial_s, ruled("trial = '9s'", "stop").trial_s), (30, 9));
}

#[test]
fn comparisons_and_traffic_keep_whole_trials_and_steps() {
    for text in ["rules = [{ metric = 'cpu', compare = true }]", "traffic = [5, 100]"] {
        let plan = over_usual(text);
        assert_eq!((plan.enough, plan.later, plan.whole_waves), (None, None, false), "{text}");
    }
}

#[test]
fn the_watch_follows_the_judge_and_outlives_a_preset() {
    let day = Watch::default();
    assert_eq!(over_usual("preset = 'canary'"), Plan { watch: Some(day), ..Preset::Canary.plan() });
    for (text, expected) in [
        ("judge = 1", None),
        ("judge = 2", None),
        ("judge = 1\nwatch = '0 s'", None),
        ("judge = 1\nwithout = ['cpu']", Some(day)),
        ("watch = '0 s'", Some(Watch { for_s: 0, ..day })),
        ("watch = { for = '1h', rolls_back = false }", Some(Watch { for_s: 3600, rolls_back: false })),
    ] {
        assert_eq!(over_usual(text).watch, expected, "{text}");
    }
}
