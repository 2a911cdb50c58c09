//! Collects what proxies have counted just before their programs crashed.
//!
//! A proxy ends with its program, so no look would learn of the requests that a crash has failed, or that caused it.

use groundswell_protocol::digest::Digest;
use groundswell_proxy::control::{Report, last_report};
use groundswell_running::service::Supervisor;
use tokio::task::JoinSet;

#[derive(Default)]
pub(crate) struct LastReports {
    /// The proxies that were asked.
    pids: Vec<u32>,
    /// Each comes with the version that has served its requests.
    awaited: JoinSet<(Digest, Option<Report>)>,
}

impl LastReports {
    /// Whether a proxy has started or ended since [`Self::follow`]. A new one may crash before the next regular look.
    pub(crate) fn is_behind(&self, supervisor: &Supervisor) -> bool {
        let [current, _] = supervisor.pids();
        self.pids != current
    }

    /// Asks the proxies that are new. `tree` is the current version.
    pub(crate) fn follow(&mut self, supervisor: &Supervisor, tree: Digest) {
        let [current, _] = supervisor.pids();
        for &pid in &current {
            if !self.pids.contains(&pid) {
                self.awaited.spawn(async move { (tree, last_report(pid).await) });
            }
        }
        self.pids = current;
    }

    /// Returns the reports on this version that have come, and drops those on others.
    pub(crate) fn take(&mut self, tree: Digest) -> Vec<Report> {
        let mut reports = Vec::new();
        while let Some(ended) = self.awaited.try_join_next() {
            if let Ok((served_by, Some(report))) = ended
                && served_by == tree
            {
                reports.push(report);
            }
        }
        reports
    }
}
