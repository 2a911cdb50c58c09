//! What is measured of the components on this machine, and the state of their running releases' rules.

use std::collections::BTreeMap;

use super::Node;
use super::event::{Event, Stage};
use super::install::Component;
use super::outbox::Outbox;
use super::rollout::Rollout;
use crate::bounds::{MEASURE_EVERY_MAX, METRICS_MAX, ROUTES_MAX, SAMPLES_KEPT};
use crate::digest::Digest;
use crate::facts::RolloutId;
use crate::facts::health::Health;
use crate::measure::alarm::{Alarm, is_enough};
use crate::measure::condition::{AlertLevel, Condition, MetricValue, RuleCondition, ScoreHistory, score};
use crate::measure::rule::usual_rules;
use crate::measure::series::Series;
use crate::measure::traffic::{Outcomes, Traffic};
use crate::measure::versus::History;
use crate::measure::words::amount;
use crate::measure::{Budget, Measurement, Metric, Missing, Rule, RuleState, Sample, Served, Value, Wanted};
use crate::time::{Span, Time};
use crate::trust::names::ComponentName;

/// One component's measurements. Except for `served` and what is of the version before, they are of the running version alone.
#[derive(Debug, Default)]
pub(super) struct Measured {
    series: BTreeMap<Metric, Series>,
    /// The last minute of the version before.
    before: BTreeMap<Metric, Value>,
    /// The release whose rules `alarms` has. Without one they are the usual rules, which then only show.
    release: Option<RolloutId>,
    alarms: Vec<(Rule, Alarm)>,
    scores: ScoreHistory,
    pub(super) served: Option<Served>,
    pub(super) newest_at: Option<Time>,
    /// All that the running version has served.
    pub(super) requests: u64,
    pub(super) history: History,
    pub(super) history_before: History,
    tree_before: Option<Digest>,
    /// What a proxy has counted for the next round. `None` if none counts the running version's requests.
    counted: Option<Traffic>,
}

impl Measured {
    /// Another version runs from now on.
    pub(super) fn switch(&mut self, from: Option<Digest>, to: Option<Digest>, now: Time) {
        // A version that comes back goes on with its history.
        if to.is_some() && to == self.tree_before {
            std::mem::swap(&mut self.history, &mut self.history_before);
        } else if from.is_some() {
            self.history_before = std::mem::take(&mut self.history);
        }
        self.tree_before = from;
        self.counted = None;
        let last_minute = |metric: &Metric| Some((metric.clone(), self.last_minute(metric, now)?));
        self.before = self.series.keys().filter_map(last_minute).collect();
        self.series.clear();
        self.release = None;
        self.newest_at = None;
        self.requests = 0;
        self.alarms.clear();
        self.scores = ScoreHistory::default();
    }

    pub(super) fn last_minute(&self, metric: &Metric, now: Time) -> Option<Value> {
        let estimate = self.series.get(metric)?.estimate(metric, |at, _| now < at + SAMPLES_KEPT).ok()?;
        is_enough(metric, estimate.count).then_some(estimate.value)
    }

    pub(super) fn series(&self, metric: &Metric) -> Option<&Series> {
        self.series.get(metric)
    }

    pub(super) fn before(&self, metric: &Metric) -> Option<Value> {
        self.before.get(metric).copied()
    }

    /// The state of a release's rule, by its index. Until that release has been measured, nothing is known.
    pub(super) fn rule_state(
        &self,
        release: RolloutId,
        index: usize,
        rule: &Rule,
        now: Time,
    ) -> RuleCondition {
        let alarm = self.alarms.get(index).filter(|_| self.release == Some(release));
        self.condition_of(rule, &alarm.map(|(_, alarm)| *alarm).unwrap_or_default(), now)
    }

    fn condition_of(&self, rule: &Rule, alarm: &Alarm, now: Time) -> RuleCondition {
        RuleCondition {
            rule: rule.clone(),
            state: alarm.state(rule, self.before.contains_key(&rule.metric), now),
            value: alarm.value(now),
            beyond_ms: alarm.beyond_for().map(|span| span.0),
        }
    }

    /// Returns the round's requests.
    fn add_to_history(&mut self, samples: &[(Metric, Sample)], now: Time) -> Traffic {
        let traffic = self.counted.as_mut().map_or_else(|| Traffic::of_samples(samples), std::mem::take);
        self.history.add(&traffic, self.newest_at.map_or(Span(0), |at| now.since(at)));
        traffic
    }

    fn add(&mut self, samples: Vec<(Metric, Sample)>, now: Time) {
        self.series.retain(|_, series| series.newest_at().is_some_and(|at| now < at + SAMPLES_KEPT));
        for (metric, sample) in samples {
            if let (Metric::ErrorRatio, Sample::Share { count, .. }) = (&metric, &sample) {
                self.requests = self.requests.saturating_add(*count);
            }
            if self.series.len() < METRICS_MAX || self.series.contains_key(&metric) {
                self.series.entry(metric).or_default().push(now, sample);
            }
        }
        self.newest_at = Some(now);
    }

    fn update_alarms(&mut self, component: &ComponentName, now: Time, out: &mut impl Outbox) {
        for (rule, alarm) in &mut self.alarms {
            let Some(series) = self.series.get(&rule.metric).filter(|one| one.newest_at() == Some(now))
            else {
                continue;
            };
            let fires = |alarm: &Alarm| alarm.state(rule, false, now) == RuleState::Firing;
            let fired = fires(alarm);
            let earlier = alarm.value(now);
            alarm.update(rule, series, now);
            if fires(alarm) != fired {
                let component = component.clone();
                let value = alarm.value(now).or(earlier).unwrap_or(0);
                out.report(Event::Alert { component, rule: rule.clone(), firing: !fired, value });
            }
        }
    }

    fn score(&self, is_failing: bool, now: Time) -> u8 {
        let scores = self.alarms.iter().filter_map(|(rule, alarm)| Some(score(rule, alarm.value(now)?)));
        if is_failing { 0 } else { scores.min().unwrap_or(100) }
    }
}

impl Component {
    fn is_failing(&self) -> bool {
        self.report.as_ref().is_some_and(|report| report.health == Health::Unhealthy)
    }
}

impl Node {
    /// After a restart, takes the old version's numbers from this node's vote on the running release.
    pub(super) fn recall_before(&mut self, name: &ComponentName) -> Option<()> {
        let component = self.components.get_mut(name).filter(|component| component.measured.is_none())?;
        let rollout = self.rollouts.get(component.running()?.rollout)?;
        let readings = rollout.vote_of(&self.registers, self.me)?.readings.as_ref()?;
        let pairs = rollout.panel.as_ref()?.rules().iter().zip(&readings.rules);
        let before: BTreeMap<Metric, Value> =
            pairs.filter_map(|(rule, reading)| Some((rule.metric.clone(), reading.before?))).collect();
        let history_before =
            before.get(&Metric::ErrorRatio).copied().map(History::of_error_ratio).unwrap_or_default();
        component.measured = Some(Box::new(Measured { before, history_before, ..Measured::default() }));
        Some(())
    }

    pub(super) fn handle_counted(&mut self, name: &ComponentName, tree: Digest, mut traffic: Traffic) {
        if let Some(component) =
            self.components.get_mut(name).filter(|known| known.running_tree == Some(tree))
        {
            traffic.routes.truncate(4 * ROUTES_MAX);
            component.measured.get_or_insert_default().counted = Some(traffic);
        }
    }

    pub(super) fn handle_measured(
        &mut self,
        now: Time,
        name: &ComponentName,
        tree: Digest,
        measurement: Measurement,
        out: &mut impl Outbox,
    ) {
        let Some(component) = self.components.get_mut(name).filter(|known| known.running_tree == Some(tree))
        else {
            return;
        };
        let running = component.running().and_then(|slot| self.rollouts.get(slot.rollout));
        let panel = running.and_then(|rollout| Some((rollout.id, rollout.panel.as_ref()?)));
        let is_judged_by_old = running.is_some_and(|rollout| rollout.manifest.plan.is_judged_by_old());
        let alarm = if is_judged_by_old { Alarm::noticing_recovery() } else { Alarm::default() };
        let is_failing = component.is_failing();
        let measured = component.measured.get_or_insert_default();
        let release = panel.map(|(id, _)| id);
        if measured.release != release || measured.newest_at.is_none() {
            let rules = panel.map_or_else(|| usual_rules().to_vec(), |(_, panel)| panel.rules().to_vec());
            measured.alarms = rules.into_iter().map(|rule| (rule, alarm)).collect();
            measured.release = release;
        }
        measured.served = measurement.served.filter(|served| served.bad <= served.total);
        let traffic = measured.add_to_history(&measurement.samples, now);
        measured.add(measurement.samples, now);
        measured.update_alarms(name, now, out);
        measured.scores.add(now, measured.score(is_failing, now));
        let judged = self.rollouts.of_component(name).filter(|rollout| rollout.install.judging.is_some());
        for id in judged.map(|rollout| rollout.id).collect::<Vec<_>>() {
            if let Some(rollout) = self.rollouts.get_mut(id) {
                rollout.install.add_traffic(&traffic, rollout.manifest.tree == tree, now);
            }
        }
        let mut is_awaited = self.rollouts.of_component(name).any(Rollout::awaits_measurements);
        let has_requests = traffic.total() != Outcomes::default();
        for rollout in self.rollouts.iter_mut().filter(|rollout| rollout.install.judging.is_some()) {
            let is_heard = rollout.install.add_traffic_of_caller(name, &traffic, now);
            is_awaited |= is_heard && rollout.awaits_measurements();
            is_awaited |= (is_heard || rollout.manifest.component == *name)
                && has_requests
                && rollout.install.is_watchful();
        }
        if is_awaited {
            self.schedule.mark_changed();
        }
    }

    /// What the driver should measure of a component's running version and deliver as
    /// [`Input::Measured`](super::Input::Measured). `None` if no release with rules runs here or is on its way.
    ///
    /// A release's commands run only where it has been switched to, so that its waves contain them too.
    pub fn wanted(&self, name: &ComponentName) -> Option<Wanted> {
        let running = self.components.get(name)?.running()?.rollout;
        let mut wanted = Wanted { metrics: Vec::new(), every: MEASURE_EVERY_MAX, served_over_s: None };
        let mut rollouts: Vec<&Rollout> = self.rollouts.with_reserves_of(name).collect();
        rollouts.retain(|rollout| {
            let is_awaited = rollout.awaits_measurements() || rollout.install.is_watchful();
            rollout.panel.is_some() && (rollout.id == running || is_awaited && !rollout.is_reserve)
        });
        rollouts.sort_by_key(|rollout| rollout.manifest.order);
        for rollout in &rollouts {
            let Some(panel) = &rollout.panel else { continue };
            let has_run = rollout.id == running || rollout.install.stage == Stage::Reprobing;
            let may_measure = |metric: &&Metric| match metric {
                Metric::Command { .. } => has_run,
                // A whole fleet's queries would be a load test of the server.
                Metric::Query { .. } => has_run || rollout.is_ever_in_sample(),
                _ => true,
            };
            wanted.metrics.extend(panel.rules().iter().map(|rule| &rule.metric).filter(may_measure).cloned());
            let objective = rollout.manifest.plan.objective;
            wanted.served_over_s = objective.map(|objective| objective.over_s).or(wanted.served_over_s);
        }
        let judged = self.rollouts.iter().filter(|rollout| rollout.install.hears(name));
        let mut is_wanted = !rollouts.is_empty();
        for rollout in rollouts.into_iter().chain(judged) {
            let Some(panel) = &rollout.panel else { continue };
            if rollout.manifest.component != *name {
                // The callers' requests are all that it is asked for.
                wanted
                    .metrics
                    .extend(usual_rules().map(|rule| rule.metric).into_iter().filter(Metric::is_of_requests));
                is_wanted = true;
            }
            if rollout.awaits_measurements()
                || rollout.install.is_watchful() && rollout.install.has_suspicion()
            {
                wanted.every = wanted.every.min(panel.measure_every());
            }
        }
        wanted.metrics.sort_unstable();
        wanted.metrics.dedup();
        is_wanted.then_some(wanted)
    }

    /// Of the components that are being measured. Much cheaper than [`Node::status`].
    pub fn conditions(&self, now: Time) -> impl Iterator<Item = (&ComponentName, Condition)> {
        self.components.iter().filter_map(move |(name, one)| Some((name, self.condition(name, one, now)?)))
    }

    /// `None` unless the running version is being measured.
    pub(super) fn condition(
        &self,
        name: &ComponentName,
        component: &Component,
        now: Time,
    ) -> Option<Condition> {
        let measured = component.measured.as_deref()?;
        measured.newest_at.filter(|at| now < *at + SAMPLES_KEPT)?;
        let limits = measured.alarms.iter().filter(|(rule, _)| !rule.is_comparison());
        let rules: Vec<_> = limits.map(|(rule, alarm)| measured.condition_of(rule, alarm, now)).collect();
        let budget = measured.served.and_then(|served| {
            let own = self.rollouts.of_component(name).filter(|rollout| self.is_in(&rollout.manifest.select));
            let objectives = own.filter_map(|rollout| {
                let objective = rollout.manifest.plan.objective.filter(|one| one.over_s == served.over_s)?;
                Some(((!rollout.is_stopped(), rollout.manifest.order), objective))
            });
            objectives
                .max_by_key(|(newest, _)| *newest)
                .map(|(_, objective)| Budget::of(objective, &[served], 0))
        });
        let levels = rules.iter().map(RuleCondition::level);
        let levels = levels.chain(budget.filter(Budget::is_used_up).map(|_| AlertLevel::Warning));
        let levels = levels.chain(component.is_failing().then_some(AlertLevel::Critical));
        let value = |(metric, series): (&Metric, &Series)| -> Result<MetricValue, Missing> {
            let recent = |at: Time, count| {
                now < at + MEASURE_EVERY_MAX.times(3) && (count == 0 || metric.is_of_requests())
            };
            let value = series.estimate(metric, recent)?.value;
            Ok(MetricValue { metric: metric.to_string(), value, text: amount(value, metric.unit()) })
        };
        Some(Condition {
            score: measured.score(component.is_failing(), now),
            trend: measured.scores.trend(),
            level: levels.max().unwrap_or(AlertLevel::Ok),
            values: measured.series.iter().flat_map(value).collect(),
            rules,
            budget,
        })
    }
}

impl Rollout {
    /// Whether a decision about it may depend on this machine's next measurement.
    fn awaits_measurements(&self) -> bool {
        let is_mine = !matches!(self.install.stage, Stage::NotMine | Stage::Skipped);
        self.panel.is_some() && (!self.ended() && is_mine || self.install.is_in_progress())
    }

    pub(super) fn is_in_sample(&self) -> bool {
        self.my_rank.is_some_and(|rank| self.roster.is_in_sample(rank, self.derived.open))
    }

    /// A ring's first canaries switch as soon as it opens, so they must have measured the old version by then.
    pub(super) fn is_ever_in_sample(&self) -> bool {
        self.my_rank.is_some_and(|rank| self.roster.is_ever_in_sample(rank))
    }
}
