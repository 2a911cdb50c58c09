//! Traces, logs and metrics of real agents, and the files in `deploy/monitoring`.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use groundswell_protocol::node::record::Ending;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use prost::Message;

use super::receivers::{Behaviour, HttpServer};
use super::{begin, release};
use crate::support::{SLEEPS, read, until, write};

const DEPLOY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/monitoring");

fn promtool(arguments: &[&str]) {
    let output =
        Command::new("promtool").args(arguments).current_dir(DEPLOY).output().expect("promtool runs");
    assert!(
        output.status.success(),
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
}

#[test]
fn a_rollout_is_a_trace_with_a_span_for_each_machine_and_its_id_is_in_the_logs() {
    let collector = HttpServer::start();
    collector.behave(Behaviour::Fails);
    let fleet = begin(3, &format!("traces = 'http://{}'", collector.address), "[[receiver]]\nrun = 'true'");
    let good = release(&fleet, "1", SLEEPS, "first", Ending::Done).rollout;
    until("a try that fails", || collector.received("/v1/traces", Behaviour::Fails).pop());
    collector.behave(Behaviour::Takes);
    let bad = release(&fleet, "2", "sleep 1; exit 1", "bad", Ending::Stopped).rollout;
    for (rollout, code) in [(good, StatusCode::Ok), (bad, StatusCode::Error)] {
        let spans: Vec<Span> = until("four spans", || {
            let requests = collector.received("/v1/traces", Behaviour::Takes).into_iter();
            let resources = requests
                .flat_map(|one| ExportTraceServiceRequest::decode(one.body).expect("OTLP").resource_spans);
            let spans = resources.flat_map(|one| one.scope_spans).flat_map(|one| one.spans);
            Some(spans.filter(|span| span.trace_id == rollout.0.0[..16]).collect::<Vec<_>>())
                .filter(|all| all.len() >= 4)
        });
        let (roots, machines): (Vec<_>, Vec<_>) =
            spans.iter().partition(|span| span.parent_span_id.is_empty());
        assert_eq!(
            (roots.len(), machines.iter().map(|span| &span.span_id).collect::<BTreeSet<_>>().len()),
            (1, 3),
            "{spans:?}"
        );
        assert!(
            machines.iter().all(|span| span.parent_span_id == roots[0].span_id && !span.events.is_empty())
        );
        assert_eq!(roots[0].status.as_ref().map(Status::code), Some(code));
        assert!(fleet.machine(0).log().contains(&format!(r#""trace_id":"{}""#, &rollout.to_string()[..32])));
    }

    // A rule on a metric that does not exist would never fire.
    let metrics = until("the receiver's metrics", || {
        Some(fleet.metrics()).filter(|text| text.contains("receiver=\"command\""))
    });
    let sources = Path::new(DEPLOY).join("../../agent/reporting/src/telemetry");
    let sources: String =
        std::fs::read_dir(sources).expect("sources").flatten().map(|file| read(file.path())).collect();
    let used = ["alerts.yaml", "dashboard.json"].map(|name| read(Path::new(DEPLOY).join(name))).concat();
    for name in used
        .split(|letter: char| !letter.is_ascii_lowercase() && letter != '_')
        .filter_map(|word| word.strip_prefix("groundswell_"))
    {
        // Series that come and go are not on the page while they have no value.
        assert!(
            metrics.contains(&format!("groundswell_{name}"))
                || sources.contains(&format!("\"{}\"", name.trim_end_matches("_total"))),
            "{name}"
        );
    }
}

#[test]
#[ignore = "needs Prometheus"]
fn promtool_accepts_the_rules_and_the_dashboard_and_the_rules_pass_their_tests() {
    promtool(&["check", "config", "prometheus.yaml"]);
    promtool(&["test", "rules", "alerts.test.yaml"]);
    let dashboard: serde_json::Value =
        serde_json::from_str(&read(Path::new(DEPLOY).join("dashboard.json"))).expect("JSON");
    let targets = dashboard["panels"]
        .as_array()
        .expect("panels")
        .iter()
        .filter_map(|panel| panel["targets"].as_array())
        .flatten();
    let query = |target: &serde_json::Value| {
        target["expr"].as_str().expect("a query").replace("$__rate_interval", "5m")
    };
    let rules: Vec<_> = targets
        .enumerate()
        .map(|(index, target)| serde_json::json!({ "record": format!("q{index}"), "expr": query(target) }))
        .collect();
    assert!(rules.len() > 10);
    let file = tempfile::NamedTempFile::new().expect("a file");
    write(&file, serde_json::json!({ "groups": [{ "name": "dashboard", "rules": rules }] }).to_string());
    promtool(&["check", "rules", &file.path().display().to_string()]);

    // Each figure must reach its panel.
    let figures =
        "requests error_ratio latency_p95 first_token token_gap answer_tokens unfinished drift gpu_memory";
    let mut series = Vec::new();
    let mut checks = Vec::new();
    for (value, figure) in figures.split(' ').enumerate() {
        let label = format!("metric=\"{figure}\"");
        let name = format!("groundswell_component_value{{fleet=\"a\", component=\"web\", {label}}}");
        series.push(serde_json::json!({ "series": name, "values": value.to_string() }));
        let mut queries = rules.iter().filter_map(|rule| rule["expr"].as_str());
        let query = queries.find(|query| query.contains(&label)).expect(figure);
        checks.push(serde_json::json!({
            "expr": query.replace("$fleet", ".*").replace("$component", "web"),
            "exp_samples": [{ "labels": "{component=\"web\"}", "value": value }],
        }));
    }
    let test = serde_json::json!({ "interval": "1m", "input_series": series, "promql_expr_test": checks });
    write(&file, serde_json::json!({ "tests": [test] }).to_string());
    promtool(&["test", "rules", &file.path().display().to_string()]);
}
