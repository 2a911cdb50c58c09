//! Reads plan files, and names the line of each mistake. What their fields mean is defined in the protocol.

mod checks;
pub mod estimate;
mod fleet;
#[cfg(test)]
mod fleet_tests;
pub mod gates;
pub mod rules;
pub mod template;
pub mod time_zones;
pub(crate) mod words;

use std::path::{Path, PathBuf};

use groundswell_protocol::trust::plan::written::WrittenPlan;
use groundswell_protocol::trust::plan::{JUDGE_BY_OLD, Plan};
use groundswell_protocol::trust::schedule::written::read_fixed_zone;
use toml::de::DeTable;
use toml::{Table, Value};

use crate::diagnostics::describe_type_mismatch;
use crate::disk::read_bounded;
use crate::fields::{check_fields, unknown_field};
use crate::nearest::nearest;
use crate::problem::Problem;
use crate::text;

pub use estimate::{estimate, fitting_expiry};
pub use fleet::{
    Fleet, boot_warnings, default_boot_plan, default_deploy_plan, default_plan, default_removal_plan,
    default_settings_plan, lengthen_trial_for_probe,
};

const PLAN_FILE_BYTES_MAX: usize = 64 << 10;

const PLAN_FIELDS: [&str; 33] = [
    "preset",
    "waves",
    "trial",
    "enough",
    "whole_waves",
    "bake",
    "stage",
    "hold",
    "busy",
    "revert_spread",
    "window",
    "start",
    "blackout",
    "time_zone",
    "zone_times",
    "rings",
    "approve",
    "soak",
    "ring",
    "unavailable",
    "lane",
    "hold_permille",
    "stop_permille",
    "beacon_ms",
    "probes",
    "judge",
    "allow_refusals",
    "traffic",
    "traffic_by",
    "keep_old",
    "rules",
    "without",
    "objective",
];
/// As a plan is serialised. They are read too, and only suggested for a near miss.
const SERIALISED_FIELDS: [&str; 10] = [
    "ladder",
    "trial_s",
    "bake_s",
    "stage_s",
    "hold_s",
    "busy_s",
    "revert_spread_s",
    "keep_old_s",
    "order",
    "schedule",
];
const RING_FIELDS: [&str; 5] = ["soak", "check", "check_timeout", "approve", "window"];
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

/// Fields, and what other tools call them.
const FIELD_SYNONYMS: [(&str, &[&str]); 7] = [
    ("preset", &["strategy"]),
    ("waves", &["steps", "batches"]),
    ("time_zone", &["tz"]),
    ("blackout", &["freeze", "holidays"]),
    ("approve", &["approvals", "manual"]),
    ("unavailable", &["max_unavailable", "maxUnavailable", "budget"]),
    ("lane", &["priority"]),
];

/// The default plan of a large fleet, with the usual rules.
pub fn measured_plan() -> Plan {
    Plan { judge: JUDGE_BY_OLD, ..Plan::default() }
}

/// A valid plan, and the text that later checks name lines of.
#[derive(Clone, Debug)]
pub struct PlanFile {
    pub plan: Plan,
    pub path: PathBuf,
    text: String,
}

impl PlanFile {
    /// Unknown fields are errors.
    pub fn read(path: &Path) -> Result<Self, Problem> {
        let what = || format!("cannot use the plan {}", path.display());
        let todo = "see every field and its default with `swell release plan`";
        let bytes = read_bounded(path, PLAN_FILE_BYTES_MAX)?;
        let text = text::decode(bytes).map_err(|why| Problem::bad_input(what(), why.to_string(), todo))?;
        let plan = parse(&text).map_err(|why| Problem::bad_input(what(), why, todo))?;
        Ok(Self { plan, path: path.to_owned(), text })
    }

    /// Whether it leaves open if the usual rules apply. They do then wherever they would without a plan.
    pub fn leaves_rules_open(&self) -> bool {
        !self.plan.is_measured() && self.text.parse::<Table>().is_ok_and(|table| !table.contains_key("judge"))
    }
}

/// Parses and validates a plan, and looks up its time zones.
pub fn parse(text: &str) -> Result<Plan, String> {
    let table: Table = toml::from_str(text).map_err(|error| describe_syntax_error(&error, text))?;
    check_names(&table).map_err(|mistake| mistake.located_in(text))?;
    rules::check(&table).map_err(|mistake| mistake.located_in(text))?;
    let written: WrittenPlan = toml::from_str(text).map_err(|error| describe_wrong_type(&error, text))?;
    let mut plan = written.into_plan(&time_zones::find).map_err(|mistake| {
        let key = |index| mistake.path.get(index).map(String::as_str);
        let place =
            Place { field: key(0).unwrap_or_default(), entry: mistake.entry, key: key(1), inner: key(2) };
        Mistake(place, mistake.to_string()).located_in(text)
    })?;
    if table.contains_key("schedule") {
        // Signers see only the names of time zones, so a serialised plan's own tables do not count.
        for zone in &mut plan.schedule.time_zones {
            *zone = read_fixed_zone(&zone.name).map_or_else(|| time_zones::find(&zone.name), Ok)?;
        }
    }
    plan.check().map_err(|bad| bad.to_string())?;
    Ok(plan)
}

fn line_of<'a>(error: &toml::de::Error, text: &'a str) -> &'a str {
    let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
    text.lines().nth(before.matches('\n').count()).unwrap_or_default().trim_start()
}

fn describe_wrong_type(error: &toml::de::Error, text: &str) -> String {
    let mut why = one_line(&error.to_string());
    if let Some(plain) = describe_type_mismatch(error.message()) {
        why = why.replace(error.message(), &plain);
    }
    let (field, value) = line_of(error, text).split_once('=').unwrap_or_default();
    let in_words = if field.trim() == "ladder" { Some("waves") } else { field.trim().strip_suffix("_s") };
    match in_words.filter(|_| value.contains(['"', '\''])) {
        Some(field) => format!("{why}; for a value in words, call the field `{field}`"),
        None => why,
    }
}

fn describe_syntax_error(error: &toml::de::Error, text: &str) -> String {
    let line = line_of(error, text);
    let is_unquoted = line.split_once('=').is_some_and(|(_, value)| !value.contains(['"', '\'']));
    let hint = match line {
        _ if line.starts_with("[rings.") => "; a ring's heading is [ring.NAME], without the s",
        _ if line.contains(['“', '”', '„', '‘', '’']) => "; write straight quotes (\")",
        _ if line.contains(|letter: char| letter.is_whitespace() && !letter.is_ascii()) => {
            "; the line has a space that is not ASCII: type it anew"
        }
        _ if is_unquoted => "; times, shares and names stand in quotes, like trial = \"5 min\"",
        _ => "",
    };
    format!("{}{hint}", one_line(&error.to_string()))
}

/// Where something is written: a field of the plan, an entry of its list, a key in that, and a key below that.
#[derive(Clone, Copy, Default)]
struct Place<'a> {
    field: &'a str,
    entry: Option<usize>,
    key: Option<&'a str>,
    inner: Option<&'a str>,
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
        let key = self.key.and_then(|key| entry.unwrap_or(value).get_ref().as_table()?.get_key_value(key));
        let inner = self.inner.and_then(|inner| key?.1.get_ref().as_table()?.get_key_value(inner));
        let span = inner.or(key).map(|(key, _)| key.span()).or(entry.map(toml::Spanned::span));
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
    if let Some(name) = table.keys().find(|name| !is_plan_field(name)) {
        return Err(Mistake(Place::of(name), format!("a plan has no field {name:?}; {}", field_hint(name))));
    }
    for (name, ring) in table.get("ring").and_then(Value::as_table).into_iter().flatten() {
        let Some(ring) = ring.as_table() else { continue };
        let place = Place { key: Some(name), inner: unknown_field(ring, &RING_FIELDS), ..Place::of("ring") };
        check_not_misplaced(place, ring, &RING_FIELDS).map_err(|mistake| Mistake(place, mistake.1))?;
        check_fields(ring, "a ring", &RING_FIELDS).map_err(|why| Mistake(place, why))?;
    }
    if let Some(budgets) = table.get("unavailable").and_then(Value::as_table) {
        check_not_misplaced(Place::of("unavailable"), budgets, &["zone", "fleet"])?;
        Place::of("unavailable").check_fields(budgets, "`unavailable`", &["zone", "fleet"])?;
    }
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

fn is_plan_field(name: &str) -> bool {
    PLAN_FIELDS.contains(&name) || SERIALISED_FIELDS.contains(&name)
}

fn field_hint(name: &str) -> String {
    let synonym = FIELD_SYNONYMS.iter().find(|(_, others)| others.contains(&name)).map(|(field, _)| *field);
    match synonym.or_else(|| nearest(name, &[&PLAN_FIELDS[..], &SERIALISED_FIELDS].concat())) {
        _ if RING_FIELDS.contains(&name) => {
            "it belongs under a ring's heading, like [ring.staging]".to_owned()
        }
        _ if matches!(name, "scaling" | "metrics" | "instances") => {
            "it belongs at the top level of component.toml".to_owned()
        }
        _ if matches!(name, "shadow" | "ab" | "drift" | "validation") => {
            "it belongs under [model] in component.toml".to_owned()
        }
        Some(near) => format!("did you mean `{near}`?"),
        None => format!("its fields are {}", PLAN_FIELDS.join(", ")),
    }
}

/// In TOML, a line that is appended to a file belongs to its last block.
fn check_not_misplaced<'a>(place: Place<'a>, block: &'a Table, own: &[&str]) -> Result<(), Mistake<'a>> {
    match unknown_field(block, own).filter(|name| is_plan_field(name)) {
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

#[cfg(test)]
mod tests {
    use super::*;
    use groundswell_protocol::trust::plan::Rung;
    use groundswell_protocol::trust::plan::preset::Preset;
    use groundswell_protocol::trust::probe::{Probe, ProbeAction};
    use proptest::prelude::*;

    pub(super) fn default_template() -> String {
        template::of_default(&measured_plan(), "")
    }

    #[test]
    fn templates_mean_their_plans() {
        assert_eq!(parse(&default_template()), Ok(measured_plan()));
        assert_eq!(parse(""), Ok(Plan::default()));
        let small = default_plan(&Fleet::of_size(5), true);
        assert_eq!(parse(&template::of_default(&small, "")), Ok(small));
        for preset in Preset::ALL {
            assert_eq!(parse(&template::of_preset(preset)), Ok(preset.plan()));
        }
    }

    #[test]
    fn field_lists_match_the_written_plan() {
        let why = toml::from_str::<WrittenPlan>("x = 1").unwrap_err().message().to_owned();
        let mut names: Vec<&str> = why.split('`').skip(3).step_by(2).collect();
        let mut known = [&PLAN_FIELDS[..], &SERIALISED_FIELDS].concat();
        names.sort_unstable();
        known.sort_unstable();
        assert_eq!(names, known);
        let shown = default_template();
        let seldom_set = ["hold_permille", "stop_permille", "beacon_ms", "whole_waves", "allow_refusals"];
        for field in PLAN_FIELDS.into_iter().filter(|field| !seldom_set.contains(field)) {
            assert!(
                shown.contains(&format!("{field} = ")) || shown.contains(&format!("[{field}")),
                "{field}"
            );
        }
        let probe = Probe {
            action: ProbeAction::Process,
            initial_delay_ms: 0,
            period_ms: 1,
            timeout_ms: 1,
            success_threshold: 1,
            failure_threshold: 1,
            headers: Vec::new(),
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
        let template = default_template();
        let lines = template.lines().filter_map(|line| line.strip_prefix("# ")).filter(is_toml);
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
            ("bakes = 3", "did you mean `bake`?"),
            ("trial_s = '5 min'", "call the field `trial`"),
            ("ladder = ['5%']", "call the field `waves`"),
            ("hold_permille = '60'", "without quotes"),
            ("trial\u{a0}= '1m'", "not ASCII"),
            ("priority = 'high'", "did you mean `lane`?"),
            ("check = ['x']", "like [ring.staging]"),
            ("trial = 5 min", "stand in quotes"),
            ("rings = ['a', 'b']\n[rings.a]", "without the s"),
            (
                "rings = ['a', 'b']\n[ring.a]\nsaok = '1h'",
                "line 3: a ring has no field \"saok\"; did you mean `soak`?",
            ),
            ("rings = ['a', 'b']\n[ring.a]\n\nlane = 'low'", "line 4: `lane` is a field of the plan"),
            ("trial = '1m'\ntrial_s = 60", "line 2: `trial_s`: it sets the same as `trial`"),
            ("colour = 3", "its fields are preset"),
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
            ("judge = 4", "judge"),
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
