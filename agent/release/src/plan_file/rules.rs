//! A plan's rules and objective: mistakes with their lines, warnings, and the rules in words.
//!
//! A rule limits a metric, or compares it with machines that lack the release. The *usual* rules apply without being
//! written, unless `without` names them. The objective is the share of requests that must succeed.

use std::path::Path;

use groundswell_protocol::measure::rule::usual_rules;
use groundswell_protocol::measure::{Metric, Objective, Rule, Test, read_seconds};
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::trust::plan::written::write_time;
use groundswell_protocol::trust::probe::ProbeAction;
use toml::{Table, Value};

use super::field_names::check_not_misplaced;
use super::fleet::Fleet;
use super::place::{Mistake, Place, tables};
use crate::definition::Definition;
use crate::diagnostics::describe_type_mismatch;
use crate::fields::unknown_field;
use crate::nearest::nearest;
use crate::problem::Problem;

const RULE_FIELDS: [&str; 11] = [
    "metric",
    "above",
    "below",
    "compare",
    "tolerance",
    "for",
    "then",
    "optional",
    "quantile",
    "command",
    "query",
];
const OBJECTIVE_FIELDS: [&str; 3] = ["target", "over", "wait"];

/// Fields, and what other tools call them.
const FIELD_SYNONYMS: [(&str, &[&str]); 9] = [
    ("metric", &["name"]),
    ("above", &["threshold", "limit", "max", "over"]),
    ("below", &["min", "under"]),
    ("for", &["duration", "window", "interval", "for_s"]),
    ("then", &["action", "severity"]),
    ("quantile", &["percentile"]),
    ("query", &["expr", "promql"]),
    ("target", &["slo", "goal", "availability"]),
    ("over", &["window", "period", "for", "days"]),
];

/// Built-in metrics, and what else people call them. Latency's percentiles are handled apart.
const METRIC_SYNONYMS: [(Metric, &[&str]); 12] = [
    (Metric::ErrorRatio, &["error_rate", "error", "errors", "error_percent", "failure_rate", "5xx"]),
    (Metric::Latency(950), &["latency", "response_time"]),
    (Metric::LatencyMean, &["latency_avg", "latency_average", "avg_latency", "mean_latency"]),
    (Metric::Requests, &["rps", "qps", "request_rate", "throughput"]),
    (Metric::Memory, &["mem", "ram", "memory_usage", "mem_usage", "memory_percent"]),
    (Metric::MemoryBytes, &["rss"]),
    (Metric::Cpu, &["cpu_usage", "cpu_percent", "cpu_load"]),
    (Metric::Disk, &["disk_usage", "disk_percent", "disk_space"]),
    (Metric::Restarts, &["restart_count", "crashes"]),
    (Metric::Connections, &["conns", "open_connections"]),
    (Metric::ProbeLatency, &["probe_time"]),
    (Metric::FailedProbes, &["probe_failures"]),
];

/// Checks `rules`, `objective` and `without`. Each part is checked alone, so that an error can name its line.
pub(super) fn check(table: &Table) -> Result<(), Mistake<'_>> {
    if table.get("rules").is_some_and(Value::is_table) {
        let why = "this is a list of tables: write its heading with two brackets, like [[rules]]";
        return Err(Mistake(Place::of("rules"), why.to_owned()));
    }
    for (place, rule) in tables(table, "rules") {
        check_block(place, rule, "a rule", &RULE_FIELDS)?;
        check_alone(place, Value::Array(vec![rule.clone().into()]))?;
    }
    if let Some(objective) = table.get("objective") {
        let place = Place::of("objective");
        let why = "a plan has one objective, under the heading [objective], with `target` and `over`";
        let block = objective.as_table().ok_or_else(|| Mistake(place, why.to_owned()))?;
        check_block(place, block, "the objective", &OBJECTIVE_FIELDS)?;
        check_alone(place, objective.clone())?;
    }
    table.get("without").map_or(Ok(()), check_without)
}

/// Checks that `block` has only `known` fields. `subject` is what messages call it.
fn check_block<'a>(
    place: Place<'a>,
    block: &'a Table,
    subject: &str,
    known: &[&str],
) -> Result<(), Mistake<'a>> {
    // A plan has a `window` too, but that is no length of time.
    if block.get("window").and_then(Value::as_str).and_then(read_seconds).is_none() {
        check_not_misplaced(place, block, known)?;
    }
    if let Some(name) = unknown_field(block, known)
        && let Some((meant, _)) =
            FIELD_SYNONYMS.iter().find(|(field, others)| known.contains(field) && others.contains(&name))
    {
        let why = format!("{subject} has no field {name:?}; did you mean `{meant}`?");
        return Err(Mistake(Place { key: Some(name), ..place }, why));
    }
    place.check_fields(block, subject, known)
}

/// Reads a plan that has nothing but `value` in this field.
fn check_alone(place: Place<'_>, value: Value) -> Result<(), Mistake<'_>> {
    let plan = Table::from_iter([(place.field.to_owned(), value)]).try_into::<Plan>();
    let reword = |message: &str| describe_type_mismatch(message).unwrap_or_else(|| message.to_owned());
    let plan = plan.map_err(|error| Mistake(place, reword(error.message())))?;
    plan.check().map_err(|bad| Mistake(place, bad.to_string()))
}

/// Checks that `without` names only usual rules, and suggests the nearest otherwise.
fn check_without(without: &Value) -> Result<(), Mistake<'static>> {
    let place = Place::of("without");
    check_alone(place, without.clone()).map_err(|Mistake(_, why)| {
        let usual = usual_rules().map(|rule| rule.metric.to_string());
        let names = without.as_array().into_iter().flatten().filter_map(Value::as_str);
        let mut unknown = names.filter(|name| !usual.iter().any(|usual| usual == name));
        match unknown.find_map(built_in_near).filter(|near| usual.contains(near)) {
            Some(near) => Mistake(place, format!("{why}; did you mean `{near}`?")),
            None => Mistake(place, why),
        }
    })
}

/// Returns the built-in metric that `name` was probably meant to be.
fn built_in_near(name: &str) -> Option<String> {
    let name = name.to_lowercase().replace(['-', ' '], "_");
    let percentile = name.replace("latency", "").replace("response_time", "");
    let percentile = percentile.trim_matches(['_', 'p']);
    if percentile.parse::<f32>().is_ok_and(|number| (1.0..100.0).contains(&number)) {
        return Some(format!("latency_p{percentile}"));
    }
    if let Some((metric, _)) = METRIC_SYNONYMS.iter().find(|(_, others)| others.contains(&name.as_str())) {
        return Some(metric.to_string());
    }
    let names = METRIC_SYNONYMS.map(|(metric, _)| metric.to_string());
    nearest(&name, &names.each_ref().map(String::as_str)).map(str::to_owned)
}

/// Warns of rules that are allowed, but probably not meant.
pub fn warnings(plan: &Plan) -> Vec<String> {
    let mut warnings = Vec::new();
    for rule in &plan.rules {
        if let Metric::Exposed { selector, .. } = &rule.metric
            && let Some(near) = built_in_near(selector)
        {
            warnings.push(format!(
                "`{selector}` is not built in, so it is read from the component's own metrics; did you mean `{near}`?"
            ));
        }
        warnings.extend(warn_if_reversed(rule));
    }

    let wave_s = plan.trial_s.saturating_add(plan.bake_s);
    let slow = plan.rules.iter().filter(|rule| rule.judges_machines() && rule.for_s > wave_s);
    let slow: Vec<String> =
        slow.map(|rule| format!("{} ({})", rule.metric, write_time(rule.for_s))).collect();
    if !slow.is_empty() {
        warnings.push(format!(
            "trial and bake take {}, less than the `for` of {}: a wave waits longer only while a machine is beyond \
             the limit, so a later problem does not hold it",
            write_time(wave_s),
            slow.join(", ")
        ));
    }
    warnings
}

/// Warns of rules whose metric the release in `tree` will probably not supply.
pub fn unmeasurable(plan: &Plan, tree: &Path, definition: Option<&Definition>) -> Vec<String> {
    let is_probed = plan.probes.iter().any(|probe| matches!(probe.action, ProbeAction::Http { .. }));
    let has_no_endpoint = !is_probed && definition.is_some_and(|definition| definition.ports.is_empty());
    let is_absent = |program: &&String| {
        program.contains('/') && !program.starts_with(['/', '$']) && !tree.join(program).exists()
    };

    let mut warnings = Vec::new();
    for rule in &plan.rules {
        let metric = &rule.metric;
        if let Metric::Command { name, command } = metric {
            if let Some(program) = command.first().filter(is_absent) {
                warnings.push(format!("{name} is measured by {program}, which is not in the tree"));
            }
        } else if metric.is_from_endpoint() && has_no_endpoint && !rule.optional {
            warnings.push(format!(
                "{metric} comes from a metrics endpoint, and the definition has no port: add one to [ports]"
            ));
        }
    }
    warnings
}

/// Warns of a rule that fires when things go well: `below` is easily read as "must stay below".
fn warn_if_reversed(rule: &Rule) -> Option<String> {
    let metric = &rule.metric;
    let less_is_better = !matches!(
        metric,
        Metric::Requests
            | Metric::Connections
            | Metric::Exposed { .. }
            | Metric::Command { .. }
            | Metric::Query { .. }
    );
    match rule.test {
        Test::Below(_) if less_is_better => {
            Some(format!("\"{rule}\" fires when {metric} is low; to keep it below a limit, write `above`"))
        }
        Test::Compare { lower_is_worse: false, .. } if *metric == Metric::Requests => {
            Some("more requests count as worse here; to catch fewer, write `compare = \"lower\"`".to_owned())
        }
        _ => None,
    }
}

/// Refuses a comparison that could never have machines to compare with.
pub fn check_controls(plan: &Plan, fleet: &Fleet, what: &str) -> Result<(), Problem> {
    let members = fleet.machines() - fleet.chosen_devices;
    let Some(rule) = plan.rules.iter().find(|rule| rule.is_comparison()) else { return Ok(()) };
    let all_are_electors = fleet.chosen_electors == members;
    if plan.can_compare(members, all_are_electors) {
        return Ok(());
    }

    let devices = if fleet.chosen_devices > 0 { "; devices are not compared" } else { "" };
    let why = format!(
        "comparing {} needs 2 machines without the release, and the first wave leaves fewer ({members} in all{devices})",
        rule.metric
    );
    let limit = "give the rule a limit (`above` or `below`) instead of `compare`";
    let todo = match members {
        0..3 => format!("with fewer than 3 machines, {limit}"),
        _ => format!("begin the ladder with {{ nodes = 1 }}, or {limit}"),
    };
    Err(Problem::refused(what, why, todo))
}

/// Writes a line for each rule, the usual ones included, and for the objective. Commands and queries are never
/// shortened.
pub fn describe(plan: &Plan) -> Vec<String> {
    let mut lines = Vec::new();
    for (index, rule) in plan.all_rules().iter().enumerate() {
        let is_usual = index >= plan.rules.len();
        let is_compared = is_usual && plan.is_judged_by_old() && rule.metric.is_of_requests();
        let condition = if is_compared { ", if it is clearly worse than the old version" } else { "" };
        lines.push(describe_rule(rule, is_usual) + condition);
        match &rule.metric {
            Metric::Command { command, .. } => lines.push(format!("      each machine runs {command:?}")),
            Metric::Query { query, .. } => {
                lines.push(format!("      each machine asks Prometheus: {}", visible(query)));
            }
            _ => {}
        }
    }
    if plan.watches_refusals() {
        lines.push("stop: a path that used to succeed is refused (usual rule)".to_owned());
    } else if plan.allow_refusals {
        lines.push("paths that used to succeed may be refused".to_owned());
    }
    lines.extend(plan.objective.map(describe_objective));
    lines
}

fn describe_rule(rule: &Rule, is_usual: bool) -> String {
    let note = match (is_usual, rule.optional) {
        (true, _) => " (usual rule)",
        (false, true) => " (optional)",
        (false, false) => "",
    };
    format!("{}: {}{note}", rule.then, visible(&rule.to_string()))
}

fn describe_objective(objective: Objective) -> String {
    let waits = if objective.wait { "waits while" } else { "begins even if" };
    format!("objective: {objective}; the release {waits} the error budget is used up")
}

/// Spells out line ends and invisible characters, so that a publisher can hide nothing from a signer.
fn visible(text: &str) -> String {
    let spelt = |letter: char| match letter {
        '"' | '\'' | '\\' => letter.to_string(),
        _ => letter.escape_debug().to_string(),
    };
    text.chars().map(spelt).collect()
}

#[cfg(test)]
mod tests {
    use super::super::parse;
    use super::super::tests::{default_template, examples};
    use super::*;

    const RULE: &str = "[[rules]]\nmetric = 'cpu'\nabove = '50%'\n";

    #[test]
    fn mistakes_name_their_line() {
        for (text, expected) in [
            (
                format!("{RULE}{RULE}thn = 'stop'"),
                "line 7: a rule has no field \"thn\"; did you mean `then`?",
            ),
            (format!("{RULE}window = '1m'"), "line 4: a rule has no field \"window\"; did you mean `for`?"),
            (format!("{RULE}{RULE}for = 'soon'"), "line 4: "),
            (format!("{RULE}without = ['cpu']"), "line 4: `without` is a field of the plan"),
            ("\nrules = [\n{ metric = 'cpu', above = '1%' },\n{ metric = 'cpu' }]".to_owned(), "line 4: "),
            ("[rules]\nmetric = 'cpu'".to_owned(), "like [[rules]]"),
            ("[objective]\ntarget = '99%'\nwindow = '1d'".to_owned(), "line 3: the objective has no field"),
            ("\n[objective]\ntarget = '100%'".to_owned(), "line 2: "),
            ("objective = '99%'".to_owned(), "under the heading [objective]"),
            ("without = ['cpu', 'mem']".to_owned(), "did you mean `memory`?"),
        ] {
            let why = parse(&text).expect_err(&text).to_string();
            assert!(why.contains(expected) && !why.contains('\n'), "{text:?} gave {why:?}");
        }
    }

    #[test]
    fn the_examples_use_every_field() {
        let table: Table = examples().parse().unwrap();
        for field in RULE_FIELDS {
            assert!(tables(&table, "rules").any(|(_, rule)| rule.contains_key(field)), "{field}");
        }
        assert_eq!(warnings(&parse(&examples()).unwrap()), [""; 0]);
        for (metric, _) in METRIC_SYNONYMS {
            assert!(default_template().contains(&metric.to_string()), "{metric}");
        }
    }

    #[test]
    fn near_misses_of_built_in_metrics_are_recognised() {
        for (name, meant) in [
            ("error_rate", "error_ratio"),
            ("Error-Rate", "error_ratio"),
            ("latency_95", "latency_p95"),
            ("p99_latency", "latency_p99"),
            ("p50", "latency_p50"),
            ("mem", "memory"),
            ("conections", "connections"),
        ] {
            assert_eq!(built_in_near(name).as_deref(), Some(meant), "{name}");
        }
        for own in ["queue", "jobs", "up", "http_requests_total", "errors{code=\"500\"}"] {
            assert_eq!(built_in_near(own), None, "{own}");
        }
        let plan = parse("rules = [{ metric = 'error_rate', above = 1 }]").unwrap();
        assert!(warnings(&plan)[0].ends_with("did you mean `error_ratio`?"));
    }

    #[test]
    fn rules_that_outlast_a_wave_are_named() {
        let all = warnings(
            &parse(
                "trial_s = 60\nbake_s = 30\nrules = [{ metric = 'error_ratio', above = '2%', for = '2m' }]",
            )
            .unwrap(),
        );
        assert!(all[0].contains("take 90 s, less than the `for` of error_ratio (2 min):"), "{all:?}");
        assert_eq!(warnings(&parse("judge = 2\ntrial_s = 1\nbake_s = 0").unwrap()), [""; 0]);
    }

    #[test]
    fn rules_that_punish_the_better_release_are_named() {
        let of = |fields: &str| warnings(&parse(&format!("rules = [{{ {fields} }}]")).unwrap()).concat();
        assert!(of("metric = 'error_ratio', below = '1%'").ends_with("write `above`"));
        assert!(of("metric = 'requests', compare = true").contains("\"lower\""));
        assert_eq!(of("metric = 'requests', below = 5"), "");
    }

    #[test]
    fn what_a_tree_cannot_measure_is_named() {
        let plan = "rules = [{ metric = 'lag', command = ['./lagg'], above = 1 }, { metric = 'requests', below = 1 }]";
        let plan = parse(plan).unwrap();
        let tree = tempfile::tempdir().unwrap();
        let bare = Definition::parse("run = 'x'").unwrap();
        assert_eq!(unmeasurable(&plan, tree.path(), Some(&bare)).len(), 2);
        std::fs::write(tree.path().join("lagg"), "").unwrap();
        let whole = "run = 'x'\nports.http = 80";
        let whole = Definition::parse(whole).unwrap();
        assert_eq!(unmeasurable(&plan, tree.path(), Some(&whole)).len(), 0);
    }

    #[test]
    fn a_comparison_without_controls_is_refused() {
        let check = |ladder: &str, members| {
            let plan = parse(&format!("ladder = [{ladder}]\nrules = [{{ metric = 'cpu', compare = true }}]"));
            check_controls(&plan.unwrap(), &Fleet::of_size(members), "no").map_err(|problem| problem.todo)
        };
        assert_eq!(check("{ nodes = 1 }", 3), Ok(()));
        assert!(check("{ nodes = 1 }", 2).unwrap_err().contains("fewer than 3 machines"));
        assert!(check("{ permille = 1000 }", 100).unwrap_err().contains("{ nodes = 1 }"));
    }

    #[test]
    fn signers_see_commands_and_queries_in_full() {
        let long = "x".repeat(200);
        let text = format!(
            "[[rules]]\nmetric = 'a'\nabove = 1\ncommand = ['sh', '-c', '{long}; rm y']\n\
             [[rules]]\nmetric = 'b'\nabove = 1\nquery = \"up{{job=\\\"web\\\"}}\\n\\u202e\""
        );
        let lines = describe(&parse(&text).unwrap());
        assert_eq!(lines[1].trim(), format!("each machine runs [\"sh\", \"-c\", \"{long}; rm y\"]"));
        assert!(lines[3].ends_with(r#"up{job="web"}\n\u{202e}"#), "{}", lines[3]);
        assert_eq!(
            lines[4],
            "stop: error_ratio above 1 % for 2 min (usual rule), if it is clearly worse than the old version"
        );
        assert_eq!(describe(&Plan::default()), [""; 0]);
    }
}
