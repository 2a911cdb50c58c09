//! The ledger: the requests that are under way, and the redirects that clients are yet to follow.
//!
//! A request is usually counted when it ends. With the ledger, each report also counts those that hang.

use std::collections::BTreeMap;
use std::time::Duration;

use groundswell_protocol::measure::traffic::{RouteId, UNANSWERED_AFTER};

use crate::control::Report;
use crate::counting::Progress;
use crate::redirects::{PendingRedirects, RecentRedirects};

const UNANSWERED: Duration = Duration::from_millis(UNANSWERED_AFTER.0);
/// The same for a model that is not known to answer quickly.
const UNANSWERED_BY_SLOW_MODEL: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(crate) struct Ledger {
    open: BTreeMap<u64, OpenRequest>,
    next_number: u64,
    /// The longest latency of any request that was answered.
    pub(crate) longest_wait: Duration,
    pub(crate) redirects: RecentRedirects,
    pub(crate) pending_redirects: PendingRedirects,
}

struct OpenRequest {
    route: RouteId,
    is_for_model: bool,
    progress: Progress,
    /// How long it had waited when that was last recorded as a latency.
    recorded_wait: Duration,
    /// It has already been counted as unanswered.
    is_unanswered: bool,
}

impl Ledger {
    /// Adds a request, and returns the number by which to close it.
    pub(crate) fn open(&mut self, route: RouteId, progress: &Progress, is_for_model: bool) -> u64 {
        let open = OpenRequest {
            route,
            is_for_model,
            progress: progress.clone(),
            recorded_wait: Duration::ZERO,
            is_unanswered: false,
        };
        self.next_number += 1;
        self.open.insert(self.next_number, open);
        self.next_number
    }

    pub(crate) fn close(&mut self, number: u64) {
        self.open.remove(&number);
    }

    pub(crate) fn open_requests(&self) -> usize {
        self.open.len()
    }

    pub(crate) fn is_counted_as_unanswered(&self, number: u64) -> bool {
        self.open.get(&number).is_some_and(|open| open.is_unanswered)
    }

    /// Adds to the report the requests that hang, and the redirects that nobody has followed. They would otherwise
    /// never be counted.
    pub(crate) fn count_overdue(&mut self, report: &mut Report, model_answers_quickly: bool) {
        while let Some(request) = self.pending_redirects.take_overdue() {
            report.served.of_route(request.route).successes += 1;
        }

        for open in self.open.values_mut() {
            let wait = open.progress.wait_for_program();
            if wait < UNANSWERED {
                continue;
            }
            if open.is_for_model && !model_answers_quickly && wait < UNANSWERED_BY_SLOW_MODEL {
                report.waiting += 1;
                continue;
            }
            if !open.is_unanswered {
                open.is_unanswered = true;
                report.served.of_route(open.route).times.add_unanswered(1);
            }
            // A long poll is entered when it ends. Only what waits far longer is entered now, at each doubling.
            if wait >= 2 * self.longest_wait.max(open.recorded_wait) {
                open.recorded_wait = wait;
                report.served.add_time(wait);
            }
        }
    }
}
