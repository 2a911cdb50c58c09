//! The names and labels under which HTTP servers publish the requests that they answer.
//!
//! With these tables, request rates, errors and latency can be read from a page without anybody naming its metrics.

use crate::line::Label;

/// Begins a name in [`FAMILIES`] that may be published under any namespace.
const ANY_PREFIX: char = '*';

// The values of `Convention::seconds`.
const MILLISECONDS: Option<f64> = Some(0.001);
const SECONDS: Option<f64> = Some(1.0);
const COUNTER: Option<f64> = None;

/// FastAPI's second histogram, which has finer buckets and no labels.
pub(super) const FINE_BUCKETS: &str = "http_request_duration_highr_seconds";

/// The known metric families with their units, best first. Counters are without their `_total`.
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

/// A namespace with one of these words counts what the program sends, or what its admin port answers.
const FOREIGN_WORDS: &[&str] =
    &["client", "outgoing", "outbound", "upstream", "backend", "egress", "external", "send", "sent", "admin"];

/// The labels that may hold the HTTP status, in the order in which they are tried.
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

/// The labels that may hold a request's path or handler.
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

/// What is known about a family from its name.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Convention {
    /// The position in [`FAMILIES`]. Lower is better.
    pub(super) rank: usize,
    /// How many seconds one unit of a duration is; `None` for a counter.
    pub(super) seconds: Option<f64>,
    /// Only series with a route label count, since the name alone does not show that a server publishes it.
    pub(super) needs_route: bool,
}

impl Convention {
    pub(super) fn is_histogram_or_summary(self) -> bool {
        self.seconds.is_some()
    }

    pub(super) fn is_counter(self) -> bool {
        self.seconds.is_none()
    }
}

/// How the requests of a series ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Outcome {
    #[default]
    Unknown,
    Served,
    ServerError,
}

/// Returns the best convention that a family's name matches.
pub(super) fn find(family: &str) -> Option<Convention> {
    for (rank, &(name, seconds)) in FAMILIES.iter().enumerate() {
        match name.strip_prefix(ANY_PREFIX) {
            None if name == family => return Some(Convention { rank, seconds, needs_route: false }),
            Some(ending) if family.strip_suffix(ending).is_some_and(|namespace| !is_foreign(namespace)) => {
                return Some(Convention { rank, seconds, needs_route: !ending.contains("_server_") });
            }
            _ => {}
        }
    }
    None
}

fn is_foreign(namespace: &str) -> bool {
    namespace.split('_').any(|word| FOREIGN_WORDS.iter().any(|foreign| word.ends_with(foreign)))
}

/// Reads the outcome from a status label, which may be written `5`, `503` or `5xx`.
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
