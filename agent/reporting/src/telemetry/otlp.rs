//! Builds and posts the messages of OTLP, OpenTelemetry's protocol. `traces` decides what is sent, and when.

use groundswell_api::rollouts::RolloutRecord;
use groundswell_explain::describe::{describe_ending, stage_name};
use groundswell_http::post::{Endpoint, SendError};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_protocol::node::event::Stage;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, KeyValue, any_value};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{self as otlp, ResourceSpans, ScopeSpans, Span, span, status};
use prost::Message;

const TRACE_ID_BYTES: usize = 16;
const SPAN_ID_BYTES: usize = 8;

/// Builds the root span of a rollout.
pub(super) fn rollout_span(
    record: &RolloutRecord,
    end_unix_ms: u64,
    failure: Option<String>,
    events: Vec<span::Event>,
) -> Span {
    let code = if failure.is_some() { status::StatusCode::Error } else { status::StatusCode::Ok };
    Span {
        trace_id: record.rollout.0.0[..TRACE_ID_BYTES].to_vec(),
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

/// Turns a rollout's span into its child for one machine.
pub(super) fn narrow_to_machine(span: &mut Span, record: &RolloutRecord, node: NodeId, stage: Stage) {
    span.parent_span_id = span_id(record.rollout, None);
    span.span_id = span_id(record.rollout, Some(node));
    span.name = format!("update {}", record.component);
    span.attributes.push(text("groundswell.node", node.short()));
    span.attributes.push(text("groundswell.stage", stage_name(stage)));
}

/// Turns a rollout's span into its child for the recall, which comes after the root has been sent.
pub(super) fn narrow_to_recall(span: &mut Span, record: &RolloutRecord) {
    span.parent_span_id = span_id(record.rollout, None);
    let digest = Digest::of_parts("groundswell recall span", &[&record.rollout.0.0]);
    span.span_id = digest.0[..SPAN_ID_BYTES].to_vec();
    span.name = format!("recall {}", record.component);
    span.start_time_unix_nano = span.end_time_unix_nano;
}

pub(super) fn event(name: &str, message: &str, unix_ms: u64) -> span::Event {
    span::Event {
        time_unix_nano: nanos(unix_ms),
        name: name.to_owned(),
        attributes: vec![text("message", message)],
        ..Default::default()
    }
}

/// Returns the attributes that describe the machine which sends.
pub(super) fn resource(status: &Status, node: NodeId) -> Vec<KeyValue> {
    let member = status.members.iter().find(|member| member.enrolment.node == node);
    vec![
        text("service.name", "groundswell"),
        text("service.namespace", &status.fleet_name),
        text("service.version", env!("CARGO_PKG_VERSION")),
        text("service.instance.id", node),
        text("host.name", rustix::system::uname().nodename().to_string_lossy()),
        text("groundswell.zone", member.map_or("", |member| &member.enrolment.zone)),
        text("groundswell.ring", member.map_or("", |member| &member.enrolment.ring)),
    ]
}

/// Posts spans to the collector, whose URL may be given with `/v1/traces` or without.
pub(super) async fn export(
    endpoint: &Endpoint,
    attributes: Vec<KeyValue>,
    spans: Vec<Span>,
) -> Result<(), SendError> {
    let mut target = endpoint.read().map_err(|error| error.to_string())?;
    let path = target.url.path().trim_end_matches('/').trim_end_matches("/v1/traces").to_owned();
    target.url.set_path(&format!("{path}/v1/traces"));

    let scope = InstrumentationScope { name: "groundswell".to_owned(), ..Default::default() };
    let spans = ResourceSpans {
        resource: Some(Resource { attributes, ..Resource::default() }),
        scope_spans: vec![ScopeSpans { scope: Some(scope), spans, ..ScopeSpans::default() }],
        ..ResourceSpans::default()
    };
    let request = ExportTraceServiceRequest { resource_spans: vec![spans] };
    target.post("application/x-protobuf", request.encode_to_vec()).await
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

/// Derives the id of a machine's span, or without a machine that of the root.
fn span_id(rollout: RolloutId, node: Option<NodeId>) -> Vec<u8> {
    let node: &[u8] = node.as_ref().map_or(&[], |node| &node.0);
    let digest = Digest::of_parts("groundswell span", &[&rollout.0.0, node]);
    digest.0[..SPAN_ID_BYTES].to_vec()
}
