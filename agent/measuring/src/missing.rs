//! Says why metrics could not be measured: in the component's status, and once in the log.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_protocol::measure::{Metric, Missing};
use groundswell_protocol::trust::names::ComponentName;

use crate::Subject;
use crate::source::Findings;

/// Remembers why each metric was missing in the last round, so that a reason is logged only when it arises.
#[derive(Default)]
pub(super) struct MissingMetrics {
    logged: BTreeMap<Metric, Missing>,
}

/// The metrics that are missing for one reason.
#[derive(Default)]
struct Group {
    names: Vec<String>,
    is_shown: bool,
    is_new: bool,
}

impl MissingMetrics {
    /// Logs new reasons. Returns a sentence for each reason that concerns a metric which somebody asked for.
    pub(super) fn explain(
        &mut self,
        component: &ComponentName,
        subject: &Subject,
        required: &BTreeSet<Metric>,
        findings: &Findings,
    ) -> Vec<String> {
        let mut by_reason: BTreeMap<&str, Group> = BTreeMap::new();
        for (metric, outcome) in &findings.samples {
            let Err(failure) = outcome else {
                self.logged.remove(metric);
                continue;
            };
            let before = self.logged.insert(metric.clone(), failure.missing);
            let group = by_reason.entry(&failure.why).or_default();
            group.names.push(metric.to_string());
            group.is_shown |= is_worth_showing(metric, failure.missing, subject, required);
            group.is_new |= before != Some(failure.missing);
        }
        self.logged.retain(|metric, _| findings.samples.iter().any(|(found, _)| found == metric));

        let mut sentences = Vec::new();
        for (why, group) in by_reason {
            let sentence = format!("{} cannot be measured: {why}", group.names.join(", "));
            if group.is_new && group.is_shown {
                tracing::warn!(%component, "{sentence}.");
            } else if group.is_new {
                tracing::debug!(%component, "{sentence}.");
            }
            if group.is_shown {
                sentences.push(sentence);
            }
        }
        sentences
    }
}

fn is_worth_showing(
    metric: &Metric,
    missing: Missing,
    subject: &Subject,
    required: &BTreeSet<Metric>,
) -> bool {
    let is_temporary = matches!(missing, Missing::NotMeasured | Missing::TooFewRequests);
    // An endpoint may well have other metrics than those of HTTP.
    let is_configured = subject.definition.metrics.is_some()
        && metric.is_from_endpoint()
        && !matches!(missing, Missing::NotExposed | Missing::NoProcess);
    !is_temporary && (is_configured || required.contains(metric))
}
