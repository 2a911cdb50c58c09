//! The names and labels under which HTTP servers publish the requests that they answer.

use crate::line::Label;

/// In a name that is published under any namespace.
const ANY_PREFIX: char = '*';
const MILLISECONDS: Option<f64> = Some(0.001);
const SECONDS: Option<f64> = Some(1.0);
const COUNTER: Option<f64> = None;

/// FastAPI's second histogram, which has finer buckets and no labels.
pub(super) const FINE_BUCKETS: &str = "http_request_duration_highr_seconds";

/// Best first. Counters are without their `_total`.
const FAMILIES: &[(&str, Option<f64>)] = &[
    // OpenTelemetry, today and before version 1.21 of its conventions; Ruby's Rack middleware.
    ("http_server_request_duration_seconds", SECONDS),
    ("http_server_request_duration", SECONDS),
    ("http_server_duration_milliseconds", MILLISECONDS),
    ("http_server_duration_seconds", SECONDS),
    ("http_server_duration", MILLISECONDS),
    // Micrometer.
    ("http_server_requests_seconds", SECONDS),
    ("http_server_requests", COUNTER),
    // Go's promhttp, prom-client, FastAPI, prometheus-net, actix-web-prom and most that are written by hand.
    ("http_request_duration_seconds", SECONDS),
    ("http_requests_duration_seconds", SECONDS),
    ("http_request_duration_milliseconds", MILLISECONDS),
    ("http_request_duration_ms", MILLISECONDS),
    (FINE_BUCKETS, SECONDS),
    ("http_requests", COUNTER),
    ("http_requests_received", COUNTER),
    ("flask_http_request_duration_seconds", SECONDS),
    ("flask_http_request", COUNTER),
    ("django_http_requests_latency_seconds_by_view_method", SECONDS),
    ("django_http_responses_total_by_status_view_method", COUNTER),
    ("django_http_responses_total_by_status", COUNTER),
    ("starlette_request_duration_seconds", SECONDS),
    ("starlette_requests_processing_time_seconds", SECONDS),
    ("starlette_responses", COUNTER),
    ("rails_request_duration_seconds", SECONDS),
    ("rails_requests", COUNTER),
    ("ruby_http_request_duration_seconds", SECONDS),
    ("ruby_http_requests", COUNTER),
    ("axum_http_requests_duration_seconds", SECONDS),
    ("axum_http_requests", COUNTER),
    ("echo_request_duration_seconds", SECONDS),
    ("echo_requests", COUNTER),
    ("gin_request_duration_seconds", SECONDS),
    ("gin_requests", COUNTER),
    ("caddy_http_request_duration_seconds", SECONDS),
    ("envoy_http_downstream_rq_time", MILLISECONDS),
    ("envoy_http_downstream_rq_xx", COUNTER),
    ("traefik_entrypoint_request_duration_seconds", SECONDS),
    ("haproxy_frontend_http_responses", COUNTER),
    ("*_http_server_request_duration_seconds", SECONDS),
    ("*_http_server_duration_milliseconds", MILLISECONDS),
    ("*_http_request_duration_seconds", SECONDS),
    ("*_http_requests_duration_seconds", SECONDS),
    ("*_http_requests", COUNTER),
];

/// A namespace with one of these words counts what the program sends, or what its side doors answer.
const FOREIGN_WORDS: &[&str] =
    &["client", "outgoing", "outbound", "upstream", "backend", "egress", "external", "send", "sent", "admin"];

const STATUS_LABELS: &[&str] = &[
    "http_response_status_code",
    "http_status_code",
    "status_code",
    "statusCode",
    "code",
    "status",
    "http_status",
    "response_code",
    "status_class",
    "envoy_response_code_class",
];

const ROUTE_LABELS: &[&str] = &[
    "http_route",
    "http_target",
    "route",
    "handler",
    "path",
    "path_template",
    "uri",
    "endpoint",
    "view",
    "controller",
];

/// Where requests for metrics show under another name than their path.
const OWN_REQUESTS: &[(&str, &str)] = &[
    ("view", "prometheus-django-metrics"),
    ("envoy_http_conn_manager_prefix", "admin"),
    ("entrypoint", "metrics"),
    ("entrypoint", "traefik"),
];

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Convention {
    /// Lower is better.
    pub(super) rank: usize,
    /// The unit of a duration; `None` for a counter.
    pub(super) seconds: Option<f64>,
    /// The name alone does not show that a server publishes it.
    pub(super) needs_route: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Outcome {
    #[default]
    Unknown,
    Served,
    ServerError,
}

pub(super) fn find(family: &str) -> Option<Convention> {
    FAMILIES.iter().enumerate().find_map(|(rank, &(name, seconds))| {
        let Some(ending) = name.strip_prefix(ANY_PREFIX) else {
            return (name == family).then_some(Convention { rank, seconds, needs_route: false });
        };
        let namespace = family.strip_suffix(ending)?;
        let is_foreign = namespace.split('_').any(|word| FOREIGN_WORDS.iter().any(|end| word.ends_with(end)));
        (!is_foreign).then(|| Convention { rank, seconds, needs_route: !ending.contains("_server_") })
    })
}

pub(super) fn outcome(labels: &[Label<'_>]) -> Outcome {
    let value = |name: &str| labels.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_bytes());
    let class = STATUS_LABELS.iter().find_map(|name| match value(name)? {
        [class @ b'1'..=b'5']
        | [class @ b'1'..=b'5', b'0'..=b'9', b'0'..=b'9']
        | [class @ b'1'..=b'5', b'x' | b'X', b'x' | b'X'] => Some(*class),
        _ => None,
    });
    match class {
        Some(b'5') => Outcome::ServerError,
        Some(_) => Outcome::Served,
        // OpenTelemetry's mark of a request that failed before it had a status.
        None if value("error_type").is_some() => Outcome::ServerError,
        None => Outcome::Unknown,
    }
}

pub(super) fn has_route(labels: &[Label<'_>]) -> bool {
    labels.iter().any(|(key, _)| ROUTE_LABELS.contains(&key.as_ref()))
}

/// Whether the series counts requests for the metrics themselves. `path` is without its outer slashes.
pub(super) fn is_own_request(labels: &[Label<'_>], path: &str) -> bool {
    labels.iter().any(|(key, value)| {
        // Metrics at `/` have a port of their own, and the route `/` is then the application's.
        let is_path = !path.is_empty() && value.trim_matches('/') == path;
        is_path && (key == "url" || ROUTE_LABELS.contains(&key.as_ref()))
            || OWN_REQUESTS.contains(&(key.as_ref(), value.as_ref()))
    })
}
