//! Chooses a model version's *baseline*: the answers with which its own are compared. When they drift apart, it warns,
//! or asks for an earlier version. `drift` does the arithmetic.

use std::time::Instant;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::measure::{ONE, Unit, Value, words};
use groundswell_protocol::node::event::ServiceStep;
use groundswell_proxy::distribution::Distribution;
use groundswell_release::definition::DriftRule;

use super::drift::{BASELINE_ANSWERS_MIN, DriftWatch};
use crate::drivers::{Request, Site};
use crate::record::{ComponentRecord, Direction, Replacement};
use crate::version::Version;
use crate::warning::{Condition, Warning};

fn in_words(drift: Value) -> String {
    format!("{:.2}", drift as f64 / ONE as f64)
}

fn drift_warning(drift: Value, rule: DriftRule) -> Warning {
    // A `Value` counts millionths.
    let seconds = Value::try_from(rule.lasts.as_micros()).unwrap_or(Value::MAX);
    let time = words::amount(seconds, Unit::Seconds);
    let limit = in_words(rule.above);
    Warning::about(Condition::Drifted, &format!(" by {}, above {limit} for {time}", in_words(drift)))
}

#[derive(Default)]
pub(super) struct Baseline {
    /// The version that was watched last, and its watch.
    watched: Option<(Digest, DriftWatch)>,
}

impl Baseline {
    fn watch_of(&self, tree: Digest) -> Option<&DriftWatch> {
        match &self.watched {
            Some((watched, watch)) if *watched == tree => Some(watch),
            _ => None,
        }
    }

    /// Returns the current version's drift, once there are enough answers to tell.
    pub(super) fn drift(&self, site: &Site<'_>) -> Option<Value> {
        self.watch_of(site.installed().current()?)?.value()
    }

    pub(super) fn describe(&self, site: &Site<'_>) -> Option<String> {
        self.drift(site).map(|drift| format!("drift is {}", in_words(drift)))
    }

    /// Returns the baseline that `tree` begins with, or `None` if it must learn its own.
    fn choose(&self, record: &ComponentRecord, tree: Digest, rule: DriftRule) -> Option<Distribution> {
        let is_enough = |answers: &Distribution| answers.count() >= BASELINE_ANSWERS_MIN;
        let stored = |tree| record.version(tree)?.baseline.clone();
        if let Some(baseline) = stored(tree) {
            return is_enough(&baseline).then_some(baseline);
        }

        let switch = record.switch?;
        let is_update = !switch.is_revert && switch.direction == Some(Direction::Forward);
        if !is_update || rule.has_own_baseline {
            return None;
        }

        // An update is compared with the latest answers of the version before, or else with that version's baseline.
        let previous = switch.from?;
        match self.watch_of(previous).map(DriftWatch::latest) {
            Some(latest) if is_enough(&latest) => Some(latest),
            _ => stored(previous).filter(is_enough),
        }
    }

    /// Takes in a round of answers, and applies the rule. Without a rule, drift is only measured.
    pub(super) async fn follow(
        &mut self,
        site: &mut Site<'_>,
        version: &Version,
        rule: Option<DriftRule>,
        answers: &Distribution,
    ) -> Option<Request> {
        let tree = version.tree;
        let now = Instant::now();
        if self.watch_of(tree).is_none() {
            let rule = rule.unwrap_or_default();
            let baseline = self.choose(site.installed().record(), tree, rule);
            self.watched = Some((tree, DriftWatch::new(rule, baseline, now)));
        }

        let (_, watch) = self.watched.as_mut()?;
        let was_firing = watch.fires();
        watch.add(answers, now);
        site.set_baseline(tree, watch.baseline().cloned().unwrap_or_default());

        let rule = rule?;
        let drift = watch.value()?;
        if drift <= rule.above && site.is_warning_of(Condition::Drifted) {
            site.set_warning(None);
            site.note(ServiceStep::Traffic, format!("drift is {} again", in_words(drift))).await;
            return None;
        }
        if was_firing || !watch.fires() {
            return None;
        }

        let warning = drift_warning(drift, rule);
        if rule.goes_back
            && let Some(instead) = site.installed().substitute_for(tree)
        {
            let replacement = Replacement { failed: tree, instead, has_drifted: true };
            let why = format!("version {}: {}", version.name, warning.text());
            return Some(Request::RunInstead { replacement, why });
        }
        site.warn(warning).await;
        None
    }

    /// Takes the answers as they are now for the baseline, if they have drifted.
    pub(super) fn accept_drift(&mut self, site: &mut Site<'_>) {
        let drifted = match site.installed().record().healed {
            Some(replacement) if replacement.has_drifted => Some(replacement.failed),
            _ if site.is_warning_of(Condition::Drifted) => site.installed().current(),
            _ => None,
        };
        if let Some(tree) = drifted {
            // A version with an empty baseline learns a new one.
            site.set_baseline(tree, Distribution::default());
            self.watched = None;
        }
    }
}
