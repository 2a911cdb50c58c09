//! Counts a request: a [`Ticket`] keeps it in the ledger of open requests, and adds it to the proxy's report when it
//! ends.

use std::sync::Arc;
use std::time::Duration;

use groundswell_protocol::measure::Value;
use groundswell_protocol::measure::traffic::RouteId;
use hyper::StatusCode;

use crate::counting::{Counter, Outcome, Progress};
use crate::routes::RequestInfo;
use crate::shared::{Proxy, State};

/// A client that leaves sooner says nothing of how long the program takes.
const GIVEN_UP_AFTER: Duration = Duration::from_secs(1);

/// A request is in the ledger while this is kept.
struct Ticket {
    proxy: Arc<Proxy>,
    number: u64,
}

impl Ticket {
    fn new(proxy: &Arc<Proxy>, route: RouteId, progress: &Progress, is_for_model: bool) -> Self {
        let number = proxy.state().ledger.open(route, progress, is_for_model);
        Self { proxy: Arc::clone(proxy), number }
    }

    /// Enters the request into the totals. One that its client gave up is no success.
    fn close(&self, outcome: &Outcome, is_error: bool) {
        let state = &mut *self.proxy.state();
        match outcome.given_up_after {
            Some(wait) if !is_error && wait >= GIVEN_UP_AFTER => state.report.served.add_time(wait),
            Some(_) if !is_error => {}
            _ => {
                state.ledger.longest_wait = state.ledger.longest_wait.max(outcome.wait);
                state.report.served.add(outcome.wait, is_error);
            }
        }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.proxy.state().ledger.close(self.number);
    }
}

/// Counts a request under its route.
pub(crate) struct RouteCounter {
    ticket: Ticket,
    request: RequestInfo,
}

impl RouteCounter {
    pub(crate) fn new(proxy: &Arc<Proxy>, request: RequestInfo, progress: &Progress) -> Self {
        Self { ticket: Ticket::new(proxy, request.route, progress, false), request }
    }

    pub(crate) fn for_model(proxy: &Arc<Proxy>, request: RequestInfo, progress: &Progress) -> Self {
        Self { ticket: Ticket::new(proxy, request.route, progress, true), request }
    }

    /// Counts the request that was redirected to this one, if any: as refused if this page is missing, else as a success.
    fn count_redirect_to_here(&self, state: &mut State, outcome: &Outcome) {
        let Some(origin) = state.ledger.pending_redirects.take_origin_of(&self.request) else { return };
        let route = state.report.served.of_route(origin.route);
        if matches!(outcome.status, Some(StatusCode::NOT_FOUND | StatusCode::GONE)) {
            route.refused += 1;
            state.report.name_failing(origin.route, || origin.name(self.ticket.proxy.serves_files));
        } else {
            route.successes += 1;
        }
    }
}

impl Counter for RouteCounter {
    /// Adds the request to the totals, and to its route as an error, a refusal, an abandoned request or a success.
    fn count(&mut self, outcome: &Outcome) {
        let proxy = &self.ticket.proxy;
        let request = &self.request;
        // Any client gets these from a sound server, with a method or a version that it does not know.
        let is_unsupported = matches!(
            outcome.status,
            Some(StatusCode::NOT_IMPLEMENTED | StatusCode::HTTP_VERSION_NOT_SUPPORTED)
        );
        let is_error = outcome.is_error && !is_unsupported;
        self.ticket.close(outcome, is_error);

        let state = &mut *proxy.state();
        let has_recorded_time = state.ledger.is_counted_as_unanswered(self.ticket.number);
        let is_loop = outcome.status.is_some()
            && state.ledger.redirects.record_and_find_loop(request, outcome.location.as_ref());
        self.count_redirect_to_here(state, outcome);

        let is_not_repeated = is_error && request.is_read() && !state.repeats();
        let has_just_opened = state.has_just_opened();
        let route = state.report.served.of_route(request.route);
        if is_not_repeated {
            route.repeats.skipped += 1;
        }
        match (outcome.status, outcome.given_up_after) {
            _ if is_error => route.errors += 1,
            (Some(status), _) if is_loop || request.is_refused_by(status) => route.refused += 1,
            (Some(status), _) if status.as_u16() >= 400 => return,
            // Its client has tired of waiting for the start, and not for this program's answer.
            (_, Some(wait)) if has_just_opened && wait < GIVEN_UP_AFTER => return,
            (_, Some(wait)) => {
                route.abandoned += 1;
                route.times.add_unanswered((wait >= GIVEN_UP_AFTER && !has_recorded_time).into());
            }
            (_, None) => {
                let is_counted_later =
                    state.ledger.pending_redirects.keep(request, outcome.location.as_ref());
                if !is_counted_later {
                    route.successes += 1;
                }
                let microseconds = Value::try_from(outcome.wait.as_micros()).unwrap_or(Value::MAX);
                route.times.add(microseconds, u32::from(!has_recorded_time));
                return;
            }
        }

        // Only a request that has failed in some way comes this far.
        state.report.name_failing(request.route, || request.name(proxy.serves_files));
    }
}
