//! The routes that fail most in a trial, by name. The core knows them only as hashes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use groundswell_protocol::bounds::ROUTES_MAX;
use groundswell_proxy::control::Report;

const SHOWN: usize = 3;

/// Failures by name.
#[derive(Default)]
pub(super) struct FailingRoutes(BTreeMap<String, u64>);

impl FailingRoutes {
    pub(super) fn add(&mut self, report: &Report) {
        for (route, name) in &report.failing {
            if self.0.len() < ROUTES_MAX || self.0.contains_key(name) {
                let outcomes = report.served.outcomes(*route);
                *self.0.entry(name.clone()).or_default() +=
                    outcomes.requests() - u64::from(outcomes.successes);
            }
        }
    }

    pub(super) fn describe(self) -> Option<String> {
        let mut all: Vec<_> = self.0.into_iter().collect();
        all.sort_by_key(|(_, failures)| Reverse(*failures));
        let worst: Vec<_> =
            all.iter().take(SHOWN).map(|(name, failures)| format!("{name:?} ({failures})")).collect();
        (!worst.is_empty())
            .then(|| format!("the requests that did not succeed were mostly {}", worst.join(", ")))
    }
}
