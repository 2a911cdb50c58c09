//! Enters a request into the ledger while it is under way, and into the proxy's report when it ends.

use std::sync::Arc;
use std::time::Duration;

use groundswell_protocol::measure::Value;
use groundswell_protocol::measure::traffic::RouteId;
use hyper::StatusCode;

use crate::counting::{Counter, Outcome, Sending};
use crate::routes::Asked;
use crate::shared::Proxy;

/// A client that leaves sooner says nothing of how long the program takes.
const GIVEN_UP_AFTER: Duration = Duration::from_secs(1);

/// A request is in the ledger while this is kept.
pub(crate) struct Ticket {
    pub(crate) proxy: Arc<Proxy>,
    number: u64,
}

impl Ticket {
    pub(crate) fn new(proxy: &Arc<Proxy>, route: Option<RouteId>, sending: &Sending) -> Self {
        let number = proxy.state().ledger.open(route, sending);
        Self { proxy: Arc::clone(proxy), number }
    }

    /// Enters the request into the totals, with its `time`. One that its client gave up is no success.
    pub(crate) fn close(&self, outcome: &Outcome, time: Duration, is_error: bool) {
        let state = &mut *self.proxy.state();
        match outcome.given_up_after {
            Some(wait) if !is_error && wait >= GIVEN_UP_AFTER => state.report.served.add_time(wait),
            Some(_) if !is_error => {}
            _ => {
                state.ledger.longest_wait = state.ledger.longest_wait.max(time);
                state.report.served.add(time, is_error);
            }
        }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.proxy.state().ledger.close(self.number);
    }
}

/// Counts a request to a program that serves no model.
pub(crate) struct Routed {
    ticket: Ticket,
    asked: Asked,
}

impl Routed {
    pub(crate) fn new(proxy: &Arc<Proxy>, asked: Asked, sending: &Sending) -> Self {
        Self { ticket: Ticket::new(proxy, Some(asked.route), sending), asked }
    }
}

impl Counter for Routed {
    fn count(&mut self, outcome: &Outcome) {
        let proxy = &self.ticket.proxy;
        let asked = &self.asked;
        // Any client gets these from a sound server, with a method or a version that it does not know.
        let is_unknown = matches!(
            outcome.status,
            Some(StatusCode::NOT_IMPLEMENTED | StatusCode::HTTP_VERSION_NOT_SUPPORTED)
        );
        let is_error = outcome.is_error && !is_unknown;
        self.ticket.close(outcome, outcome.wait, is_error);

        let state = &mut *proxy.state();
        let is_timed = state.ledger.is_counted_as_unanswered(self.ticket.number);
        let is_loop =
            outcome.status.is_some() && state.ledger.redirects.closes_loop(asked, outcome.location.as_ref());
        if let Some(origin) = state.ledger.leads.take_origin_of(asked) {
            let is_dead_end = matches!(outcome.status, Some(StatusCode::NOT_FOUND | StatusCode::GONE));
            let route = state.report.served.of_route(origin.route);
            if is_dead_end {
                route.refused += 1;
                state.report.name_failing(origin.route, || origin.name(proxy.serves_files));
            } else {
                route.successes += 1;
            }
        }
        let is_not_repeated = is_error && asked.is_read() && !state.repeats();
        let has_just_opened = state.has_just_opened();
        let route = state.report.served.of_route(asked.route);
        route.repeats.skipped += u32::from(is_not_repeated);
        match (outcome.status, outcome.given_up_after) {
            _ if is_error => route.errors += 1,
            (Some(status), _) if is_loop || asked.is_refused_by(status) => route.refused += 1,
            (Some(status), _) if status.as_u16() >= 400 => return,
            // Its client has tired of waiting for the start, and not for this program's answer.
            (_, Some(wait)) if has_just_opened && wait < GIVEN_UP_AFTER => return,
            (_, Some(wait)) => {
                route.abandoned += 1;
                route.times.add_unanswered((wait >= GIVEN_UP_AFTER && !is_timed).into());
            }
            (_, None) => {
                let is_counted_later = state.ledger.leads.keep(asked, outcome.location.as_ref());
                route.successes += u32::from(!is_counted_later);
                let microseconds = Value::try_from(outcome.wait.as_micros()).unwrap_or(Value::MAX);
                return route.times.add(microseconds, (!is_timed).into());
            }
        }
        state.report.name_failing(asked.route, || asked.name(proxy.serves_files));
    }
}
