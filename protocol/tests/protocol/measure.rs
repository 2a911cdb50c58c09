//! The arithmetic and the text of rules, without a fleet.

use groundswell_protocol::measure::alarm::{Alarm, blames_release};
use groundswell_protocol::measure::series::Series;
use groundswell_protocol::measure::statistics::{BIT, Trimmed, log_of, log2, t_test, value_of};
use groundswell_protocol::measure::words::amount;
use groundswell_protocol::measure::{
    Action, Budget, Histogram, Metric, Missing, ONE, Objective, Rule, RuleState, Sample, Served, Test, Unit,
    read_amount, read_seconds,
};
use groundswell_protocol::time::Time;
use groundswell_protocol::trust::plan::Plan;
use proptest::prelude::*;

fn plan(text: &str) -> Result<Plan, Box<dyn std::error::Error>> {
    let plan: Plan = toml::from_str(text)?;
    plan.check()?;
    Ok(plan)
}

pub(crate) fn rule(fields: &str) -> Rule {
    plan(&format!("rules = [{{ {fields} }}]")).unwrap().rules.remove(0)
}

#[test]
fn rules_are_read_as_people_write_them() {
    let errors = Rule {
        metric: Metric::ErrorRatio,
        test: Test::Above(10_000),
        for_s: 120,
        then: Action::Stop,
        optional: false,
    };
    for fields in [
        r#"metric = "error_ratio", above = "1%", for = "2m", then = "stop""#,
        r#"metric = " Error-Ratio ", above = "1.0 %", for = "120 seconds", then = "STOP""#,
        r#"metric = "error_ratio", above = 0.01, for = "1m60s", compare = false"#,
    ] {
        assert_eq!(rule(fields), errors, "{fields}");
    }
    for (fields, metric, test) in [
        (r#"metric = "latency_p99.9", above = "250ms""#, Metric::Latency(999), Test::Above(250_000)),
        (r#"metric = "latency", quantile = 0.5, above = "1 s""#, Metric::Latency(500), Test::Above(ONE)),
        (r#"metric = "memory", above = "1.5 KiB""#, Metric::MemoryBytes, Test::Above(1_536 * ONE)),
        (r#"metric = "memory", above = "90%""#, Metric::Memory, Test::Above(900_000)),
        (r#"metric = "requests", below = 5"#, Metric::Requests, Test::Below(5 * ONE)),
        (
            r#"metric = "memory", compare = true"#,
            Metric::MemoryBytes,
            Test::Compare { lower_is_worse: false, tolerance: 100_000 },
        ),
    ] {
        let read = rule(fields);
        assert_eq!((read.metric, read.test), (metric, test), "{fields}");
    }
    assert_eq!(
        [read_seconds("0"), read_seconds("1h 30min"), read_seconds("500ms")],
        [Some(0), Some(5_400), Some(1)]
    );
}

#[test]
fn what_is_ambiguous_or_can_never_fire_is_refused_with_the_way_out() {
    for (fields, expected) in [
        (r#"metric = "error_ratio", above = 1"#, r#"like "1%""#),
        (r#"metric = "error_ratio", above = "0,5%""#, r#""0.5%""#),
        (r#"metric = "error_ratio", above = "100%""#, "never passes"),
        (r#"metric = "latency_p95", above = 500"#, "with its unit"),
        (r#"metric = "latency", above = "1s""#, "latency_p95"),
        (r#"metric = "latency_p100", above = "1s""#, "no quantile"),
        (r#"metric = "memory", above = 512"#, "a share or a size"),
        (r#"metric = "cpu", above = "80%", for = 60"#, "with its unit"),
        (r#"metric = "cpu""#, "needs `above`"),
        (r#"metric = "cpu", above = "80%", compare = true"#, "a [[rules]] block for each"),
        (r#"metric = "cpu", compare = true, for = "1m""#, "takes no `for`"),
        (r#"metric = "cpu", above = "80%", then = "rollback""#, r#""stop", "hold" or "warn""#),
        (r#"metric = "rate(x[1m])", above = 1"#, "query"),
        (r#"metric = "x", above = nan"#, "no limit"),
        (r#"metric = "x", above = 0.00000001"#, "no limit"),
        (r#"metric = "x", command = [], above = 1"#, "empty"),
    ] {
        let why = plan(&format!("rules = [{{ {fields} }}]")).unwrap_err().to_string();
        assert!(why.contains(expected), "{fields}: {why}");
    }
    assert!(plan(r#"without = ["errors"]"#).unwrap_err().to_string().contains("error_ratio"));
    assert!(plan(r#"objective = { target = 99.9 }"#).unwrap_err().to_string().contains("\"99.9%\""));
}

#[test]
fn the_usual_rules_are_on_under_judge_2_unless_replaced_or_left_out() {
    let words = |text: &str| -> Vec<String> {
        plan(text).unwrap().all_rules().iter().map(|rule| format!("{rule}: {}", rule.then)).collect()
    };
    assert_eq!(words("trial_s = 5"), [""; 0]);
    assert_eq!(
        words("judge = 2"),
        [
            "error_ratio above 1 % for 2 min: stop",
            "latency_p95 above 5 s for 1 min: stop",
            "failed_probes above 3: stop",
            "memory above 95 % for 1 min: stop",
            "cpu above 80 % for 5 min: warn",
            "memory above 85 % for 5 min: warn",
            "disk above 85 % for 5 min: warn",
        ]
    );
    let own = r#"
        judge = 1
        without = ["Memory", "cpu", "disk", "latency_p95"]
        probes = [{ process = {}, failure_threshold = 10 }]
        rules = [{ metric = "error_ratio", above = "5%", then = "hold" }]"#;
    assert_eq!(words(own), ["error_ratio above 5 % for 1 min: hold"]);
    assert_eq!(words(r#"without = ["all"]"#), [""; 0]);
}

#[test]
fn a_plan_reads_back_as_it_is_written() {
    let first = plan(
        r#"
        without = ["disk"]
        objective = { target = "99.95%", over = "1w", wait = false }
        rules = [
            { metric = "memory", above = "1.5 GB", optional = true },
            { metric = "latency_p99.9", above = "0.25ms", for = "0", then = "warn" },
            { metric = 'jobs{queue="A b"}', quantile = "p90", below = -2.5 },
            { metric = "cpu", command = ["./load", "a b"], compare = "lower", tolerance = "2.5%" },
            { metric = "lag", query = "max(\n lag)", above = "2s", then = "hold" },
        ]"#,
    );
    let first = first.unwrap();
    assert_eq!(plan(&toml::to_string(&first).unwrap()).unwrap(), first);
}

#[test]
fn a_capital_m_is_no_unit_for_a_metric_of_ones_own() {
    let limited = |limit: &str| plan(&format!("rules = [{{ metric = 'heap_bytes', above = '{limit}' }}]"));
    assert!(limited("512M").unwrap_err().to_string().contains("512 MiB"));
    assert!(limited("512 MiB").is_ok() && limited("5m").is_ok());
}

#[test]
fn amounts_are_shown_to_three_digits() {
    let shown =
        [(12_345, Unit::Share), (38_049, Unit::Seconds), (5 * ONE, Unit::Seconds), (100 * ONE, Unit::Plain)];
    assert_eq!(shown.map(|(value, unit)| amount(value, unit)), ["1.23 %", "38 ms", "5 s", "100"]);
    assert_eq!(
        [amount(ONE << 29, Unit::Bytes), amount(0, Unit::Plain), amount(-1, Unit::Plain)],
        ["512 MiB", "0", "-0.000001"]
    );
}

#[test]
fn quantiles_are_interpolated_and_can_pass_the_last_bound() {
    let p95 = |counts: [u64; 3], sum: Option<i64>| {
        let buckets = [ONE, 5 * ONE, i64::MAX].into_iter().zip(counts).collect();
        Histogram { buckets, sum: sum.map(|sum| sum * ONE) }.quantile(950)
    };
    assert_eq!([p95([90, 10, 0], None), p95([90, 10, 0], Some(60))], [Some(3 * ONE); 2]);
    assert_eq!([p95([90, 0, 10], None), p95([0, 0, 0], None)], [Some(10 * ONE), None]);
    assert_eq!(p95([0, 0, 100], Some(3_000)), Some(30 * ONE), "all take 30 s");
    assert_eq!(p95([0, 100, 0], Some(105)), Some(2 * ONE), "all take 1.05 s");
    assert_eq!(p95([0, 100, 0], Some(0)), p95([0, 100, 0], None), "a sum that cannot be");
}

/// Against a table of Student's distribution: the bound must not overstate the odds, and should come close.
#[test]
fn the_t_test_bounds_the_tail_from_above() {
    for (count, degrees, t_thousandths, odds) in
        [(4, 2, 22_327, 1_000), (8, 10, 2_764, 100), (8, 10, 4_144, 1_000), (26, 30, 4_234, 10_000)]
    {
        let kept = (degrees + 2) / 2;
        let deviation = 100_000_i64;
        let shift = deviation * t_thousandths / 1_000 * 1_000 / (kept * 1_000_000_i64 / 2).isqrt();
        let group = |value| Trimmed::of(vec![value; count], false).unwrap();
        let test = t_test(&group(shift), &group(0), 0, i128::from(deviation).pow(2));
        let found = value_of(test.surprise) / ONE;
        assert_eq!(test.degrees_of_freedom, i128::from(degrees));
        assert!(found <= odds && 2 * found > odds, "{degrees} degrees: {found} for {odds}");
    }
}

/// Feeds a sample every five seconds, and returns the states with their seconds.
fn states(rule: &Rule, samples: impl Iterator<Item = Sample>) -> Vec<(u64, RuleState)> {
    let mut series = Series::default();
    let mut alarm = Alarm::default();
    let mut states = Vec::new();
    for (second, sample) in (5..).step_by(5).zip(samples) {
        let now = Time(second * 1_000);
        series.push(now, sample);
        alarm.update(rule, &series, now);
        states.push((second, alarm.state(rule, false, now)));
    }
    states.dedup_by_key(|(_, state)| *state);
    states
}

#[test]
fn a_limit_fires_after_its_time_or_repeated_bursts_and_not_for_one() {
    use RuleState::{Firing, NotKnown, Ok, Pending, Unused};
    let errors = rule(r#"metric = "error_ratio", above = "1%", for = "2m""#);
    let run = |bad: u64, times| std::iter::repeat_n(Sample::Share { bad, count: 250 }, times);
    assert_eq!(states(&errors, run(5, 30)), [(5, Pending), (125, Firing)]);
    assert_eq!(
        states(&errors, run(0, 4).chain(run(250, 4)).chain(run(0, 40))),
        [(5, Ok), (25, Pending), (185, Ok)]
    );
    let bursts = (0..4).flat_map(|_| run(125, 12).chain(run(0, 18)));
    assert_eq!(states(&errors, bursts)[..2], [(5, Pending), (190, Firing)]);
    let scatter = (0..40).flat_map(|_| run(3, 6).chain(run(1, 6)));
    assert!(states(&errors, scatter).iter().all(|(_, state)| *state != Firing));
    let gaps = run(5, 30)
        .zip(0..)
        .map(|(sample, n)| if n % 3 == 1 { Sample::Missing(Missing::TooSlow) } else { sample });
    assert_eq!(states(&errors, gaps), [(5, Pending), (125, Firing)]);

    let gone = || std::iter::repeat_n(Sample::Missing(Missing::NotExposed), 20);
    let optional = Rule { optional: true, ..errors.clone() };
    assert_eq!(states(&errors, gone()), [(5, NotKnown(Missing::NotExposed))]);
    assert_eq!(states(&optional, gone()), [(5, Unused(Missing::NotExposed))]);
    assert_eq!(states(&optional, run(0, 1).chain(gone())), [(5, Ok), (65, NotKnown(Missing::NotExposed))]);
    for why in [Missing::NoProcess, Missing::NoProbe] {
        let ended = || run(0, 1).chain(std::iter::repeat_n(Sample::Missing(why), 20));
        assert_eq!(states(&optional, ended()), [(5, Ok), (65, Unused(why))]);
        assert_eq!(states(&errors, ended()), [(5, Ok), (65, NotKnown(why))]);
    }
}

#[test]
fn a_release_is_blamed_only_if_the_old_version_is_clearly_better() {
    let errors = rule(r#"metric = "error_ratio", above = "1%""#);
    let blames = |bad, count| {
        let mut old = Series::default();
        old.push(Time(1), Sample::Share { bad, count });
        blames_release(&errors, 20_000, &old)
    };
    assert_eq!(
        [blames(0, 100), blames(0, 600), blames(4, 500), blames(60, 3_000)],
        [None, Some(true), None, Some(false)]
    );
    assert_eq!(blames(6, 500), None, "one healthy version in 25 begins like this");
}

#[test]
fn one_machine_cannot_use_up_or_refill_the_budget() {
    let objective = Objective { target: 999_000, over_s: 3_600, wait: true };
    let served = |bad, total| Served { over_s: 3_600, bad, total };
    let left = |bad, odd| Budget::of(objective, &[served(bad, 100_000), served(bad, 100_000), odd], 1).left;
    assert_eq!(left(25, served(25, 100_000)), 750_000);
    assert_eq!(left(25, served(u64::MAX, u64::MAX)), 750_000);
    assert!(left(200, served(0, u64::MAX)) < 0);
    assert!(!Budget::of(objective, &[served(1, 5)], 0).is_used_up());
}

fn any_sample() -> impl Strategy<Value = Sample> {
    prop_oneof![
        any::<i64>().prop_map(Sample::Level),
        any::<(u64, u64)>().prop_map(|(bad, count)| Sample::Share { bad, count }),
        any::<(i64, u64)>().prop_map(|(sum, count)| Sample::Mean { sum, count }),
        (prop::collection::btree_map(any::<i64>(), any::<u64>(), 0..4), any::<Option<i64>>()).prop_map(
            |(buckets, sum)| Sample::Histogram(Histogram { buckets: buckets.into_iter().collect(), sum })
        ),
    ]
}

proptest! {
    #[test]
    fn logarithms_add_up_and_can_be_undone(one in 1_000..1_i64 << 40, other in 1..1_u128 << 60) {
        let sum = log2(one.unsigned_abs().into()) + log2(other);
        prop_assert!((0..=2).contains(&(log2(u128::from(one.unsigned_abs()) * other) - sum)));
        prop_assert!((0..=one / 40_000 + 1).contains(&(one - value_of(log_of(one)))));
        prop_assert_eq!(log2(2 * other) - log2(other), BIT);
    }

    #[test]
    fn no_text_panics(text in "[0-9.%a-zµ -]{0,45}") {
        let _ = (read_amount(&text), read_seconds(&text));
    }

    #[test]
    fn no_sample_panics(samples in prop::collection::vec(any_sample(), 0..6), limit: i64, failed: i64) {
        for metric in [Metric::ErrorRatio, Metric::Latency(999), Metric::Cpu] {
            let rule = Rule { metric, test: Test::Above(limit), for_s: 60, then: Action::Stop, optional: false };
            states(&rule, samples.iter().cloned());
            let mut series = Series::default();
            samples.iter().for_each(|sample| series.push(Time(0), sample.clone()));
            let _ = (blames_release(&rule, failed, &series), amount(failed, rule.metric.unit()));
        }
    }
}
