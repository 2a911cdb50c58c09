//! Counts a client's request for a model: like any other request, and also by what its answer says.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use groundswell_http::Body;
use groundswell_release::definition::validation::Answer;
use hyper::{HeaderMap, Request};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::asking::{Patience, ask};
use super::bodies::BODY_MAX;
use super::formats::Sampling;
use super::reading::{Reader, Reply};
use crate::control::Copies;
use crate::counting::{Counter, Outcome, Progress};
use crate::failures::{has_events, has_type};
use crate::routes::RequestInfo;
use crate::shared::Proxy;
use crate::tickets::RouteCounter;

/// How much longer a shadow copy may take than twice its original.
const COPY_ALLOWANCE: Duration = Duration::from_secs(120);

/// Limits the shadow copies that are under way.
static COPIES: Semaphore = Semaphore::const_new(8);

pub(super) struct AnswerCounter {
    proxy: Arc<Proxy>,
    by_route: RouteCounter,
    asked_at: Instant,
    reader: Option<Reader>,
    /// Its figures were counted before its end.
    is_overlong: bool,
    pub(super) sampling: Sampling,
    /// The shadow copy to send once this answer has succeeded, and where to.
    pub(super) copy: Option<(SocketAddr, Request<Body>)>,
}

impl AnswerCounter {
    pub(super) fn new(proxy: &Arc<Proxy>, request: RequestInfo, progress: &Progress) -> Self {
        Self {
            proxy: Arc::clone(proxy),
            by_route: RouteCounter::for_model(proxy, request, progress),
            asked_at: Instant::now(),
            reader: None,
            is_overlong: false,
            sampling: Sampling::default(),
            copy: None,
        }
    }

    fn count_for_model(&self, outcome: &Outcome) {
        let report = &mut self.proxy.state().report;
        if outcome.status.is_some_and(|status| status.is_client_error()) {
            report.refused += 1;
        } else if outcome.is_error || outcome.given_up_after.is_none() {
            report.for_model.get_or_insert_default().add(outcome.wait, outcome.is_error);
        }
    }

    /// Sends the shadow copy, if there is one, and compares its answer with this version's `own`.
    fn compare_with_copy(&mut self, own: Reply) {
        let Some((to, request)) = self.copy.take() else { return };
        let Ok(permit) = COPIES.try_acquire() else { return };
        if self.proxy.ending.is_cancelled() {
            return;
        }

        let proxy = Arc::clone(&self.proxy);
        let sampling = std::mem::take(&mut self.sampling);
        let time = COPY_ALLOWANCE + 2 * self.asked_at.elapsed();
        tokio::spawn(async move {
            let Some(answers) = &proxy.answers else { return };
            let other = ask(to, request, answers, Patience { to_begin: time, to_end: time }).await;
            let mut copies = Copies { sent: 1, ..Copies::default() };
            if other.is_error() {
                copies.failed = 1;
            } else if let Some(agree) = own.agrees_with(&other, answers, &sampling) {
                copies.compared = 1;
                copies.agreed = agree.into();
            }
            proxy.state().report.copies.merge(copies);
            drop(permit);
        });
    }
}

impl Counter for AnswerCounter {
    const AWAITS_EVENTS: bool = true;

    fn begin(&mut self, headers: &HeaderMap, wait: Duration) {
        // The upload of a large prompt is not the model's time.
        self.asked_at = Instant::now() - wait;
        if !has_type(headers, "application/grpc") {
            self.reader = Some(Reader::new(has_events(headers), BODY_MAX));
        }
    }

    fn read(&mut self, data: &[u8]) -> bool {
        let Some(reader) = &mut self.reader else { return true };
        let tokens = reader.tokens();
        reader.read(data, self.asked_at.elapsed());

        let Some(generated) = reader.generated() else { return true };
        let mut state = self.proxy.state();
        let limit = state.route().and_then(|route| route.overlong_tokens);
        if !self.is_overlong && limit.is_some_and(|limit| generated.tokens > limit) {
            self.is_overlong = true;
            state.report.served.generated.merge(&generated.figures(&self.sampling));
        }
        reader.has_advanced_from(tokens)
    }

    fn count(&mut self, outcome: &Outcome) {
        let Some(answers) = &self.proxy.answers else { return };
        let mut outcome = outcome.clone();
        let mut reply = None;
        if outcome.status.is_some_and(|status| status.is_success())
            && let Some(reader) = self.reader.take()
        {
            let read = reader.finish(outcome.is_complete, answers, self.asked_at.elapsed());
            outcome.is_error |= read.is_error();
            // The head of a stream may come long before its first token.
            outcome.wait = read.longest_wait;
            reply = Some(read);
        }
        self.by_route.count(&outcome);
        self.count_for_model(&outcome);

        let Some(reply) = reply else { return };
        if let Answer::Json(json) = &reply.answer {
            self.proxy.state().report.answers.add(answers.label_of(json).as_deref(), answers.score_of(json));
        }
        // A client may leave between the last event and the end of the body.
        let has_ended = outcome.is_complete
            || reply.generated.as_ref().is_some_and(|generated| generated.finish.is_some());
        if !self.is_overlong
            && let Some(generated) = &reply.generated
        {
            let has_client_left = !has_ended && !outcome.is_error;
            let figures = if has_client_left { generated.speed() } else { generated.figures(&self.sampling) };
            self.proxy.state().report.served.generated.merge(&figures);
        }
        if has_ended && !outcome.is_error {
            self.compare_with_copy(reply);
        }
    }
}
