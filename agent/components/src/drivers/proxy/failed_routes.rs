//! Counts the failed requests of a trial by HTTP route, to name the worst routes when the version is taken back. The
//! core knows routes only as hashes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use groundswell_protocol::bounds::ROUTES_MAX;
use groundswell_proxy::control::Report;

const ROUTES_SHOWN: usize = 3;

#[derive(Default)]
pub(crate) struct FailedRoutes {
    failures_by_name: BTreeMap<String, u64>,
}

impl FailedRoutes {
    pub(crate) fn add(&mut self, report: &Report) {
        for (route, name) in &report.failing {
            let is_full = self.failures_by_name.len() >= ROUTES_MAX;
            if is_full && !self.failures_by_name.contains_key(name) {
                continue;
            }
            let outcomes = report.served.outcomes(*route);
            let failures = outcomes.requests() - u64::from(outcomes.successes);
            *self.failures_by_name.entry(name.clone()).or_default() += failures;
        }
    }

    /// Names the routes that have failed most, if any has.
    pub(crate) fn describe(self) -> Option<String> {
        if self.failures_by_name.is_empty() {
            return None;
        }

        let mut routes: Vec<_> = self.failures_by_name.into_iter().collect();
        routes.sort_by_key(|(_, failures)| Reverse(*failures));
        routes.truncate(ROUTES_SHOWN);
        let worst: Vec<_> = routes.iter().map(|(name, failures)| format!("{name:?} ({failures})")).collect();
        Some(format!("the requests that did not succeed were mostly {}", worst.join(", ")))
    }
}
