//! Adds rules, load and regressions to a generated scenario. All of it comes from streams of its own, so the seed's
//! other faults stay as they are.

use groundswell_protocol::measure::{Action, Metric, ONE, Objective, Rule, Test};
use groundswell_protocol::trust::plan::{Enough, JUDGE_BY_OLD};

use super::families::FAULTS_END_MILLISECONDS;
use super::gates::{allow_stop, between};
use super::load::{LoadSpec, Regression, Share};
use super::releases::HealthModel;
use super::{Act, Fault, Goal, Lie, Scenario, Selector, Step, When};
use crate::generator::Generator;

/// A rule that stops a release if `metric` is higher on the machines that have it, with the usual tolerance.
pub fn comparison(metric: Metric) -> Rule {
    let tolerance = groundswell_protocol::measure::rule::DEFAULT_TOLERANCE;
    let test = Test::Compare { lower_is_worse: false, tolerance };
    Rule { metric, test, for_s: 0, then: Action::Stop, optional: false }
}

/// Puts the scenario of `seed` under `judge = 2`, or for half of the seeds under `judge = 3`.
pub fn add(scenario: &mut Scenario, seed: u64) {
    let root = Generator::new(seed).split("rules", 0);
    scenario.about.push_str(", with rules");
    add_plan(scenario, root.split("plan", 0));
    let mut draw = root.split("load", 0);
    scenario.load = LoadSpec {
        requests: between(&mut draw, 50, 500),
        latency: draw.between(10_000, 150_000),
        slow_machines: Share::per_cent(if draw.chance(200) { 50 } else { 0 }),
        warm_up: draw.between(0, 500),
        ..LoadSpec::default()
    };
    let mut draw = root.split("enough", 0);
    let plan = &mut scenario.plan;
    if draw.chance(300) {
        let requests = between(&mut draw, 20, 500);
        let after_s = between(&mut draw, 1, plan.trial_s);
        plan.enough = Some(Enough { requests, after_s });
        // Only a fault within the trial is sure to stop the release, and the trial may now be that short.
        if let HealthModel::CrashesHost(after) | HealthModel::FailsAfter(after) =
            &mut scenario.releases[1].health
        {
            *after = (*after).min(u64::from(after_s) * 1_000 - 500);
        }
    }
    add_regression(scenario, root.split("regression", 0));
    add_degradation(scenario, root.split("degradation", 0));
    let mut draw = root.split("judge", 0);
    if draw.chance(500) {
        let_old_version_judge(scenario, draw);
    }
    let mut draw = root.split("liars", 0);
    for liar in &mut scenario.liars {
        let lie = if draw.chance(500) { Lie::ReportsWorse } else { Lie::ReportsBetter };
        if draw.chance(500) {
            liar.lie = lie;
        }
    }
    // False numbers, or a healthy vote without any, count against a release like a false "failed".
    let casts_doubt = |lie| matches!(lie, Lie::ReportsWorse | Lie::ReportsBetter | Lie::Colludes);
    if scenario.liars.iter().any(|liar| casts_doubt(liar.lie)) {
        allow_stop(scenario);
    }
}

/// The limits on requests give way to the comparison with the old version.
fn let_old_version_judge(scenario: &mut Scenario, mut draw: Generator) {
    scenario.plan.judge = JUDGE_BY_OLD;
    scenario.plan.rules.retain(|rule| !rule.metric.is_of_requests());
    scenario.load.proxy = draw.chance(700);
    let worse = &mut scenario.releases[1].worse;
    if scenario.load.proxy && worse.is_none() && draw.chance(200) {
        worse.hangs = draw.chance(500);
        worse.refuses = !worse.hangs;
    }
    // A trial of these plans may be over before the old version has a history, or the new one a measurement.
    if !worse.is_none() && matches!(scenario.goal, Goal::Completes(1) | Goal::Stops(1)) {
        scenario.goal = Goal::Ends(1);
    }
}

/// Limits are short enough to fire within a trial.
fn add_plan(scenario: &mut Scenario, mut draw: Generator) {
    let plan = &mut scenario.plan;
    plan.judge = 2;
    for (metric, limit) in
        [(Metric::ErrorRatio, ONE / 10), (Metric::Latency(950), 4 * ONE), (Metric::Memory, ONE * 9 / 10)]
    {
        let then = if draw.chance(700) { Action::Stop } else { Action::Hold };
        let for_s = between(&mut draw, 0, plan.trial_s);
        let optional = draw.chance(300);
        plan.rules.push(Rule { metric, test: Test::Above(limit), for_s, then, optional });
    }
    if draw.chance(600) && plan.can_compare(scenario.nodes, true) {
        let then = if draw.chance(800) { Action::Stop } else { Action::Hold };
        plan.rules.push(Rule { then, ..comparison(Metric::Latency(950)) });
        if !plan.can_compare(scenario.nodes, true) {
            plan.rules.pop();
        }
    }
    if draw.chance(300) {
        plan.objective = Some(Objective { target: ONE * 99 / 100, over_s: 24 * 3600, wait: true });
    }
}

fn add_regression(scenario: &mut Scenario, mut draw: Generator) {
    let none = Regression::default();
    let (worse, is_certain) = match draw.below(10) {
        0 => (Regression { errors: Some(Share::per_cent(between(&mut draw, 40, 100))), ..none }, true),
        1 => (Regression { fills_memory: Some(draw.between(100, 1_000)), ..none }, true),
        2 => (Regression { loses_metrics: true, ..none }, false),
        3 => (Regression { slower: Share::per_cent(between(&mut draw, 20, 300)), ..none }, false),
        _ => return,
    };
    scenario.releases[1].worse = worse;
    if worse.loses_metrics {
        // Machines that run it cannot be the controls of a later release, which is then held.
        allow_stop(scenario);
    }
    // Once every rank is open, a rule that only holds has nothing left to hold.
    let stops = is_certain && scenario.plan.rules.iter().all(|rule| rule.then == Action::Stop);
    if scenario.goal == Goal::Completes(1) {
        scenario.goal = if stops && scenario.liars.is_empty() { Goal::Stops(1) } else { Goal::Ends(1) };
    }
}

fn add_degradation(scenario: &mut Scenario, mut draw: Generator) {
    if !draw.chance(300) {
        return;
    }
    let zones = u32::try_from(scenario.zones().len()).unwrap_or(1);
    let who = if draw.chance(700) {
        Selector::Zone(between(&mut draw, 0, zones - 1))
    } else {
        Selector::OfFleet(1000)
    };
    let at = draw.between(1_000, FAULTS_END_MILLISECONDS / 2);
    let beyond_limit = draw.chance(300);
    let fault = Fault::Degrade {
        who: who.into(),
        slower: Share::per_cent(between(&mut draw, 20, 200)),
        errors: Share::per_cent(if beyond_limit { 30 } else { 0 }),
        lasts: draw.between(1_000, FAULTS_END_MILLISECONDS / 2),
    };
    scenario.steps.push(Step { when: When::At(at), act: Act::Fault(fault) });
    if beyond_limit {
        // If it ends while machines go back, the old version looks better than the new.
        allow_stop(scenario);
    }
}

#[cfg(test)]
mod tests {
    use crate::scenario::{file, random};

    #[test]
    fn scenarios_with_rules_are_valid_and_can_be_written() {
        let mut all = String::new();
        for seed in 0..200 {
            let mut scenario = random::generate(seed, &(1..=20));
            super::add(&mut scenario, seed);
            let text = file::write(&scenario);
            assert_eq!(file::parse(&text, "random", None).as_ref(), Ok(&scenario), "{text}");
            all.push_str(&text);
        }
        for word in [
            "degrade",
            "reports-worse",
            "reports-better",
            "fills-memory",
            "loses-metrics",
            "compare",
            "objective",
            "proxy",
            "hangs",
        ] {
            assert!(all.contains(word), "no seed generates {word}");
        }
    }
}
