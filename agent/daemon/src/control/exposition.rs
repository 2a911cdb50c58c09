//! Content negotiation for metrics: OpenMetrics if requested, otherwise the Prometheus text format.

use axum::http::HeaderMap;
use axum::http::header::ACCEPT;

const OPENMETRICS: &str = "application/openmetrics-text";
const OPENMETRICS_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const PROMETHEUS_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Returns the content type and body for the `Accept` header. Prometheus asks for OpenMetrics; curl and `promtool check
/// metrics` get the older format.
pub(super) fn negotiate(openmetrics: String, headers: &HeaderMap) -> (&'static str, String) {
    let open = weight(headers, OPENMETRICS);
    if open > 0.0 && open >= weight(headers, "text/plain") {
        (OPENMETRICS_TYPE, openmetrics)
    } else {
        (PROMETHEUS_TYPE, to_prometheus_text(&openmetrics))
    }
}

/// Returns the highest `q` that the client gives a media type, or 0 if it does not name it.
fn weight(headers: &HeaderMap, media_type: &str) -> f32 {
    let values = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let mut highest: f32 = 0.0;
    for range in values.flat_map(|value| value.split(',')) {
        let (name, parameters) = range.split_once(';').unwrap_or((range, ""));
        if name.trim().eq_ignore_ascii_case(media_type) {
            let weight = parameters.split(';').find_map(parse_q).unwrap_or(1.0);
            highest = highest.max(weight);
        }
    }
    highest
}

/// Parses a parameter such as `q=0.5`.
fn parse_q(parameter: &str) -> Option<f32> {
    match parameter.trim().split_once('=')? {
        ("q" | "Q", value) => value.parse().ok(),
        _ => None,
    }
}

/// Converts to Prometheus' format, where a counter's description has the name of its sample, which ends in `_total`.
fn to_prometheus_text(openmetrics: &str) -> String {
    let mut text = String::with_capacity(openmetrics.len());
    let mut help = None;
    for line in openmetrics.lines() {
        if let Some(help_line) = line.strip_prefix("# HELP ") {
            help = help_line.split_once(' ');
        } else if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' '))
        {
            let suffix = if kind == "counter" { "_total" } else { "" };
            if let Some((_, description)) = help.take() {
                text.extend(["# HELP ", name, suffix, " ", description, "\n"]);
            }
            text.extend(["# TYPE ", name, suffix, " ", kind, "\n"]);
        } else if !line.starts_with('#') {
            text.extend([line, "\n"]);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPEN: &str = "\
# HELP groundswell_votes Votes that arrived.
# TYPE groundswell_votes counter
groundswell_votes_total{case=\"healthy\"} 2
# HELP groundswell_links Links that are up.
# TYPE groundswell_links gauge
groundswell_links 3
# EOF
";

    #[test]
    fn prometheus_format_is_served_unless_openmetrics_is_requested() {
        let (kind, text) = negotiate(OPEN.to_owned(), &HeaderMap::new());
        assert_eq!(kind, PROMETHEUS_TYPE);
        assert_eq!(
            text,
            "# HELP groundswell_votes_total Votes that arrived.\n# TYPE groundswell_votes_total counter\n\
             groundswell_votes_total{case=\"healthy\"} 2\n# HELP groundswell_links Links that are up.\n\
             # TYPE groundswell_links gauge\ngroundswell_links 3\n"
        );
        let mut headers = HeaderMap::new();
        headers
            .insert(ACCEPT, "application/openmetrics-text;version=1.0.0;q=0.75,*/*;q=0.1".parse().unwrap());
        assert_eq!(negotiate(OPEN.to_owned(), &headers), (OPENMETRICS_TYPE, OPEN.to_owned()));
        for accept in
            ["application/openmetrics-text;q=0", "text/plain;q=0.5,application/openmetrics-text;q=0.4"]
        {
            headers.insert(ACCEPT, accept.parse().unwrap());
            assert_eq!(negotiate(OPEN.to_owned(), &headers).0, PROMETHEUS_TYPE, "{accept}");
        }
    }
}
