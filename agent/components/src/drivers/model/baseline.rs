//! Chooses a version's baseline, and says what to do when its answers drift from it.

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

/// Begins the warning, by which it is found again.
const DRIFTED: &str = "its answers have drifted";

fn in_words(drift: Value) -> String {
    format!("{:.2}", drift as f64 / ONE as f64)
}

/// The version that was watched last.
#[derive(Default)]
pub(super) struct Baseline(Option<(Digest, DriftWatch)>);

impl Baseline {
    fn watch_of(&self, tree: Digest) -> Option<&DriftWatch> {
        self.0.as_ref().filter(|(of, _)| *of == tree).map(|(_, watch)| watch)
    }

    pub(super) fn drift(&self, site: &Site<'_>) -> Option<Value> {
        self.watch_of(site.installed().current()?)?.value()
    }

    pub(super) fn describe(&self, site: &Site<'_>) -> Option<String> {
        self.drift(site).map(|drift| format!("drift is {}", in_words(drift)))
    }

    fn choose(&self, record: &ComponentRecord, tree: Digest, rule: DriftRule) -> Option<Distribution> {
        let is_enough = |answers: &Distribution| answers.count() >= BASELINE_ANSWERS_MIN;
        let stored = |tree| record.version(tree)?.baseline.clone();
        if let Some(own) = stored(tree) {
            return Some(own).filter(is_enough);
        }
        let switch =
            record.switch.filter(|last| !last.is_revert && last.direction == Some(Direction::Forward))?;
        let before = switch.from.filter(|_| !rule.has_own_baseline)?;
        self.watch_of(before).map(DriftWatch::latest).into_iter().chain(stored(before)).find(is_enough)
    }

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
            self.0 =
                Some((tree, DriftWatch::new(rule, self.choose(site.installed().record(), tree, rule), now)));
        }
        let (_, watch) = self.0.as_mut()?;
        let fired = watch.fires();
        watch.add(answers, now);
        site.set_baseline(tree, watch.baseline().cloned().unwrap_or_default());
        let (rule, value) = rule.zip(watch.value())?;
        if value <= rule.above && site.is_warning_of(DRIFTED) {
            site.set_warning(None);
            site.note(ServiceStep::Traffic, format!("drift is {} again", in_words(value))).await;
        } else if watch.fires() && !fired {
            let seconds = Value::try_from(rule.lasts.as_micros()).unwrap_or(Value::MAX);
            let limit = in_words(rule.above);
            let time = words::amount(seconds, Unit::Seconds);
            let what = format!("{DRIFTED} by {}, above {limit} for {time}", in_words(value));
            if let Some(instead) = site.installed().substitute_for(tree).filter(|_| rule.goes_back) {
                let replacement = Replacement { failed: tree, instead, has_drifted: true };
                return Some(Request::RunInstead {
                    replacement,
                    why: format!("version {}: {what}", version.name),
                });
            }
            site.warn(what).await;
        }
        None
    }

    /// Takes the answers as they are now for the baseline, if they have drifted.
    pub(super) fn accept_drift(&mut self, site: &mut Site<'_>) {
        let healed = site.installed().record().healed;
        let sent_back = healed.filter(|healed| healed.has_drifted).map(|healed| healed.failed);
        if let Some(tree) = sent_back.or(site.installed().current().filter(|_| site.is_warning_of(DRIFTED))) {
            site.set_baseline(tree, Distribution::default());
            self.0 = None;
        }
    }
}
