//! The requests that are under way, which are counted while they wait for too long.

use std::collections::BTreeMap;
use std::time::Duration;

use groundswell_protocol::measure::traffic::{RouteId, UNANSWERED_AFTER};

use crate::control::Report;
use crate::counting::Sending;
use crate::routes::{Leads, Redirects};

const UNANSWERED: Duration = Duration::from_millis(UNANSWERED_AFTER.0);

#[derive(Default)]
pub(crate) struct Ledger {
    open: BTreeMap<u64, Open>,
    next_number: u64,
    /// Of a request that was answered.
    pub(crate) longest_wait: Duration,
    pub(crate) redirects: Redirects,
    pub(crate) leads: Leads,
}

struct Open {
    /// `None` for a model, whose requests are not told apart.
    route: Option<RouteId>,
    sending: Sending,
    /// Its wait when it was last entered as latency.
    entered_at: Duration,
    is_unanswered: bool,
}

impl Ledger {
    /// Returns its number.
    pub(crate) fn open(&mut self, route: Option<RouteId>, sending: &Sending) -> u64 {
        let open = Open { route, sending: sending.clone(), entered_at: Duration::ZERO, is_unanswered: false };
        self.next_number += 1;
        self.open.insert(self.next_number, open);
        self.next_number
    }

    pub(crate) fn close(&mut self, number: u64) {
        self.open.remove(&number);
    }

    pub(crate) fn is_counted_as_unanswered(&self, number: u64) -> bool {
        self.open.get(&number).is_some_and(|open| open.is_unanswered)
    }

    /// A request that hangs, or a redirect that nobody follows, would otherwise never be counted.
    pub(crate) fn enter_waits(&mut self, report: &mut Report) {
        while let Some(asked) = self.leads.take_overdue() {
            report.served.of_route(asked.route).successes += 1;
        }
        for open in self.open.values_mut() {
            let wait = open.sending.wait_for_program();
            if wait < UNANSWERED {
                continue;
            }
            if let Some(route) = open.route
                && !open.is_unanswered
            {
                open.is_unanswered = true;
                report.served.of_route(route).times.add_unanswered(1);
            }
            // A long poll is entered when it ends. Only what waits far longer is entered now, at each doubling.
            if wait >= 2 * self.longest_wait.max(open.entered_at) {
                open.entered_at = wait;
                report.served.add_time(wait);
            }
        }
    }
}
