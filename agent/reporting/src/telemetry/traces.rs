//! Sends rollouts to an OpenTelemetry collector, by OTLP over HTTP.
//!
//! A rollout is a trace with the same id. Each machine sends a span for its own part, with its stages as events. Span ids
//! derive from the rollout and the machine, so nobody has to pass a context on. The root span, for the whole rollout,
//! is sent by one of the jurors that judged it, which claims it like a notification. A recall adds one more span.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_api::output::without_output;
use groundswell_api::receivers::{Item, Step};
use groundswell_api::rollouts::RolloutRecord;
use groundswell_explain::describe::{describe_event, rollout_of, stage_name};
use groundswell_http::post::{Endpoint, SendError};
use groundswell_protocol::backoff::Backoff;
use groundswell_protocol::facts::{RolloutId, VoteState};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::{Event, Status};
use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::trace::v1::{Span, span};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::otlp;
use crate::notifications::claims::{Claim, ITEMS_MAX, Witnesses};

/// How many events a span has at most.
const EVENTS_MAX: usize = 64;
const ROLLOUTS_MAX: usize = 1_024;
/// How long after a rollout's end its span waits for this machine to confirm or go back.
const FINISH_WITHIN: Duration = Duration::from_secs(600);
const SEND_EVERY: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(120);

/// Returns the id of a rollout's trace: the first 32 digits of the rollout's id.
pub fn trace_id(rollout: RolloutId) -> String {
    rollout.to_string()[..32].to_owned()
}

/// Collects the events of rollouts, and sends their spans. Clones share it.
#[derive(Clone)]
pub struct Tracer {
    state: Arc<Mutex<State>>,
    configured: Arc<Notify>,
    node: NodeId,
}

#[derive(Default)]
struct State {
    endpoint: Option<Endpoint>,
    traces: BTreeMap<RolloutId, Trace>,
    unsent: VecDeque<UnsentSpan>,
    /// The attributes that describe this machine.
    resource: Vec<KeyValue>,
}

/// What is collected of one rollout until its spans are made.
#[derive(Default)]
struct Trace {
    machine_events: Vec<span::Event>,
    root_events: Vec<span::Event>,
    /// This machine's stage, and since when, in Unix milliseconds.
    stage: Option<(Stage, u64)>,
    /// Why it failed here.
    failure: Option<String>,
    /// The rollout's last record, and when that arrived.
    ended: Option<(RolloutRecord, Instant)>,
    is_juror: bool,
}

struct UnsentSpan {
    span: Span,
    /// For a root span, what must be claimed before it is sent.
    claim: Option<Item>,
}

/// The spans of one request to the collector.
struct Batch {
    endpoint: Endpoint,
    resource: Vec<KeyValue>,
    spans: Vec<UnsentSpan>,
}

impl Tracer {
    pub fn new(node: NodeId, endpoint: Option<Endpoint>) -> Self {
        Self {
            state: Arc::new(Mutex::new(State { endpoint, ..State::default() })),
            configured: Arc::default(),
            node,
        }
    }

    pub fn configure(&self, endpoint: Option<Endpoint>) {
        self.state.lock().endpoint = endpoint;
        self.configured.notify_one();
    }

    /// Adds the event to its rollout's trace, if it is one that spans show.
    pub fn observe_event(&self, event: &Event, unix_ms: u64) {
        let name = match event {
            Event::Stage { to, .. } => stage_name(*to),
            Event::Vote { node, state: VoteState::Failed(_), .. } if *node == self.node => "vote",
            Event::Trouble { .. } => "error",
            Event::Opened { .. } => "wave",
            Event::Commanded { .. } => "command",
            Event::Checked { .. } => "check",
            _ => return,
        };
        let mut state = self.state.lock();
        let Some(rollout) = rollout_of(event) else { return };
        if let Some(trace) = state.open_trace(rollout) {
            trace.add(name, event, unix_ms);
        }
    }

    /// Notes which rollouts have ended. `records` are of those that began or ended since the last call.
    pub fn observe(&self, status: &Status, records: &[RolloutRecord]) {
        let mut state = self.state.lock();
        for record in records {
            let Some(trace) = state.open_trace(record.rollout) else { continue };
            if let Some(rollout) = status.rollouts.iter().find(|rollout| rollout.rollout == record.rollout) {
                trace.is_juror |= rollout.ballots.iter().any(|ballot| ballot.juror == self.node);
            }
            trace.ended = if record.ending.is_some() { Some((record.clone(), Instant::now())) } else { None };
        }

        // Events that come after a span was sent begin a trace that never ends.
        let is_live = |id: &RolloutId| {
            status.rollouts.iter().any(|rollout| rollout.rollout == *id && rollout.ending.is_none())
        };
        state.traces.retain(|id, trace| trace.ended.is_some() || is_live(id));

        if !records.is_empty() {
            state.resource = otlp::resource(status, self.node);
        }
    }

    /// Sends finished spans for as long as the agent runs, and backs off while that fails.
    pub async fn run(self, fleet: impl Witnesses) {
        let pauses = Backoff::new(SEND_EVERY, RETRY_MAX);
        let mut failures = 0_u32;
        loop {
            while self.state.lock().endpoint.is_none() {
                self.configured.notified().await;
            }
            tokio::time::sleep(pauses.after(failures)).await;
            self.state.lock().queue_finished(self.node);
            match self.send(&fleet).await {
                Ok(()) => failures = 0,
                Err(error) => {
                    if failures == 0 {
                        let port = "`traces` takes OTLP over HTTP, usually on port 4318";
                        tracing::warn!("Traces cannot be sent: {}; {port}.", error.why);
                    }
                    failures = failures.saturating_add(1);
                }
            }
        }
    }

    /// Sends one batch. If that fails it is queued again, unless the collector has rejected it.
    async fn send(&self, fleet: &impl Witnesses) -> Result<(), SendError> {
        let Some(batch) = self.state.lock().take_batch() else { return Ok(()) };
        let (roots, mut to_send): (Vec<_>, Vec<_>) =
            batch.spans.into_iter().partition(|unsent| unsent.claim.is_some());
        let claimed = self.claim_roots(fleet, roots, &mut to_send).await;
        if to_send.is_empty() {
            return Ok(());
        }

        let spans = to_send.iter().map(|unsent| unsent.span.clone()).collect();
        let sent = otlp::export(&batch.endpoint, batch.resource, spans).await;
        if !claimed.is_empty() {
            let step = if sent.is_ok() { Step::Delivered } else { Step::Release };
            fleet.tell(step, claimed).await;
        }
        if sent.as_ref().is_err_and(|error| !error.is_rejection) {
            self.state.lock().unsent.extend(to_send);
        }
        sent
    }

    /// Adds the roots that fall to this machine to `to_send`, and returns their claims.
    async fn claim_roots(
        &self,
        fleet: &impl Witnesses,
        roots: Vec<UnsentSpan>,
        to_send: &mut Vec<UnsentSpan>,
    ) -> Vec<(Item, u64)> {
        if roots.is_empty() {
            return Vec::new();
        }
        let items: Vec<Item> = roots.iter().filter_map(|root| root.claim).collect();
        let claims = fleet.claim(&items).await;

        let mut claimed = Vec::new();
        for ((root, item), claim) in roots.into_iter().zip(items).zip(claims) {
            match claim {
                Claim::Mine(count) => {
                    to_send.push(root);
                    claimed.push((item, count));
                }
                // The machine that is sending it may yet fail.
                Claim::Taken => self.state.lock().unsent.push_back(root),
                Claim::Delivered => {}
            }
        }
        claimed
    }
}

impl State {
    /// Returns a rollout's trace, which it begins if need be. Returns `None` if tracing is off, or there are too many.
    fn open_trace(&mut self, rollout: RolloutId) -> Option<&mut Trace> {
        let has_room = self.traces.len() < ROLLOUTS_MAX || self.traces.contains_key(&rollout);
        if self.endpoint.is_none() || !has_room {
            return None;
        }
        Some(self.traces.entry(rollout).or_default())
    }

    /// Turns finished traces into spans. A queue that is too long loses its oldest.
    fn queue_finished(&mut self, node: NodeId) {
        for (_, trace) in self.traces.extract_if(.., |_, trace| trace.is_finished()) {
            self.unsent.extend(trace.into_spans(node));
        }
        let surplus = self.unsent.len().saturating_sub(ROLLOUTS_MAX);
        self.unsent.drain(..surplus);
    }

    fn take_batch(&mut self) -> Option<Batch> {
        if self.unsent.is_empty() {
            return None;
        }
        let endpoint = self.endpoint.clone()?;
        let count = self.unsent.len().min(ITEMS_MAX);
        Some(Batch { endpoint, resource: self.resource.clone(), spans: self.unsent.drain(..count).collect() })
    }
}

impl Trace {
    fn add(&mut self, name: &str, event: &Event, unix_ms: u64) {
        match event {
            // Of all votes, only this machine's failure is passed here.
            Event::Vote { note, .. } => self.failure = Some(note.clone()),
            Event::Stage { to, note, .. } => self.enter(*to, note, unix_ms),
            _ => {}
        }

        let events = match event {
            Event::Stage { .. } | Event::Trouble { .. } | Event::Vote { .. } => &mut self.machine_events,
            _ => &mut self.root_events,
        };
        // A full span keeps its first events, and the latest.
        events.truncate(EVENTS_MAX - 1);
        events.push(otlp::event(name, &without_output(&describe_event(event)), unix_ms));
    }

    fn enter(&mut self, stage: Stage, note: &str, unix_ms: u64) {
        self.stage = Some((stage, unix_ms));
        match stage {
            Stage::Failed | Stage::Stuck if self.failure.is_none() => {
                self.failure = Some(without_output(note));
            }
            Stage::Healthy => self.failure = None,
            _ => {}
        }
    }

    /// Whether the rollout has ended, and this machine has done its part or has had the time for that.
    fn is_finished(&self) -> bool {
        let Some((record, since)) = &self.ended else { return false };
        let Some((stage, _)) = self.stage.filter(|_| !record.is_recalled) else { return true };
        let is_settled = match stage {
            Stage::NotMine
            | Stage::Skipped
            | Stage::Confirmed
            | Stage::Reverted
            | Stage::Failed
            | Stage::Stuck => true,
            Stage::Known | Stage::Fetching | Stage::Staging | Stage::Staged => {
                record.ending != Some(Ending::Done)
            }
            Stage::Healthy => record.ending == Some(Ending::Superseded),
            _ => false,
        };
        is_settled || since.elapsed() > FINISH_WITHIN
    }

    /// Makes this machine's span if it took part, and the root span if it was a juror.
    fn into_spans(self, node: NodeId) -> Vec<UnsentSpan> {
        let Some((record, _)) = self.ended else { return Vec::new() };
        let Some(ended_ms) = record.ended_unix_ms else { return Vec::new() };

        let mut spans = Vec::new();
        if let Some((stage, stage_ms)) = self.stage
            && stage != Stage::NotMine
            && !record.is_recalled
        {
            let mut span =
                otlp::rollout_span(&record, stage_ms.max(ended_ms), self.failure, self.machine_events);
            otlp::narrow_to_machine(&mut span, &record, node, stage);
            spans.push(UnsentSpan { span, claim: None });
        }
        if self.is_juror {
            let failure = match record.ending {
                Some(Ending::Stopped) => Some(record.stopped_why.clone().unwrap_or_default()),
                _ => None,
            };
            let mut span = otlp::rollout_span(&record, ended_ms, failure, self.root_events);
            let mut matter = record.rollout.to_string();
            if record.is_recalled {
                otlp::narrow_to_recall(&mut span, &record);
                matter += " recall";
            }
            let claim = Item::new("traces ", &matter, "");
            spans.push(UnsentSpan { span, claim: Some(claim) });
        }
        spans
    }
}
