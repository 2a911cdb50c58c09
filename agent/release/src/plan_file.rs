//! Parses rollout plans from TOML. Omitted fields take the protocol's defaults.

pub mod rules;

use std::path::Path;

use groundswell_protocol::trust::plan::Plan;
use toml::de::DeTable;
use toml::{Table, Value};

use crate::disk::read_bounded;
use crate::nearest::nearest;
use crate::problem::Problem;
use crate::text;

const PLAN_FILE_BYTES_MAX: usize = 64 << 10;

const PLAN_FIELDS: [&str; 18] = [
    "ladder",
    "bake_s",
    "stage_s",
    "trial_s",
    "hold_s",
    "hold_permille",
    "stop_permille",
    "revert_spread_s",
    "beacon_ms",
    "probes",
    "order",
    "judge",
    "traffic",
    "traffic_by",
    "keep_old_s",
    "rules",
    "without",
    "objective",
];
const RUNG_FIELDS: [&str; 2] = ["nodes", "permille"];
const ACTION_FIELDS: [&str; 4] = ["http", "tcp", "exec", "process"];
const PROBE_FIELDS: [&str; 9] = [
    "http",
    "tcp",
    "exec",
    "process",
    "initial_delay_ms",
    "period_ms",
    "timeout_ms",
    "success_threshold",
    "failure_threshold",
];

/// A commented template with the default values, and the usual rules.
pub const DEFAULT_PLAN: &str = r#"# How a release goes live. What is left out has the value shown here, except `judge`.

# The waves: how many nodes run the release before the next ones may. `nodes` counts them, `permille`
# is thousandths of the rollout's members, rounded up. The whole fleet is added at the end.
ladder = [
    { nodes = 1 },
    { nodes = 4 },
    { nodes = 16 },
    { permille = 50 },
    { permille = 250 },
    { permille = 500 },
    { permille = 1000 },
]

trial_s = 300          # how long a node's probes must pass before it calls itself healthy
bake_s = 600           # how long a healthy node must stay healthy before it counts
stage_s = 600          # how long an open node may take to begin before another is opened in its place
hold_s = 3600          # how long a rollout may stall before it is stopped

hold_permille = 50     # failed or doubtful thousandths of the open nodes that hold the rollout
stop_permille = 150    # failed thousandths that stop it and send every node back
revert_spread_s = 30   # after a stop, healthy nodes spread their reverts over this time

beacon_ms = 2000       # beacon interval while the rollout is live; a node that misses three counts as silent

order = 1              # the rule that draws the rank order; there is no other yet

# 2 judges by probes and measurements, and needs agent 0.2. 1 judges by probes alone; it applies if this
# line is left out and the plan has no `rules`, `without` or `objective`.
judge = 2

# The usual rules of judge 2. Each applies on the machines that have its metric.
#   stop: error_ratio above 1 % for 2 min, latency_p95 above 5 s for 1 min,
#         failed_probes above 3, memory above 95 % for 1 min
#   warn: cpu above 80 %, memory above 85 %, disk above 85 %, each for 5 min
# A limit of your own replaces the usual one of its metric. To leave some out:
# without = ["cpu", "disk"]   # or ["all"]

# Shares of new connections for the new version on each machine, over its trial. Without them it gets all at once.
# traffic = [5, 25, 100]   # or "blue-green"
# traffic_by = "random"    # or "client": by address
# keep_old_s = 0           # how long the old version runs on after the trial; 300 with blue-green

# What healthy means. Without a probe a node is healthy as long as its process was not restarted.
# One block per probe, with one of http, tcp, exec, process; port 0 or none is the component's own first
# listening socket.
#
# [[probes]]
# http = { path = "/health" }
# initial_delay_ms = 0
# period_ms = 10000
# timeout_ms = 1000
# success_threshold = 1
# failure_threshold = 3
#
# [[probes]]
# exec = { command = ["./bin/check", "--quick"] }
#
# [[probes]]
# tcp = { port = 5432 }
#
# [[probes]]
# process = {}

# What must not get worse. One block per rule, with one of above, below, compare. The built-in metrics are
# error_ratio, latency_p95 (or another percentile), latency_mean, requests, memory, memory_bytes, cpu, disk,
# restarts, connections, probe_latency and failed_probes. Any other name is one of the component's own.
#
# [[rules]]
# metric = "error_ratio"
# above = "0.5%"
# for = "1m"
# then = "stop"            # the machine fails; "hold" opens no more machines, "warn" only shows it
#
# [[rules]]
# metric = "latency_p95"
# compare = true           # with machines that do not have the release yet; "lower" if less is worse
# tolerance = "10%"
#
# [[rules]]
# metric = 'orders_total{state="paid"}'   # of a counter, the rate per second
# below = 2
# then = "hold"
# optional = true          # a machine that never had the metric does not hold the rollout
#
# [[rules]]
# metric = "db_query_duration_seconds"    # a histogram
# quantile = "p99"
# above = "250ms"
#
# [[rules]]
# metric = "backlog"       # with a command or a query, any name
# command = ["./bin/backlog", "--count"]
# above = 1000
# then = "warn"
#
# [[rules]]
# metric = "checkouts"
# query = 'sum(rate(checkouts_total[5m]))'   # PromQL, for the server that agent.toml names
# below = 1

# The share of requests that must succeed. While its error budget is used up, the release does not begin.
#
# [objective]
# target = "99.9%"
# over = "30d"
# wait = true              # false for a release that fixes the errors
"#;

/// The plan that [`DEFAULT_PLAN`] spells out.
pub fn measured_plan() -> Plan {
    Plan { judge: 2, ..Plan::default() }
}

/// Reads and validates a plan file. Unknown fields are errors.
pub fn read(path: &Path) -> Result<Plan, Problem> {
    let what = || format!("cannot use the plan {}", path.display());
    let todo = "see every field and its default with `swell release plan`";
    let bytes = read_bounded(path, PLAN_FILE_BYTES_MAX)?;
    let text = text::decode(bytes).map_err(|why| Problem::bad_input(what(), why.to_string(), todo))?;
    parse(&text).map_err(|why| Problem::bad_input(what(), why, todo))
}

/// Parses and validates a plan.
pub fn parse(text: &str) -> Result<Plan, String> {
    let table: Table = toml::from_str(text).map_err(|error| one_line(&error.to_string()))?;
    check_names(&table).map_err(|mistake| mistake.located_in(text))?;
    rules::check(&table).map_err(|mistake| mistake.located_in(text))?;
    let plan: Plan = toml::from_str(text).map_err(|error| one_line(&error.to_string()))?;
    plan.check().map_err(|bad| bad.to_string())?;
    Ok(plan)
}

/// Where something is written: a field of the plan, an entry of its list, a key in that.
#[derive(Clone, Copy, Default)]
struct Place<'a> {
    field: &'a str,
    entry: Option<usize>,
    key: Option<&'a str>,
}

struct Mistake<'a>(Place<'a>, String);

impl Mistake<'_> {
    fn located_in(self, text: &str) -> String {
        match self.0.offset_in(text).and_then(|offset| text.get(..offset)) {
            Some(before) => format!("line {}: {}", before.matches('\n').count() + 1, self.1),
            None => self.1,
        }
    }
}

impl<'a> Place<'a> {
    fn of(field: &'a str) -> Self {
        Self { field, ..Self::default() }
    }

    /// Of as much of it as is written.
    fn offset_in(self, text: &str) -> Option<usize> {
        let root = DeTable::parse(text).ok()?;
        let (name, value) = root.get_ref().get_key_value(self.field)?;
        let entry = self.entry.and_then(|index| value.get_ref().as_array()?.get(index));
        let inner = entry.unwrap_or(value).get_ref().as_table();
        let key = self.key.and_then(|key| inner?.get_key_value(key));
        let span = key.map(|(key, _)| key.span()).or(entry.map(toml::Spanned::span));
        Some(span.unwrap_or_else(|| name.span()).start)
    }

    /// [`check_fields`] for the table that is written here.
    fn check_fields(self, table: &'a Table, of: &str, known: &[&str]) -> Result<(), Mistake<'a>> {
        let key = unknown_field(table, known);
        check_fields(table, of, known).map_err(|why| Mistake(Self { key, ..self }, why))
    }
}

pub(super) fn one_line(text: &str) -> String {
    let lines: Vec<&str> =
        text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.contains('^')).collect();
    let brackets = "this is a list of tables: write its heading with two brackets, like [[probes]]";
    lines.join(" ").replace("invalid type: map, expected a sequence", brackets)
}

/// Checks field names at every level, because serde accepts unknown fields inside probes.
fn check_names(table: &Table) -> Result<(), Mistake<'_>> {
    let unknown = Place::of(unknown_field(table, &PLAN_FIELDS).unwrap_or_default());
    check_fields(table, "a plan", &PLAN_FIELDS).map_err(|why| Mistake(unknown, why))?;
    check_ladder_fields(table).map_err(|why| Mistake(Place::of("ladder"), why))?;
    for (place, probe) in tables(table, "probes") {
        check_not_misplaced(place, probe, &PROBE_FIELDS)?;
        place.check_fields(probe, "a probe", &PROBE_FIELDS)?;
        let actions: Vec<&str> =
            ACTION_FIELDS.into_iter().filter(|action| probe.contains_key(*action)).collect();
        match actions.as_slice() {
            [action] => check_action(probe, action),
            [] => Err("a probe has none of http, tcp, exec and process".to_owned()),
            several => Err(format!("a probe has {} at once: write one block each", several.join(" and "))),
        }
        .map_err(|why| Mistake(Place { key: actions.first().copied(), ..place }, why))?;
    }
    Ok(())
}

/// In TOML, a line that is appended to a file belongs to its last block.
fn check_not_misplaced<'a>(place: Place<'a>, block: &'a Table, own: &[&str]) -> Result<(), Mistake<'a>> {
    match unknown_field(block, own).filter(|name| PLAN_FIELDS.contains(name)) {
        None => Ok(()),
        Some(name) => Err(Mistake(
            Place { key: Some(name), ..place },
            format!("`{name}` is a field of the plan: move it above the first heading in brackets"),
        )),
    }
}

pub(super) fn check_ladder_fields(table: &Table) -> Result<(), String> {
    let mut rungs = tables(table, "ladder");
    rungs.try_for_each(|(_, rung)| check_fields(rung, "a rung of the ladder", &RUNG_FIELDS))
}

fn check_action(probe: &Table, action: &str) -> Result<(), String> {
    let fields: &[&str] = match action {
        "http" => &["port", "path"],
        "tcp" => &["port"],
        "exec" => &["command"],
        _ => &[],
    };
    match probe.get(action) {
        Some(Value::Table(inner)) => check_fields(inner, &format!("the probe action {action}"), fields),
        _ => Err(format!("the probe action {action} is written as `{action} = {{ … }}`")),
    }
}

fn tables<'a>(table: &'a Table, field: &'a str) -> impl Iterator<Item = (Place<'a>, &'a Table)> {
    let entries = table.get(field).and_then(Value::as_array).into_iter().flatten().enumerate();
    entries.filter_map(move |(index, entry)| {
        Some((Place { entry: Some(index), ..Place::of(field) }, entry.as_table()?))
    })
}

fn unknown_field<'a>(table: &'a Table, known: &[&str]) -> Option<&'a str> {
    table.keys().map(String::as_str).find(|name| !known.contains(name))
}

pub(super) fn check_fields(table: &Table, of: &str, known: &[&str]) -> Result<(), String> {
    let Some(unknown) = unknown_field(table, known) else { return Ok(()) };
    let hint = match nearest(unknown, known) {
        _ if matches!(unknown, "rules" | "objective") => {
            "; it belongs at the top level of plan.toml".to_owned()
        }
        _ if matches!(unknown, "scaling" | "metrics" | "instances") => {
            "; it belongs at the top level of component.toml".to_owned()
        }
        Some(near) => format!("; did you mean `{near}`?"),
        None if known.is_empty() => "; it has no fields".to_owned(),
        None => format!("; its fields are {}", known.join(", ")),
    };
    Err(format!("{of} has no field {unknown:?}{hint}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use groundswell_protocol::trust::plan::Rung;
    use groundswell_protocol::trust::probe::{Probe, ProbeAction};
    use groundswell_protocol::trust::traffic::TrafficBy;
    use proptest::prelude::*;

    #[test]
    fn the_template_is_the_default_plan_with_the_usual_rules() {
        assert_eq!(parse(DEFAULT_PLAN).expect("parses"), measured_plan());
        assert_eq!(parse("").expect("parses"), Plan::default());
    }

    #[test]
    fn field_lists_match_the_plan_struct() {
        let value = Table::try_from(Plan {
            traffic: vec![100],
            traffic_by: TrafficBy::Client,
            keep_old_s: Some(1),
            probes: Vec::new(),
            ..parse(&examples()).expect("parses")
        })
        .expect("a table");
        let mut names: Vec<&str> = value.keys().map(String::as_str).collect();
        let mut known = PLAN_FIELDS.to_vec();
        names.sort_unstable();
        known.sort_unstable();
        assert_eq!(names, known);
        let probe = Probe {
            action: ProbeAction::Process,
            initial_delay_ms: 0,
            period_ms: 1,
            timeout_ms: 1,
            success_threshold: 1,
            failure_threshold: 1,
        };
        for name in serde_json::to_value(probe).expect("json").as_object().expect("object").keys() {
            assert!(PROBE_FIELDS.contains(&name.as_str()), "{name}");
        }
    }

    /// The template's commented examples, without the prose.
    pub(super) fn examples() -> String {
        let is_toml = |line: &&str| {
            line.starts_with('[') || line.split_once(" = ").is_some_and(|(key, _)| !key.contains(' '))
        };
        let lines = DEFAULT_PLAN.lines().filter_map(|line| line.strip_prefix("# ")).filter(is_toml);
        lines.collect::<Vec<_>>().join("\n")
    }

    #[test]
    fn commented_examples_parse() {
        let plan = parse(&examples()).expect("parses");
        assert_eq!((plan.rules.len(), plan.without.len(), plan.objective.is_some()), (6, 2, true));
        let actions: Vec<_> = plan.probes.iter().map(|probe| probe.action.clone()).collect();
        assert_eq!(
            actions,
            [
                ProbeAction::Http { port: 0, path: "/health".to_owned() },
                ProbeAction::Exec { command: vec!["./bin/check".to_owned(), "--quick".to_owned()] },
                ProbeAction::Tcp { port: 5432 },
                ProbeAction::Process,
            ]
        );
    }

    #[test]
    fn given_fields_override_defaults() {
        let plan =
            parse("ladder = [{ nodes = 1 }, { permille = 250 }]\ntrial_s = 2\nbake_s = 0").expect("parses");
        assert_eq!(plan.ladder, [Rung::Nodes(1), Rung::Permille(250)]);
        assert_eq!((plan.trial_s, plan.bake_s, plan.hold_s), (2, 0, 3600));
    }

    #[test]
    fn errors_name_the_mistake_and_suggest_the_nearest_field() {
        for (text, expected) in [
            ("bakes = 3", "did you mean `bake_s`?"),
            ("colour = 3", "its fields are ladder"),
            ("ladder = [{ node = 1 }]", "did you mean `nodes`?"),
            ("[[probes]]\nhttp = { path = \"/\" }\nperiod = 3", "did you mean `period_ms`?"),
            ("[[probes]]\nhttp = { path = \"/\", prot = 3 }", "did you mean `port`?"),
            ("[[probes]]\nperiod_ms = 3", "none of http"),
            ("[[probes]]\nhttp = { path = \"/\" }\ntcp = {}", "http and tcp at once"),
            ("[[probes]]\nhttp = \"/\"", "is written as"),
            ("trial_s = 0", "trial_s"),
            ("trial_s = -1", "trial_s"),
            ("hold_permille = 500", "hold must not exceed stop"),
            ("ladder = []", "rungs"),
            ("judge = 3", "judge"),
            ("\n\nbakes = 3", "line 3: "),
            ("[[probes]]\nprocess = {}\n[[probes]]\nprocess = {}\nperiod = 3", "line 5: "),
            ("[[probes]]\nprocess = {}\ntrial_s = 3", "line 3: `trial_s` is a field of the plan: move it"),
            ("trial_s = ", "TOML"),
            ("[probes]\nprocess = {}", "two brackets, like [[probes]]"),
            ("Trial_S = 3", "did you mean `trial_s`?"),
        ] {
            let why = parse(text).expect_err(text);
            assert!(why.contains(expected), "{text:?} gave {why:?}, which should contain {expected:?}");
            assert!(!why.contains('\n'), "{why:?} is one line");
        }
    }

    proptest! {
        #[test]
        fn arbitrary_text_never_panics(text in ".{0,200}") {
            let _ = parse(&text);
        }
    }
}
