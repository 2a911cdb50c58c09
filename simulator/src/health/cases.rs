//! The scenarios behind the figures.

use groundswell_protocol::measure::Metric;
use groundswell_protocol::trust::plan::Plan;

use crate::generator::Generator;
use crate::scenario::catalogue::named;
use crate::scenario::load::{LoadSpec, Regression, Share};
use crate::scenario::releases::HealthModel;
use crate::scenario::rules::comparison;
use crate::scenario::{Act, Fault, Goal, Liar, Lie, Scenario, Selector, Step, When};

/// More than a jury, so that it is drawn.
const NODES: u32 = 100;
/// When `calm-day` publishes its release.
pub(super) const PUBLISHED_MS: u64 = 5_000;
const MINUTE: u64 = 60_000;

/// What a row of the table reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Figure {
    /// How often the release is stopped, and on how many machines.
    Stops,
    /// Also the time until every machine is back, beyond a window of so many seconds.
    TimeBack(u64),
    /// Traffic, against the same runs under `judge = 1`.
    Bytes,
}

pub(super) struct Case {
    pub(super) name: String,
    pub(super) figure: Figure,
    /// Runs of one juror's panel.
    pub(super) juror_runs: u64,
    /// Runs of the whole fleet.
    pub(super) fleet_runs: u64,
    scenario: Scenario,
}

impl Case {
    /// Each seed has its own typical latency, so that no figure depends on where the histogram's bounds lie.
    pub(super) fn scenario(&self, seed: u64) -> Scenario {
        let mut scenario = self.scenario.clone();
        let decades = Generator::new(seed).split("latency", 0).uniform();
        scenario.load.latency = crate::machine::draws::whole(15_000.0 * libm::pow(10.0, decades));
        scenario
    }
}

/// The default plan, with the usual rules. 0.5 % of requests fail.
fn usual(nodes: u32) -> Scenario {
    let mut scenario = named("calm-day", nodes).expect("BUG: the scenario is shipped");
    let mut probes = scenario.plan.probes.clone();
    probes.iter_mut().for_each(|probe| probe.period_ms = 10_000);
    scenario.plan = Plan { judge: 2, probes, ..Plan::default() };
    scenario.load = LoadSpec { errors: Share(5_000), ..LoadSpec::default() };
    scenario.goal = Goal::Ends(1);
    scenario.limit_seconds = 24 * 3600;
    scenario
}

/// Two comparisons and no limit. Rare beacons make long runs cheap, and no figure here depends on them.
fn compared(change: impl FnOnce(&mut Scenario)) -> Scenario {
    let mut scenario = usual(NODES);
    scenario.plan.rules = vec![comparison(Metric::ErrorRatio), comparison(Metric::Latency(950))];
    scenario.plan.without = vec!["all".to_owned()];
    scenario.plan.beacon_ms = 30_000;
    change(&mut scenario);
    scenario
}

fn slow_zone(scenario: &mut Scenario, slower: u32) {
    let who = Selector::Zone(1).into();
    let slower = Share::per_cent(slower);
    let fault = Fault::Degrade { who, slower, errors: Share(0), lasts: 30 * MINUTE };
    scenario.steps.push(Step { when: When::At(20 * MINUTE), act: Act::Fault(fault) });
}

pub(super) fn all() -> Vec<Case> {
    let mut cases = Vec::new();
    let mut add = |name: &str, figure, (juror_runs, fleet_runs), scenario| {
        cases.push(Case { name: name.to_owned(), figure, juror_runs, fleet_runs, scenario });
    };
    let good = |load: fn(&mut LoadSpec)| {
        compared(|scenario| {
            scenario.plan.bake_s = 30 * 60;
            scenario.plan.hold_s = 2 * 3600;
            load(&mut scenario.load);
        })
    };
    add("good", Figure::Stops, (300, 1), good(|_| {}));
    add("good-two-kinds", Figure::Stops, (300, 0), good(|load| load.slow_machines = Share::per_cent(50)));
    add("good-all-alike", Figure::Stops, (100, 0), good(|load| load.spread = Share(0)));
    let mut limits = usual(12);
    limits.plan.beacon_ms = 30_000;
    add("good-usual-rules", Figure::Stops, (0, 20), limits);

    let slower = Regression { slower: Share::per_cent(50), ..Regression::default() };
    let errors = |per_cent| Regression { errors: Some(Share::per_cent(per_cent)), ..Regression::default() };
    add("errors", Figure::Stops, (100, 3), compared(|scenario| scenario.releases[1].worse = errors(1)));
    add("slower", Figure::Stops, (100, 3), compared(|scenario| scenario.releases[1].worse = slower));
    let two_kinds = compared(|scenario| {
        scenario.releases[1].worse = slower;
        scenario.load.slow_machines = Share::per_cent(50);
    });
    add("slower-two-kinds", Figure::Stops, (100, 0), two_kinds);
    for (name, runs, worse) in [
        ("small-good", (300, 40), Regression::default()),
        ("small-errors", (100, 20), errors(1)),
        ("small-slower", (100, 20), slower),
    ] {
        add(
            name,
            Figure::Stops,
            runs,
            compared(|scenario| (scenario.nodes, scenario.releases[1].worse) = (12, worse)),
        );
    }

    let mut crash = usual(NODES);
    crash.releases[1].health = HealthModel::FailsAtBoot;
    add("crash", Figure::Stops, (0, 5), crash);
    let mut back = usual(NODES);
    back.releases[1].worse = errors(2);
    add("back", Figure::TimeBack(120), (0, 10), back);

    add("zone", Figure::Stops, (100, 1), compared(|scenario| slow_zone(scenario, 200)));
    let beyond = compared(|scenario| {
        scenario.plan.without.clear();
        slow_zone(scenario, 10_000);
    });
    add("zone-beyond-limit", Figure::Stops, (0, 2), beyond);

    for per_cent in [5, 10, 20, 30] {
        for (name, lie, worse) in
            [("good", Lie::ReportsWorse, Regression::default()), ("slower", Lie::ReportsBetter, slower)]
        {
            let scenario = compared(|scenario| {
                scenario.liars.push(Liar { who: Selector::OfFleet(10 * per_cent), lie });
                scenario.releases[1].worse = worse;
            });
            add(&format!("liars-{per_cent}-{name}"), Figure::Stops, (40, 0), scenario);
        }
    }

    for nodes in [12, NODES] {
        let mut scenario = usual(nodes);
        scenario.plan.rules = compared(|_| {}).plan.rules;
        scenario.plan.beacon_ms = 30_000;
        add(&format!("bytes-{nodes}"), Figure::Bytes, (0, 1), scenario);
    }
    cases
}
