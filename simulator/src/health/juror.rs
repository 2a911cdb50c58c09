//! One juror's comparison without a network: the load model feeds the production [`Panel`] directly, and waves open by
//! the clock and its verdict. It is fast enough for thousands of rollouts, and the fixed-size test sees the same data.

use groundswell_protocol::facts::VoteState;
use groundswell_protocol::measure::panel::Panel;
use groundswell_protocol::measure::series::Series;
use groundswell_protocol::measure::{Reading, Readings, Rule, RuleState, Value};
use groundswell_protocol::time::Time;

use super::fixed_size;
use crate::fleet::{Fleet, Release};
use crate::generator::Generator;
use crate::machine::load::{Interval, Load};
use crate::scenario::load::Regression;
use crate::scenario::{Act, Fault, Lie, Scenario, Selector, When};
use crate::world::measure::distortion;

/// The step of the fixed-size test's time series, and the time between its looks.
const MINUTE: u64 = 60_000;

/// How each judge ended a rollout: the machines that had the release by then, or `None` if it completed.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Verdicts {
    pub(super) stopped: Option<u32>,
    /// Held for the plan's `hold_s`.
    pub(super) expired: Option<u32>,
    /// The fixed-size test, looked at every minute.
    pub(super) repeated: Option<u32>,
    /// The same, looked at once at the end of each wave.
    pub(super) once: Option<u32>,
}

/// A machine of the sample.
struct Reporter {
    rank: u32,
    zone: String,
    load: Load,
    lie: Option<Lie>,
    switched: Option<u64>,
    /// By rule, the last values without the release.
    before: Vec<Option<Value>>,
}

/// One rule's averages over canaries and over controls, a point a minute since the wave began.
#[derive(Clone, Default)]
struct Averages {
    points: [Vec<Value>; 2],
    /// Sum and number of the values of this minute.
    minute: [(Value, i64); 2],
}

impl Averages {
    fn end_minute(&mut self, counts: bool) {
        for (points, (sum, number)) in self.points.iter_mut().zip(std::mem::take(&mut self.minute)) {
            points.extend(sum.checked_div(number).filter(|_| counts));
        }
    }

    fn is_high(&self) -> bool {
        fixed_size::is_high(&self.points[0], &self.points[1])
    }
}

impl Reporter {
    fn report(&mut self, scenario: &Scenario, rules: &[Rule], now: u64, period: u64) -> Readings {
        let runs_it = self.switched.is_some();
        let regression = if runs_it { scenario.releases[1].worse } else { Regression::default() };
        let running = self.switched.map_or(u64::MAX, |at| now - at);
        let interval = Interval {
            slowdown: self.slowdown(scenario, now),
            distortion: self.lie.map_or(1.0, |lie| distortion(lie, runs_it)),
            ..Interval::calm(now, period, running, regression)
        };
        let activity = self.load.serve(&interval);
        let read = |(rule, before): (&Rule, &mut Option<Value>)| {
            let mut series = Series::default();
            series.push(Time(now), activity.sample(&rule.metric, &interval));
            let estimate = series.estimate(&rule.metric, |_, _| true);
            if !runs_it {
                *before = estimate.ok().map(|estimate| estimate.value);
            }
            Reading {
                state: estimate.map_or_else(RuleState::NotKnown, |_| RuleState::Ok),
                value: estimate.map_or(0, |estimate| estimate.value),
                count: estimate.map_or(0, |estimate| u32::try_from(estimate.count).unwrap_or(u32::MAX)),
                before: before.filter(|_| runs_it),
            }
        };
        let rules = rules.iter().zip(&mut self.before).map(read).collect();
        Readings { build: 0, period: u32::try_from(now / period).unwrap_or(u32::MAX), rules, served: None }
    }

    /// Of all faults, only a zone's slowdown at a fixed time applies here.
    fn slowdown(&self, scenario: &Scenario, now: u64) -> f64 {
        let is_here = |who: &Selector| matches!(who, Selector::Zone(zone) if scenario.zones()[*zone as usize] == self.zone);
        let factors = scenario.steps.iter().filter_map(|step| match (step.when, &step.act) {
            (When::At(at), Act::Fault(Fault::Degrade { who, slower, lasts, .. })) => {
                ((at..at + lasts).contains(&now) && who.0.iter().any(is_here))
                    .then(|| 1.0 + slower.fraction())
            }
            _ => None,
        });
        factors.product()
    }
}

fn reporters(scenario: &Scenario, fleet: &Fleet, release: &Release, root: &Generator) -> Vec<Reporter> {
    let mut order: Vec<u32> = (0..scenario.nodes).collect();
    root.split("liars", 0).shuffle(&mut order);
    let lie = |node: u32| {
        let liar = scenario.liars.first()?;
        let Selector::OfFleet(permille) = liar.who else { return None };
        order[..Selector::share_of(scenario.nodes, permille) as usize].contains(&node).then_some(liar.lie)
    };
    let reporter = |rank: u32| {
        let node = fleet.index_of(release.roster.members[rank as usize])?;
        let zone = fleet.labels[node as usize].zone.clone();
        let load = Load::new(scenario.load, &root.split("load", 0), node, &zone);
        let before = vec![None; release.plan.all_rules().len()];
        Some(Reporter { rank, zone, load, lie: lie(node), switched: None, before })
    };
    // This fleet has no rings, so its sample never moves.
    release.roster.sample(0).filter_map(reporter).collect()
}

/// Plays the scenario's second release. Once the panel has ended it, waves open by the clock alone, so that the
/// fixed-size test gets its turn.
pub(super) fn play(scenario: &Scenario, seed: u64) -> Verdicts {
    let root = Generator::new(seed);
    let fleet = Fleet::new(scenario.nodes, &root);
    let release = fleet.release(&scenario.releases[1], &scenario.plan, &[]);
    let plan = &release.plan;
    let roster = &release.roster;
    let rules = plan.all_rules();
    let period = plan.report_period().0;
    let mut reporters = reporters(scenario, &fleet, &release, &root);
    let mut panel = Panel::new(rules.clone(), plan.report_period(), Time(0));
    let mut verdicts = Verdicts::default();
    let mut now = 0;
    let mut good = 0;
    for &open in &roster.targets {
        let began = now;
        let baked = began + (u64::from(plan.trial_s) + u64::from(plan.bake_s)) * 1000;
        let mut averages = vec![Averages::default(); rules.len()];
        loop {
            now += period;
            for reporter in &mut reporters {
                let readings = reporter.report(scenario, &rules, now, period);
                let group = usize::from(reporter.switched.is_none());
                for (averages, reading) in averages.iter_mut().zip(&readings.rules) {
                    let (sum, number) = &mut averages.minute[group];
                    *sum += reading.value;
                    *number += i64::from(reading.count > 0);
                }
                let state = if reporter.switched.is_some() { VoteState::Healthy } else { VoteState::Staged };
                panel.record(reporter.rank, state, Some(&readings), Time(now));
                if reporter.rank < open {
                    reporter.switched.get_or_insert(now);
                }
            }
            if (now - began) % MINUTE < period && now <= baked {
                // The first two minutes hold the switch and the cold start.
                averages.iter_mut().for_each(|averages| averages.end_minute(now - began > 2 * MINUTE));
                if verdicts.repeated.is_none() && averages.iter().any(Averages::is_high) {
                    verdicts.repeated = Some(open);
                }
            }
            let mut holds = false;
            if verdicts.stopped.or(verdicts.expired).is_none() {
                panel.look(roster, open, if now >= baked { open } else { good }, Time(now));
                holds = panel.holding_verdict(Time(now)).is_some();
                if panel.says_stop() {
                    verdicts.stopped = Some(open);
                } else if now >= began + u64::from(plan.hold_s) * 1000 {
                    verdicts.expired = Some(open);
                }
            }
            if now >= baked && !holds {
                break;
            }
        }
        if verdicts.once.is_none() && averages.iter().any(Averages::is_high) {
            verdicts.once = Some(open);
        }
        if verdicts.stopped.or(verdicts.expired).and(verdicts.once).is_some() {
            break;
        }
        good = open;
    }
    verdicts
}
