//! Notices that a service's proxies have long had nothing to report, so that every other look can leave them alone.

use std::time::Duration;

use groundswell_proxy::control::Report;
use tokio::time::Instant;

/// How long they must have been without a request.
const QUIET_TIME: Duration = Duration::from_secs(60);
/// It is between one look and two, unless the component is at rest. Each round of measuring then still gets a report, and no route expires.
const REPORT_LASTS: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct Lull(Option<Quiet>);

struct Quiet {
    proxies: Vec<u32>,
    since: Instant,
    asked_at: Instant,
}

impl Lull {
    /// Whether a look may go without asking the proxies with these pids.
    pub(super) fn covers(&self, proxies: &[u32]) -> bool {
        let Some(quiet) = &self.0 else { return false };
        quiet.proxies == proxies
            && quiet.since.elapsed() >= QUIET_TIME
            && quiet.asked_at.elapsed() < REPORT_LASTS
    }

    /// Takes in what the proxies have answered.
    pub(super) fn note(&mut self, proxies: Vec<u32>, reports: &[Report]) {
        let before = self.0.take().filter(|quiet| quiet.proxies == proxies);
        if reports.len() == proxies.len() && reports.iter().all(is_uneventful) {
            let asked_at = Instant::now();
            let since = before.map_or(asked_at, |quiet| quiet.since);
            self.0 = Some(Quiet { proxies, since, asked_at });
        }
    }
}

fn is_uneventful(report: &Report) -> bool {
    report.address.is_some()
        && !report.is_loading
        && report.served.requests == 0
        && report.served.timed() == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Looks every two seconds for a minute, and returns how often the proxy was asked.
    async fn questions(lull: &mut Lull, proxy: u32, requests: u64) -> u32 {
        let mut report = Report::default();
        report.address = Some(([127, 0, 0, 1], 1).into());
        report.served.requests = requests;
        let mut count = 0;
        for _ in 0..30 {
            tokio::time::advance(Duration::from_secs(2)).await;
            if !lull.covers(&[proxy]) {
                lull.note(vec![proxy], std::slice::from_ref(&report));
                count += 1;
            }
        }
        count
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_proxy_that_has_long_been_quiet_is_asked_half_as_often() {
        let mut lull = Lull::default();
        assert_eq!(questions(&mut lull, 7, 0).await, 30);
        assert_eq!(questions(&mut lull, 7, 0).await, 15);
        assert_eq!(questions(&mut lull, 8, 0).await, 30, "it was restarted");
        assert_eq!(questions(&mut lull, 8, 1).await, 29, "clients have come");
        assert_eq!(questions(&mut lull, 8, 0).await, 30);
    }
}
