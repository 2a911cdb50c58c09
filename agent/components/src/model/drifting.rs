//! Chooses a version's baseline, and acts when its answers drift from it.

use groundswell_protocol::digest::Digest;
use groundswell_protocol::measure::{ONE, Unit, Value, words};
use groundswell_protocol::node::event::ServiceStep;
use groundswell_release::definition::DriftRule;
use groundswell_running::model::distribution::Distribution;
use groundswell_running::model::drift::{BASELINE_ANSWERS_MIN, DriftWatch};

use crate::record::Direction;
use crate::worker::Worker;

/// Begins the warning, by which it is found again.
const DRIFTED: &str = "its answers have drifted";

pub(super) fn in_words(drift: Value) -> String {
    format!("{:.2}", drift as f64 / ONE as f64)
}

impl Worker {
    pub(super) fn drift(&self) -> Option<Value> {
        self.model.drift.as_ref().filter(|(tree, _)| Some(*tree) == self.current())?.1.value()
    }

    fn baseline_for(&self, tree: Digest, rule: DriftRule) -> Option<Distribution> {
        let is_enough = |answers: &Distribution| answers.count() >= BASELINE_ANSWERS_MIN;
        let stored = |tree| self.record.version(tree)?.baseline.clone();
        if let Some(own) = stored(tree) {
            return Some(own).filter(is_enough);
        }
        let switch = self
            .record
            .switch
            .filter(|switch| !switch.is_revert && switch.direction == Some(Direction::Forward))?;
        let before = switch.from.filter(|_| !rule.has_own_baseline)?;
        let latest =
            self.model.drift.as_ref().filter(|(of, _)| *of == before).map(|(_, watch)| watch.latest());
        latest.into_iter().chain(stored(before)).find(is_enough)
    }

    pub(super) async fn follow_drift(&mut self, answers: &Distribution) {
        let Some((tree, rule)) = self.running_model().map(|(version, model)| (version.tree, model.drift))
        else {
            return;
        };
        let now = std::time::Instant::now();
        if self.model.drift.as_ref().is_none_or(|(of, _)| *of != tree) {
            let rule = rule.unwrap_or_default();
            self.model.drift = Some((tree, DriftWatch::new(rule, self.baseline_for(tree, rule), now)));
        }
        let Some((_, watch)) = &mut self.model.drift else { return };
        let fired = watch.fires();
        watch.add(answers, now);
        if let Some(record) = self.record.version_mut(tree) {
            record.baseline = Some(watch.baseline().cloned().unwrap_or_default());
        }
        let Some((rule, value)) = rule.zip(watch.value()) else { return };
        if value <= rule.above
            && self.record.warning.take_if(|warning| warning.starts_with(DRIFTED)).is_some()
        {
            self.note(ServiceStep::Traffic, format!("drift is {} again", in_words(value))).await;
        } else if watch.fires() && !fired {
            let seconds = Value::try_from(rule.lasts.as_micros()).unwrap_or(Value::MAX);
            let (limit, time) = (in_words(rule.above), words::amount(seconds, Unit::Seconds));
            let what = format!("{DRIFTED} by {}, above {limit} for {time}", in_words(value));
            if !(rule.goes_back
                && self.run_version_before(tree, &format!("{}: {what}", self.current_name()), true).await)
            {
                self.warn(what).await;
            }
        }
    }

    /// Takes the answers as they are now for the baseline, if they have drifted.
    pub(crate) fn accept_drift(&mut self) {
        let sent_back = self.record.healed.filter(|healed| healed.has_drifted).map(|healed| healed.failed);
        let warned = self
            .current()
            .filter(|_| self.record.warning.as_ref().is_some_and(|one| one.starts_with(DRIFTED)));
        if let Some(record) = sent_back.or(warned).and_then(|tree| self.record.version_mut(tree)) {
            (record.baseline, self.model.drift) = (Some(Distribution::default()), None);
        }
    }
}
