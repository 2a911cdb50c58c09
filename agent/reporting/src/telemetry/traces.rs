//! Sends rollouts to an OpenTelemetry collector, by OTLP over HTTP.
//!
//! A rollout is a trace with the same id. Each machine sends a span for its own part, with its stages as events. Span ids
//! derive from the rollout and the machine, so nobody has to pass a context on. One juror sends the root.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use groundswell_api::output::without_output;
use groundswell_api::receivers::{Item, Step};
use groundswell_api::rollouts::RolloutRecord;
use groundswell_explain::describe::{describe_ending, describe_event, describe_stage, rollout_of};
use groundswell_http::post::{Endpoint, SendError};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{RolloutId, VoteState};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::{Event, Status};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, KeyValue, any_value};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{self as otlp, ResourceSpans, ScopeSpans, Span, span, status};
use prost::Message;

use crate::notifications::claims::{Claim, ITEMS_MAX, Witnesses};

const EVENTS_MAX: usize = 64;
const ROLLOUTS_MAX: usize = 1_024;
/// After a rollout's end, for this machine to confirm or go back.
const FINISH_WITHIN: Duration = Duration::from_secs(600);
const SEND_EVERY: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(120);

/// The first 32 digits of the rollout's id.
pub fn trace_id(rollout: RolloutId) -> String {
    rollout.to_string()[..32].to_owned()
}

#[derive(Default)]
struct Trace {
    own: Vec<span::Event>,
    fleet: Vec<span::Event>,
    stage: Option<(Stage, u64)>,
    /// Why it failed here.
    failure: Option<String>,
    ended: Option<(RolloutRecord, Instant)>,
    is_juror: bool,
}

#[derive(Default)]
struct State {
    endpoint: Option<Endpoint>,
    traces: BTreeMap<RolloutId, Trace>,
    /// With the rollout, if it is a root and must be claimed.
    unsent: VecDeque<(Span, Option<RolloutId>)>,
    resource: Vec<KeyValue>,
}

/// Clones share it.
#[derive(Clone)]
pub struct Tracer {
    state: Arc<Mutex<State>>,
    node: NodeId,
}

fn attribute(key: &str, value: any_value::Value) -> KeyValue {
    KeyValue { key: key.to_owned(), value: Some(AnyValue { value: Some(value) }), ..KeyValue::default() }
}

fn text(key: &str, value: impl std::fmt::Display) -> KeyValue {
    attribute(key, any_value::Value::StringValue(value.to_string()))
}

fn nanos(unix_ms: u64) -> u64 {
    unix_ms.saturating_mul(1_000_000)
}

fn span_id(rollout: RolloutId, node: Option<NodeId>) -> Vec<u8> {
    Digest::of_parts("groundswell span", &[&rollout.0.0, node.as_ref().map_or(&[], |node| &node.0)]).0[..8]
        .to_vec()
}

fn span_of(
    record: &RolloutRecord,
    end_unix_ms: u64,
    failure: Option<String>,
    events: Vec<span::Event>,
) -> Span {
    let code = if failure.is_some() { status::StatusCode::Error } else { status::StatusCode::Ok };
    Span {
        trace_id: record.rollout.0.0[..16].to_vec(),
        span_id: span_id(record.rollout, None),
        name: format!("rollout {}", record.component),
        kind: span::SpanKind::Internal.into(),
        // The clock may have gone back.
        start_time_unix_nano: nanos(record.began_unix_ms.unwrap_or(end_unix_ms).min(end_unix_ms)),
        end_time_unix_nano: nanos(end_unix_ms),
        attributes: vec![
            text("groundswell.rollout", record.rollout),
            text("groundswell.component", &record.component),
            text("groundswell.version", &record.version),
            text("groundswell.ending", record.ending.map_or("", describe_ending)),
            attribute("groundswell.members", any_value::Value::IntValue(record.members.into())),
        ],
        events,
        status: Some(otlp::Status { code: code.into(), message: failure.unwrap_or_default() }),
        ..Span::default()
    }
}

impl Trace {
    fn is_finished(&self) -> bool {
        let Some((record, since)) = &self.ended else { return false };
        let is_settled = match self.stage.map(|(stage, _)| stage) {
            None
            | Some(
                Stage::NotMine
                | Stage::Skipped
                | Stage::Confirmed
                | Stage::Reverted
                | Stage::Failed
                | Stage::Stuck,
            ) => true,
            Some(Stage::Known | Stage::Fetching | Stage::Staging | Stage::Staged) => {
                record.ending != Some(Ending::Done)
            }
            Some(Stage::Healthy) => record.ending == Some(Ending::Superseded),
            Some(_) => false,
        };
        is_settled || since.elapsed() > FINISH_WITHIN
    }
}

impl Tracer {
    pub fn new(node: NodeId, endpoint: Option<Endpoint>) -> Self {
        Self { state: Arc::new(Mutex::new(State { endpoint, ..State::default() })), node }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn configure(&self, endpoint: Option<Endpoint>) {
        self.state().endpoint = endpoint;
    }

    pub fn observe_event(&self, event: &Event, unix_ms: u64) {
        let name = match event {
            Event::Stage { to, .. } => describe_stage(*to),
            Event::Vote { node, state: VoteState::Failed(_), .. } if *node == self.node => "vote",
            Event::Trouble { .. } => "error",
            Event::Opened { .. } => "wave",
            Event::Commanded { .. } => "command",
            Event::Checked { .. } => "check",
            _ => return,
        };
        let mut state = self.state();
        let trace = rollout_of(event).and_then(|rollout| state.trace(rollout));
        let Some(trace) = trace else { return };
        if let Event::Vote { note, .. } = event {
            trace.failure = Some(note.clone());
        }
        if let Event::Stage { to, note, .. } = event {
            trace.stage = Some((*to, unix_ms));
            match to {
                Stage::Failed | Stage::Stuck if trace.failure.is_none() => {
                    trace.failure = Some(without_output(note));
                }
                Stage::Healthy => trace.failure = None,
                _ => {}
            }
        }
        let events = if matches!(event, Event::Stage { .. } | Event::Trouble { .. } | Event::Vote { .. }) {
            &mut trace.own
        } else {
            &mut trace.fleet
        };
        events.truncate(EVENTS_MAX - 1);
        let attributes = vec![text("message", without_output(&describe_event(event)))];
        events.push(span::Event {
            time_unix_nano: nanos(unix_ms),
            name: name.to_owned(),
            attributes,
            ..Default::default()
        });
    }

    /// `records` are of the rollouts that began or ended since the last call.
    pub fn observe(&self, status: &Status, records: &[RolloutRecord]) {
        let mut state = self.state();
        for record in records {
            let kept = status.rollouts.iter().find(|one| one.rollout == record.rollout);
            if let Some(trace) = state.trace(record.rollout) {
                trace.is_juror |=
                    kept.is_some_and(|one| one.ballots.iter().any(|ballot| ballot.juror == self.node));
                trace.ended = record.ending.map(|_| (record.clone(), Instant::now()));
            }
        }
        // Events that come after a span was sent begin a trace that never ends.
        let is_live =
            |id: &RolloutId| status.rollouts.iter().any(|one| one.rollout == *id && one.ending.is_none());
        state.traces.retain(|id, trace| trace.ended.is_some() || is_live(id));
        if !records.is_empty() {
            let own =
                status.members.iter().map(|member| &member.enrolment).find(|member| member.node == self.node);
            state.resource = vec![
                text("service.name", "groundswell"),
                text("service.namespace", &status.fleet_name),
                text("service.version", env!("CARGO_PKG_VERSION")),
                text("service.instance.id", self.node),
                text("host.name", rustix::system::uname().nodename().to_string_lossy()),
                text("groundswell.zone", own.map_or("", |own| &own.zone)),
                text("groundswell.ring", own.map_or("", |own| &own.ring)),
            ];
        }
    }

    fn finish_spans(&self) {
        let mut state = self.state();
        let State { traces, unsent, .. } = &mut *state;
        for (rollout, trace) in traces.extract_if(.., |_, trace| trace.is_finished()) {
            let Some((record, ended)) =
                trace.ended.and_then(|(record, _)| record.ended_unix_ms.map(|at| (record, at)))
            else {
                continue;
            };
            if let Some((stage, at)) = trace.stage.filter(|(stage, _)| *stage != Stage::NotMine) {
                let mut span = span_of(&record, at.max(ended), trace.failure, trace.own);
                span.parent_span_id = std::mem::replace(&mut span.span_id, span_id(rollout, Some(self.node)));
                span.name = format!("update {}", record.component);
                span.attributes.extend([
                    text("groundswell.node", self.node.short()),
                    text("groundswell.stage", describe_stage(stage)),
                ]);
                unsent.push_back((span, None));
            }
            if trace.is_juror {
                let failure = (record.ending == Some(Ending::Stopped))
                    .then(|| record.stopped_why.clone().unwrap_or_default());
                unsent.push_back((span_of(&record, ended, failure, trace.fleet), Some(rollout)));
            }
        }
        unsent.drain(..unsent.len().saturating_sub(ROLLOUTS_MAX));
    }

    pub async fn run(self, fleet: impl Witnesses) {
        let mut pause = SEND_EVERY;
        loop {
            tokio::time::sleep(pause).await;
            self.finish_spans();
            match self.send(&fleet).await {
                Ok(()) => pause = SEND_EVERY,
                Err(error) => {
                    if pause == SEND_EVERY {
                        let port = "`traces` takes OTLP over HTTP, usually on port 4318";
                        tracing::warn!("Traces cannot be sent: {}; {port}.", error.why);
                    }
                    pause = (pause * 2).min(RETRY_MAX);
                }
            }
        }
    }

    async fn send(&self, fleet: &impl Witnesses) -> Result<(), SendError> {
        let (endpoint, attributes, batch) = {
            let mut state = self.state();
            let Some(endpoint) = state.endpoint.clone().filter(|_| !state.unsent.is_empty()) else {
                return Ok(());
            };
            let count = state.unsent.len().min(ITEMS_MAX);
            (endpoint, state.resource.clone(), state.unsent.drain(..count).collect::<Vec<_>>())
        };
        let (roots, mut mine): (Vec<_>, Vec<_>) = batch.into_iter().partition(|(_, root)| root.is_some());
        let items: Vec<Item> = roots
            .iter()
            .filter_map(|(_, root)| Some(Item::new("traces ", &root.as_ref()?.to_string(), "")))
            .collect();
        let claims = if items.is_empty() { Vec::new() } else { fleet.claim(&items).await };
        let mut claimed = Vec::new();
        for ((root, item), claim) in roots.into_iter().zip(items).zip(claims) {
            match claim {
                Claim::Mine(count) => {
                    mine.push(root);
                    claimed.push((item, count));
                }
                Claim::Taken => self.state().unsent.push_back(root),
                Claim::Delivered => {}
            }
        }
        if mine.is_empty() {
            return Ok(());
        }
        let sent = export(&endpoint, attributes, mine.iter().map(|(span, _)| span.clone()).collect()).await;
        if !claimed.is_empty() {
            fleet.tell(if sent.is_ok() { Step::Delivered } else { Step::Release }, claimed).await;
        }
        if sent.as_ref().is_err_and(|error| !error.is_rejection) {
            self.state().unsent.extend(mine);
        }
        sent
    }
}

impl State {
    fn trace(&mut self, rollout: RolloutId) -> Option<&mut Trace> {
        let has_room = self.traces.len() < ROLLOUTS_MAX || self.traces.contains_key(&rollout);
        (self.endpoint.is_some() && has_room).then(|| self.traces.entry(rollout).or_default())
    }
}

async fn export(endpoint: &Endpoint, attributes: Vec<KeyValue>, spans: Vec<Span>) -> Result<(), SendError> {
    let mut target = endpoint.read()?;
    let path = target.url.path().trim_end_matches('/').trim_end_matches("/v1/traces").to_owned();
    target.url.set_path(&format!("{path}/v1/traces"));
    let scope = InstrumentationScope { name: "groundswell".to_owned(), ..Default::default() };
    let spans = ResourceSpans {
        resource: Some(Resource { attributes, ..Resource::default() }),
        scope_spans: vec![ScopeSpans { scope: Some(scope), spans, ..ScopeSpans::default() }],
        ..ResourceSpans::default()
    };
    target
        .post(
            "application/x-protobuf",
            ExportTraceServiceRequest { resource_spans: vec![spans] }.encode_to_vec(),
        )
        .await
}
