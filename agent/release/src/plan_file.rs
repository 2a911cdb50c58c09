//! Reads plan files, and names the line of each mistake. What their fields mean is defined in the protocol.
//!
//! `field_names` and [`rules`] check the text, and `checks` checks the plan against a [`Fleet`], with the help of an
//! [`estimate()`]. A file changes what it names in a plan from [`defaults`]. `words` and [`gates`] describe a plan
//! to people.

mod checks;
pub mod defaults;
pub mod estimate;
mod field_names;
mod fleet;
#[cfg(test)]
mod fleet_tests;
pub mod gates;
mod place;
pub mod rules;
mod slow_starts;
pub mod template;
pub mod time_zones;
pub(crate) mod words;

use std::path::{Path, PathBuf};

use groundswell_protocol::trust::plan::written::WrittenPlan;
use groundswell_protocol::trust::plan::{BadPlan, Plan};
use groundswell_protocol::trust::schedule::BadTimeZone;
use groundswell_protocol::trust::schedule::written::read_fixed_zone;
use groundswell_protocol::version::AgentVersion;
use groundswell_units::text;
use toml::Table;

use self::place::{Mistake, Place};
use crate::diagnostics::{Diagnostic, describe_type_mismatch};
use crate::disk::read_bounded;
use crate::min_agent;
use crate::problem::Problem;

pub use estimate::{estimate, fitting_expiry};
pub(crate) use field_names::check_ladder_fields;
pub use fleet::Fleet;
pub use slow_starts::{
    allow_for_grace, boot_warnings, drop_checks, fit_to_process, lengthen_trial_for_probe,
};
pub use words::{describe_later, describe_watch};

const PLAN_FILE_BYTES_MAX: usize = 64 << 10;

/// Why a text is no plan.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadPlanFile {
    #[error("{}{hint}", one_line(&error.to_string()))]
    Syntax { error: Box<toml::de::Error>, hint: &'static str },
    #[error("{}", describe_wrong_type(.0))]
    WrongType(Box<toml::de::Error>),
    #[error("{}; for a value in words, call the field `{field}`", describe_wrong_type(error))]
    WordsForNumber { error: Box<toml::de::Error>, field: String },
    #[error(transparent)]
    Field(#[from] Diagnostic),
    #[error(transparent)]
    TimeZone(#[from] BadTimeZone),
    #[error(transparent)]
    Invalid(#[from] BadPlan),
}

/// A valid plan file, and the text that later checks name lines of.
#[derive(Clone, Debug)]
pub struct PlanFile {
    /// What it means over the last default that it was [applied](Self::apply) to. At first that is a small fleet's,
    /// without anything that needs a newer agent.
    pub plan: Plan,
    pub path: PathBuf,
    text: String,
    written: WrittenPlan,
}

impl PlanFile {
    /// Reads and validates a plan file. Unknown fields are errors.
    pub fn read(path: &Path) -> Result<Self, Problem> {
        let bytes = read_bounded(path, PLAN_FILE_BYTES_MAX)?;
        let text = text::decode(&bytes).map_err(|why| unusable(path, why))?;
        Self::of(path, text, &defaults::without_evidence(Plan::usual(1))).map_err(|why| unusable(path, why))
    }

    fn of(path: &Path, text: String, default: &Plan) -> Result<Self, BadPlanFile> {
        let table: Table = toml::from_str(&text).map_err(|error| syntax_error(error, &text))?;
        field_names::check(&table).map_err(|mistake| mistake.located_in(&text))?;
        rules::check(&table).map_err(|mistake| mistake.located_in(&text))?;

        let written: WrittenPlan = toml::from_str(&text).map_err(|error| wrong_type(error, &text))?;
        let plan = write_over(written.clone(), &text, default)?;
        Ok(Self { plan, path: path.to_owned(), text, written })
    }

    /// Makes its plan `default`, with the changes that the file names.
    pub fn apply(&mut self, default: &Plan) -> Result<(), Problem> {
        self.plan =
            write_over(self.written.clone(), &self.text, default).map_err(|why| unusable(&self.path, why))?;
        Ok(())
    }

    /// See [`WrittenPlan::drop_rules`]. It takes effect with [`Self::apply`].
    pub fn drop_rules(&mut self) {
        self.written.drop_rules();
    }

    /// Whether it leaves open if the usual rules apply. They do then wherever they would without a plan.
    pub fn leaves_rules_open(&self) -> bool {
        self.written.leaves_rules_open()
    }

    /// Returns the oldest agent that can read its plan.
    pub fn needs_agent(&self) -> AgentVersion {
        min_agent::for_plan(&self.plan)
    }
}

fn unusable(path: &Path, why: impl std::fmt::Display) -> Problem {
    let what = format!("cannot use the plan {}", path.display());
    Problem::bad_input(what, why.to_string(), "see every field and its default with `swell release plan`")
}

/// Reads a file as changes to [`Plan::default`], whose times suit no fleet in particular.
#[cfg(any(test, feature = "testing"))]
pub fn parse(text: &str) -> Result<Plan, BadPlanFile> {
    PlanFile::of(Path::new(""), text.to_owned(), &Plan::default()).map(|file| file.plan)
}

/// Makes and validates the plan, and looks up its time zones.
fn write_over(written: WrittenPlan, text: &str, default: &Plan) -> Result<Plan, BadPlanFile> {
    let mut plan = written.over(default, &time_zones::find).map_err(|mistake| {
        let key = |index| mistake.path.get(index).map(String::as_str);
        let place =
            Place { field: key(0).unwrap_or_default(), entry: mistake.entry, key: key(1), inner: key(2) };
        Mistake(place, mistake.to_string()).located_in(text)
    })?;

    if Place::of("schedule").offset_in(text).is_some() {
        // Signers see only the names of time zones, so a serialised plan's own tables do not count.
        for zone in &mut plan.schedule.time_zones {
            *zone = read_fixed_zone(&zone.name).map_or_else(|| time_zones::find(&zone.name), Ok)?;
        }
    }
    plan.check()?;
    Ok(plan)
}

/// Returns the line of `text` at which the error points.
fn line_of<'a>(error: &toml::de::Error, text: &'a str) -> &'a str {
    let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
    text.lines().nth(before.matches('\n').count()).unwrap_or_default().trim_start()
}

fn wrong_type(error: toml::de::Error, text: &str) -> BadPlanFile {
    let (field, value) = line_of(&error, text).split_once('=').unwrap_or_default();
    let in_words = if field.trim() == "ladder" { Some("waves") } else { field.trim().strip_suffix("_s") };
    let is_quoted = value.contains(['"', '\'']);
    match in_words {
        Some(field) if is_quoted => {
            BadPlanFile::WordsForNumber { error: Box::new(error), field: field.to_owned() }
        }
        _ => BadPlanFile::WrongType(Box::new(error)),
    }
}

fn describe_wrong_type(error: &toml::de::Error) -> String {
    let why = one_line(&error.to_string());
    match describe_type_mismatch(error.message()) {
        Some(plain) => why.replace(error.message(), &plain),
        None => why,
    }
}

fn syntax_error(error: toml::de::Error, text: &str) -> BadPlanFile {
    let line = line_of(&error, text);
    let is_unquoted = line.split_once('=').is_some_and(|(_, value)| !value.contains(['"', '\'']));
    let hint = if line.starts_with("[rings.") {
        "; an environment's heading is [ring.NAME], without the s"
    } else if line.contains(['“', '”', '„', '‘', '’']) {
        "; write straight quotes (\")"
    } else if line.contains(|letter: char| letter.is_whitespace() && !letter.is_ascii()) {
        "; the line has a space that is not ASCII: retype it"
    } else if is_unquoted {
        "; times, shares and names stand in quotes, like trial = \"5 min\""
    } else {
        ""
    };
    BadPlanFile::Syntax { error: Box::new(error), hint }
}

/// Puts a message of the TOML parser on one line, without the carets that underline its excerpt.
pub(super) fn one_line(text: &str) -> String {
    let lines: Vec<&str> =
        text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.contains('^')).collect();
    let brackets = "this is a list of tables: write its heading with two brackets, like [[probes]]";
    lines.join(" ").replace("invalid type: map, expected a sequence", brackets)
}

#[cfg(test)]
mod tests {
    use super::field_names::{PLAN_FIELDS, PROBE_FIELDS, SERIALISED_FIELDS};
    use super::*;
    use groundswell_protocol::trust::plan::Rung;
    use groundswell_protocol::trust::plan::preset::Preset;
    use groundswell_protocol::trust::probe::{Probe, ProbeAction};
    use proptest::prelude::*;

    pub(super) fn default_template() -> String {
        template::of_default(&Plan::usual(1_000), "")
    }

    #[test]
    fn templates_mean_their_plans() {
        for default in [Plan::usual(3), Plan::usual(1_000)] {
            assert_eq!(PlanFile::of(Path::new(""), default_template(), &default).unwrap().plan, default);
        }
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
        // It does not go with the examples of traffic and of a comparison.
        lines.filter(|line| !line.starts_with("later")).collect::<Vec<_>>().join("\n")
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
            ("[canary]\naprove = true", "line 2: [canary] has no field \"aprove\"; did you mean `approve`?"),
            ("[canary]\napprove = true\ntrial = '1m'", "line 3: `trial` is a field of the plan"),
            ("later.trial = '1s'\ntraffic = [5, 100]", "needs the whole trial"),
            ("trial = '5s'\nlater.trial = '9s'", "no longer times than the plan's own"),
            ("trial = 5 min", "stand in quotes"),
            ("rings = ['a', 'b']\n[rings.a]", "without the s"),
            (
                "rings = ['a', 'b']\n[ring.a]\nsaok = '1h'",
                "line 3: an environment has no field \"saok\"; did you mean `soak`?",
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
            let why = parse(text).expect_err(text).to_string();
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
