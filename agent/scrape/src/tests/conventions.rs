//! What is read from a page: conventional names, selectors, and faults within it.

use groundswell_protocol::bounds::BUCKETS_MAX;

use super::*;
use crate::draft::{BOUNDS_MAX, SERIES_MAX};
use crate::line::LABELS_MAX;
use crate::reader::LINE_MAX;

const USUAL: [Metric; 4] = [Metric::ErrorRatio, Metric::Requests, Metric::LatencyMean, P95];

/// Requests that each took a quarter of a second. `unit` is 1 for seconds, 1000 for milliseconds.
fn durations(name: &str, labels: &str, unit: f64, count: u32) -> String {
    format!(
        "{name}_bucket{{{labels},le=\"{}\"}} 0\n{name}_bucket{{{labels},le=\"{}\"}} {count}\n\
         {name}_bucket{{{labels},le=\"+Inf\"}} {count}\n{name}_sum{{{labels}}} {}\n{name}_count{{{labels}}} {count}\n",
        0.1 * unit,
        0.5 * unit,
        f64::from(count) * 0.25 * unit,
    )
}

/// The change from an empty page.
fn first_change(wanted: &[Metric], text: &str) -> Vec<Outcome> {
    let mut bench = Bench::new(wanted);
    bench.read("");
    bench.read(text)
}

fn usual_of_100() -> Vec<Outcome> {
    vec![share(10, 100), level(10.0), mean(25.0, 100), histogram(&[(0.1, 0), (0.5, 100)], 0, Some(25.0))]
}

#[test]
fn histograms_with_a_status_need_no_query() {
    let libraries = [
        ("http_server_request_duration_seconds", "http_response_status_code", "http_route", 1.0),
        ("http.server.request.duration", "http.response.status_code", "http.route", 1.0),
        ("http_server_duration_milliseconds", "http_status_code", "http_target", 1000.0),
        ("http_server_duration", "http_status_code", "http_route", 1000.0),
        ("http_server_requests_seconds", "status", "uri", 1.0),
        ("http_request_duration_seconds", "status_code", "path", 1.0),
        ("flask_http_request_duration_seconds", "status", "path", 1.0),
        ("axum_http_requests_duration_seconds", "status", "endpoint", 1.0),
        ("shop_http_requests_duration_seconds", "status", "endpoint", 1.0),
        ("caddy_http_request_duration_seconds", "code", "handler", 1.0),
        ("echo_request_duration_seconds", "code", "url", 1.0),
    ];
    for (name, status, route, unit) in libraries {
        let series = [(200, "/a", 80), (404, "/a", 10), (503, "/a", 10), (200, "/metrics", 7)];
        let labels = |code, path| format!("{status}=\"{code}\",{route}=\"{path}\"");
        let page =
            series.map(|(code, path, count)| durations(name, &labels(code, path), unit, count)).concat();
        assert_eq!(first_change(&USUAL, &page), usual_of_100(), "{name}");
    }
}

#[test]
fn status_may_come_from_a_counter_beside_the_histogram() {
    let django = "django_http_responses_total_by_status_view_method_total{status=\"200\",view=\"a\"} 90\n\
        django_http_responses_total_by_status_view_method_total{status=\"500\",view=\"a\"} 10\n\
        django_http_responses_total_by_status_view_method_total{status=\"200\",view=\"prometheus-django-metrics\"} 5\n\
        django_http_responses_total_by_status_total{status=\"200\"} 95\n"
        .to_owned()
        + &durations("django_http_requests_latency_seconds_by_view_method", "view=\"a\"", 1.0, 100);
    let envoy = "# TYPE envoy_http_downstream_rq_xx counter\n\
        envoy_http_downstream_rq_xx{envoy_response_code_class=\"2\",envoy_http_conn_manager_prefix=\"in\"} 90\n\
        envoy_http_downstream_rq_xx{envoy_response_code_class=\"5\",envoy_http_conn_manager_prefix=\"in\"} 10\n\
        envoy_http_downstream_rq_xx{envoy_response_code_class=\"2\",envoy_http_conn_manager_prefix=\"admin\"} 5\n"
        .to_owned()
        + &durations("envoy_http_downstream_rq_time", "envoy_http_conn_manager_prefix=\"in\"", 1000.0, 100);
    let fastapi = "http_requests_total{handler=\"/a\",status=\"2xx\"} 90\n\
        http_requests_total{handler=\"/a\",status=\"5xx\"} 10\n\
        http_request_duration_seconds_bucket{handler=\"/a\",le=\"1\"} 100\n\
        http_request_duration_seconds_count{handler=\"/a\"} 100\n\
        http_request_duration_seconds_sum{handler=\"/a\"} 25\n"
        .to_owned()
        + &durations("http_request_duration_highr_seconds", "a=\"\"", 1.0, 100);
    for page in [django, envoy, fastapi] {
        assert_eq!(first_change(&USUAL, &page), usual_of_100(), "{page}");
    }
}

#[test]
fn requests_that_the_component_sends_do_not_count() {
    let labels = "code=\"500\",path=\"/a\"";
    let page = [
        durations("http_client_request_duration_seconds", labels, 1.0, 5),
        durations("http_client_requests_seconds", labels, 1.0, 5),
        durations("shop_upstream_http_request_duration_seconds", labels, 1.0, 5),
        durations("github_http_request_duration_seconds", "code=\"500\",host=\"a\"", 1.0, 5),
        "promhttp_metric_handler_requests_total{code=\"200\"} 5\n# TYPE http_requests gauge\nhttp_requests 3\n".into(),
    ];
    assert_eq!(first_change(&USUAL, &page.concat()), vec![Err(Missing::NotExposed); 4]);
}

#[test]
fn a_family_without_requests_is_no_error() {
    let mut bench = Bench::new(&USUAL);
    let declared = "# TYPE http_request_duration_seconds histogram\n";
    assert_eq!(bench.read(declared), vec![Err(Missing::NotMeasured); 4]);
    assert_eq!(bench.read(declared), [share(0, 0), level(0.0), mean(0.0, 0), histogram(&[], 0, Some(0.0))]);
    let page = durations("http_request_duration_seconds", "code=\"200\"", 1.0, 5);
    assert_eq!(bench.read(&page)[0], share(0, 5));
    assert_eq!(
        bench.read(&page),
        [share(0, 0), level(0.0), mean(0.0, 0), histogram(&[(0.1, 0), (0.5, 0)], 0, Some(0.0))]
    );
}

#[test]
fn without_a_status_only_the_error_ratio_is_missing() {
    let mut bench = Bench::new(&USUAL);
    bench.read("");
    let mut results = bench.results(None, &durations("http_request_duration_seconds", "a=\"b\"", 1.0, 100));
    assert_fails(results.remove(0), Missing::NotExposed, "no label with the HTTP status");
    assert!(results.iter().all(Result::is_ok), "{results:?}");
}

#[test]
fn a_summary_gives_the_mean_and_the_quantiles_that_it_publishes() {
    let page = "# TYPE http_server_requests_seconds summary\n\
        http_server_requests_seconds{uri=\"/a\",quantile=\"0.95\",} 0.1\n\
        http_server_requests_seconds_count{uri=\"/a\",} 30.0\nhttp_server_requests_seconds_sum{uri=\"/a\",} 2.0\n\
        http_server_requests_seconds{uri=\"/b\",quantile=\"0.95\",} 0.5\n\
        http_server_requests_seconds_count{uri=\"/b\",} 10.0\nhttp_server_requests_seconds_sum{uri=\"/b\",} 3.0\n\
        http_server_requests_seconds{uri=\"/c\",quantile=\"0.95\",} NaN\n\
        http_server_requests_seconds_count{uri=\"/c\",} 0.0\nhttp_server_requests_seconds_sum{uri=\"/c\",} 0.0\n\
        # TYPE http_server_requests_seconds_max gauge\nhttp_server_requests_seconds_max{uri=\"/a\",} 9.0\n";
    let mut bench = Bench::new(&[Metric::LatencyMean, P95, Metric::Latency(990)]);
    bench.read("");
    assert_eq!(bench.read(page), [mean(5.0, 40), level(0.2), Err(Missing::NotExposed)]);
    assert_eq!(bench.read(page)[1], Err(Missing::TooFewRequests));
}

#[test]
fn many_buckets_are_merged_and_keep_their_quantiles() {
    let bucket = |index| format!("http_request_duration_ms_bucket{{le=\"{index}\"}} {index}\n");
    let page = (1..=300).rev().map(bucket).collect::<String>() + "http_request_duration_ms_count 300\n";
    let Ok(Sample::Histogram(merged)) = first_change(&[P95], &page).remove(0) else { panic!("no histogram") };
    assert_eq!((merged.buckets.len(), merged.count()), (BUCKETS_MAX, 300));
    assert!(merged.quantile(950).expect("p95").abs_diff(285_000) < 10);
}

#[test]
fn series_with_different_bounds_are_interpolated() {
    let page = "http_request_duration_seconds_bucket{path=\"/a\",le=\"1\"} 10\n\
        http_request_duration_seconds_bucket{path=\"/a\",le=\"+Inf\"} 11\n\
        http_request_duration_seconds_bucket{path=\"/b\",le=\"2\"} 100\n\
        http_request_duration_seconds_bucket{path=\"/b\",le=\"+Inf\"} 100\n";
    assert_eq!(first_change(&[P95], page), [histogram(&[(1.0, 60), (2.0, 50)], 1, None)]);
}

#[test]
fn selectors_read_each_kind_in_both_formats() {
    let text = "\u{feff}# HELP queue Jobs.\r\n# TYPE queue gauge\r\nqueue{name=\"mail\"} 3\r\nqueue{name=\"sms\"} 4.5 17\r\n\
        \r\n# TYPE queue_total counter\nqueue_total 70\n# TYPE jobs_total counter\njobs_total{result=\"ok\"} 40\n\
        jobs_total{result=\"failed\"} 10\n# TYPE wait histogram\nwait_bucket{le=\"2\"} 3\nwait_bucket{le=\"+Inf\"} 4\n\
        wait_sum 8\nwait_count 4\ncache_size -2";
    let open_metrics = "# TYPE queue gauge\nqueue{name=\"mail\"} 3\nqueue{name=\"sms\"} 4.5 17.5\n# TYPE jobs counter\n\
        jobs_total{result=\"ok\"} 40 # {trace_id=\"a\"} 1\njobs_total{result=\"failed\"} 10\n# TYPE wait histogram\n\
        # UNIT wait seconds\nwait_bucket{le=\"2.0\"} 3 # {trace_id=\"b\"} 1.5 17\nwait_bucket{le=\"+Inf\"} 4\nwait_sum 8\n\
        wait_count 4\n# TYPE \"cache.size\" unknown\n{\"cache.size\"} -2\n# EOF\n";
    let untyped = text.lines().filter(|line| !line.contains("# ")).collect::<Vec<_>>().join("\n");
    let quantile = |selector: &str| Metric::Exposed { selector: selector.to_owned(), quantile: Some(500) };
    let cases = [
        (exposed("queue"), level(7.5)),
        (exposed(" queue { name != 'mail' } "), level(4.5)),
        (exposed(r#"queue{name=~"m\w+"}"#), level(3.0)),
        (exposed(r#"queue{name!~"m",zone=""}"#), level(7.5)),
        (exposed(r#"queue{name="fax"}"#), Err(Missing::NotExposed)),
        (exposed("jobs"), level(5.0)),
        (exposed(r#"jobs_total{result="failed"}"#), level(1.0)),
        (exposed(r#"jobs_total{result="lost"}"#), level(0.0)),
        (exposed(r#"jobs_total{reslut="failed"}"#), Err(Missing::NotExposed)),
        (exposed("wait"), mean(8.0, 4)),
        (exposed(r#"wait_bucket{le="+Inf"}"#), level(0.4)),
        (quantile("wait"), histogram(&[(2.0, 3)], 1, Some(8.0))),
        (quantile("queue"), Err(Missing::NotExposed)),
        (exposed("cache.size"), level(-2.0)),
        (exposed("absent"), Err(Missing::NotExposed)),
        (exposed("sum(queue)"), Err(Missing::Malformed)),
    ];
    for page in [text, open_metrics, &untyped] {
        for (metric, expected) in &cases {
            assert_eq!(&first_change(std::slice::from_ref(metric), page)[0], expected, "{metric} in {page}");
        }
    }
    assert_eq!(first_change(&[exposed("wait_count")], text), [level(0.4)]);
}

#[test]
fn a_bad_selector_is_explained() {
    let cases = [
        ("rate(a[1m])", "need `query`"),
        ("a{b=c}", "a value in quotes"),
        ("a{b=~\"(\"}", "unclosed group"),
        (r#"a{b=~"(\w{99}){99}"}"#, "size limit"),
    ];
    for (selector, words) in cases {
        let why = check_selector(selector).expect_err(selector).to_string();
        assert!(why.contains(words), "{why}");
    }
}

#[test]
fn a_fault_spoils_only_its_own_family() {
    let name = "http_requests_total";
    let labels: String = (0..=LABELS_MAX).map(|index| format!("l{index}=\"a\",")).collect();
    let bucket = |index| format!("http_request_duration_seconds_bucket{{le=\"{index}\"}} 1\n");
    let cases = [
        (format!("{name}{{code=\"200\"}} NaN\n"), Missing::NotANumber, "NaN"),
        (format!("{name}{{code=\"200\"}} +Inf\n"), Missing::NotANumber, "inf"),
        (format!("{name}{{code=\"200\"}} -1\n"), Missing::NotANumber, "-1"),
        (format!("{name}{{code=\u{1b}200}} 1\n"), Missing::Malformed, "line 1 "),
        (format!("{name}{{a=\"{}\"}} 1\n", "ü".repeat(LINE_MAX)), Missing::TooLarge, "64 KiB"),
        (format!("{name}{{{labels}}} 1\n"), Missing::TooManySeries, "labels"),
        (
            (0..=SERIES_MAX).map(|id| format!("{name}{{id=\"{id}\"}} 1\n")).collect(),
            Missing::TooManySeries,
            "series",
        ),
        ((0..=BOUNDS_MAX).map(bucket).collect(), Missing::TooManySeries, "buckets"),
    ];
    for (fault, missing, words) in cases {
        let mut bench = Bench::new(&[Metric::ErrorRatio, exposed("queue")]);
        let mut results = bench.results(None, &(fault + "other{ 1\n\0\nnan NaN\nqueue 3\n"));
        assert_fails(results.remove(0), missing, words);
        assert_eq!(results, [Ok(Sample::Level(3 * ONE))]);
    }
    assert_eq!(first_change(&[exposed("queue")], "queue NaN\n"), [Err(Missing::NotANumber)]);
}
