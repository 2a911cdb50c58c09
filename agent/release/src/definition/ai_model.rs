//! `[model]` in `component.toml`: how a model's answers are read and judged. Shares and scores are in millionths.
//!
//! The checked types come first, and then the code that reads them from TOML. A new version can be judged in four
//! ways: [`Validation`], [`Shadow`], [`Ab`] and [`DriftRule`].

use std::path::{Path, PathBuf};
use std::time::Duration;

use groundswell_protocol::measure::{ONE, Unit, read_amount};
use groundswell_protocol::trust::probe::ProbeAction;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use toml::Value;

use super::BadValue;
use super::Runs;
use super::mistakes::{Mistake, bad_times, is_outside, missing_file, mistakes_if};
use super::types::{Definition, OpenedBy, Ready, SwitchMode};
use super::validation::{Case, read_cases};
use super::values::{Texts, Time, command_line, text_of};

const PER_CENT: i64 = ONE / 100;
pub(super) const NEEDS_SERVER: &str = "[model] needs a server in `run`, and its port in [ports]";

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "ModelFile")]
pub struct Model {
    pub answers: Answers,
    pub validation: Option<Validation>,
    pub shadow: Option<Shadow>,
    pub ab: Option<Ab>,
    pub drift: Option<DriftRule>,
    pub proxy: bool,
    compare: Option<bool>,
}

impl Definition {
    pub fn model(&self) -> Option<&Model> {
        if let Runs::Model { model, .. } = &self.runs { Some(model) } else { None }
    }
}

impl Model {
    /// Whether a version fails if it generates much worse than the one before.
    pub fn is_compared(&self) -> bool {
        self.compare.unwrap_or(true)
    }

    pub fn validation_file(&self) -> Option<&Path> {
        if let ValidationBy::File(file) = &self.validation.as_ref()?.by { Some(file) } else { None }
    }

    pub(super) fn commands(&self) -> Vec<(String, &[String])> {
        match self.validation.as_ref().map(|validation| &validation.by) {
            Some(ValidationBy::Command(command)) => vec![("model.validation".to_owned(), command)],
            _ => Vec::new(),
        }
    }

    pub(super) fn contradictions(&self, definition: &Definition) -> Vec<Mistake> {
        let is_ready_by_command = match &definition.ready {
            Ready::Probe { probe, .. } => matches!(probe.action, ProbeAction::Exec { .. }),
            _ => false,
        };
        mistakes_if(&[
            (definition.ports.is_empty(), "model", NEEDS_SERVER),
            (
                definition.ready_path().is_none() && !is_ready_by_command,
                "model",
                "[model] needs [ready] with an `http` path on the first port, or with `exec`, which passes once the weights are loaded",
            ),
            (
                self.proxy && definition.ports.iter().any(|port| port.opened_by == OpenedBy::Program),
                "ports",
                "a model's proxy opens its ports: take `opened_by` out, and let the server listen on ${SWELL_PORT_…}",
            ),
            (
                definition.switch_mode() != SwitchMode::Overlap
                    && (self.shadow.is_some() || self.ab.is_some()),
                "model",
                "`shadow` and `ab` need two versions side by side: write switch = \"overlap\"",
            ),
        ])
    }

    pub(super) fn bad_values(&self) -> Vec<Mistake> {
        let is_elsewhere = self.validation_file().is_some_and(is_outside);
        let times = [
            ("model.validation", self.validation.as_ref().map(|validation| validation.timeout)),
            ("model.drift", self.drift.map(|drift| drift.lasts)),
        ];
        [
            mistakes_if(&[(is_elsewhere, "model.validation", "the file must be inside the tree")]),
            bad_times(&times),
        ]
        .concat()
    }

    pub(super) fn missing_files(&self, tree: &Path) -> Vec<Mistake> {
        const KEY: &str = "model.validation";
        let Some(file) = self.validation_file() else { return Vec::new() };
        if let Some(missing) = missing_file(KEY, tree, file) {
            return vec![missing];
        }
        let has_limit = self.validation.as_ref().is_some_and(|validation| validation.at_least.is_some());
        let faults = match read_cases(&tree.join(file), &self.answers) {
            Ok(cases) if has_limit && !cases.iter().any(Case::is_scored) => {
                vec![
                    "no line has `expect`, `contains` or `matches`, so there is no score for `at_least`"
                        .to_owned(),
                ]
            }
            read => read.err().unwrap_or_default(),
        };
        faults.into_iter().map(|why| (KEY.to_owned(), format!("{}: {why}", file.display()))).collect()
    }

    pub(super) fn warnings(&self, server: &[String], definition: &Definition) -> Vec<&'static str> {
        let names_port = |word: &String| word.contains("SWELL_PORT_") || word.contains("SWELL_ADDRESS_");
        let mut warnings = Vec::new();
        if self.proxy && !server.iter().chain(definition.environment.values()).any(names_port) {
            warnings.push(
                "`run` does not name $SWELL_PORT_HTTP (for a port `http`), so the server must read it itself",
            );
        }
        let only_compares = self.validation.as_ref().is_some_and(|validation| validation.at_least.is_none());
        // The score of a file is recorded for the next version.
        if only_compares && self.validation_file().is_none() && !definition.can_split_traffic() {
            warnings.push("no old version runs beside it to compare with, so any score passes: set `at_least` in [model.validation]");
        }
        warnings
    }
}

/// Which requests the model answers, and where its answers say what.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Answers {
    /// The paths of its requests. There is at least one.
    pub paths: Vec<String>,
    /// This and `score` are JSON pointers into an answer.
    pub label: Option<String>,
    pub score: Option<String>,
    pub tolerance: i64,
}

/// A test that a new version must pass before it gets clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Validation {
    pub by: ValidationBy,
    pub worse_by: i64,
    pub at_least: Option<i64>,
    /// How long it may take for each version.
    pub timeout: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ValidationBy {
    File(PathBuf),
    Command(Vec<String>),
}

/// Copies a share of real requests to the new version, whose answers are only compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shadow {
    pub share: i64,
    pub agreement: Option<i64>,
}

/// Lets the new version answer a share of the clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ab {
    pub share: i64,
    /// The header that names a client.
    pub by: Option<String>,
}

/// Limits how far the answers may move from a baseline over time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DriftRule {
    pub above: i64,
    pub lasts: Duration,
    pub goes_back: bool,
    pub has_own_baseline: bool,
}

impl Default for DriftRule {
    fn default() -> Self {
        Self { above: ONE / 10, lasts: Duration::from_secs(300), goes_back: false, has_own_baseline: false }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ModelFile {
    /// The paths of the requests that the model answers, such as `"/predict"`. Required.
    path: Option<Texts>,
    /// A JSON pointer to the label in an answer, such as `"/0/label"`.
    label: Option<Pointer>,
    /// A JSON pointer to the score in an answer, such as `"/0/score"`.
    score: Option<Pointer>,
    /// How far two numbers in answers may differ and still count as the same. Default: 0.01.
    tolerance: Option<Number>,
    /// Requests that a new version must answer well before it gets clients.
    validation: Option<Validation>,
    /// Copies real requests to the new version, and discards its answers after comparing them.
    shadow: Option<Shadow>,
    /// Lets the new version answer some of the clients.
    ab: Option<AbFile>,
    /// Watches whether the answers change over time. It needs `label` or `score`.
    drift: Option<DriftRule>,
    /// `false` leaves the proxy out, for a server that inherits its socket. It then has no `shadow`, `ab` or `drift`.
    /// Default: `true`.
    proxy: Option<bool>,
    /// `false` accepts a language model that is much slower than the version before, or whose answers are much longer,
    /// shorter or more often unfinished. Default: `true`.
    compare: Option<bool>,
}

impl TryFrom<ModelFile> for Model {
    type Error = BadValue;

    fn try_from(file: ModelFile) -> Result<Self, Self::Error> {
        let ModelFile { path, label, score, tolerance, validation, shadow, ab, drift, proxy, compare } = file;
        let proxy = proxy.unwrap_or(true);
        let can_read_answers = label.is_some() || score.is_some();
        let path = path.map(|paths| paths.0).unwrap_or_default();
        let tolerance = tolerance.map_or(PER_CENT, |number| number.0);

        if path.is_empty() {
            return Err(BadValue::ModelWithoutPath);
        }
        if !path.iter().all(|path| is_path(path) && !path.contains('?')) {
            return Err(BadValue::ModelPath);
        }
        if tolerance < 0 {
            return Err(BadValue::Tolerance);
        }
        if !proxy && (shadow.is_some() || ab.is_some() || drift.is_some()) {
            return Err(BadValue::ProxyNeeded);
        }
        if drift.is_some() && !can_read_answers {
            return Err(BadValue::DriftWithoutAnswers);
        }

        let [label, score] = [label, score].map(|pointer| pointer.map(|pointer| pointer.0));
        let answers = Answers { paths: path, label, score, tolerance };
        Ok(Self { answers, validation, shadow, ab: ab.map(|ab| ab.0), drift, proxy, compare })
    }
}

pub(super) fn is_path(path: &str) -> bool {
    path.starts_with('/')
        && path.chars().all(|letter| letter.is_ascii_graphic() && !"\"<>`#".contains(letter))
}

#[derive(Deserialize)]
#[serde(try_from = "String")]
struct Pointer(String);

impl TryFrom<String> for Pointer {
    type Error = BadValue;

    fn try_from(text: String) -> Result<Self, BadValue> {
        if text.is_empty() || text.starts_with('/') {
            return Ok(Self(text));
        }
        let parts: Vec<&str> =
            text.split(['$', '.', '[', ']', '/']).filter(|part| !part.is_empty()).collect();
        Err(BadValue::Pointer(parts.join("/")))
    }
}

/// A number in millionths, written with or without `%`.
#[derive(Clone, Copy, Deserialize)]
#[serde(try_from = "Value")]
struct Number(i64);

impl TryFrom<Value> for Number {
    type Error = BadValue;

    fn try_from(value: Value) -> Result<Self, BadValue> {
        match read_amount(&text_of(&value)) {
            Some((number, None | Some(Unit::Share))) => Ok(Self(number)),
            _ => Err(BadValue::Number(value.to_string())),
        }
    }
}

impl Number {
    fn share(self, key: &'static str) -> Result<i64, BadValue> {
        if !(0..=ONE).contains(&self.0) {
            return Err(BadValue::Share(key));
        }
        Ok(self.0)
    }
}

/// Reads a table. Any other value stands for the table with only `key`.
fn table_or<T: DeserializeOwned>(key: &str, value: Value) -> Result<T, BadValue> {
    let table =
        if value.is_table() { value } else { toml::Table::from_iter([(key.to_owned(), value)]).into() };
    table.try_into().map_err(BadValue::table)
}

/// Deserializes a type through its `TryFrom<Value>`.
macro_rules! read_as_value {
    ($($name:ty),*) => {$(
        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                Self::try_from(Value::deserialize(from)?).map_err(serde::de::Error::custom)
            }
        }
    )*};
}

read_as_value!(Validation, Shadow, AbFile, DriftRule);

impl TryFrom<Value> for Validation {
    type Error = BadValue;

    fn try_from(value: Value) -> Result<Self, BadValue> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct File {
            /// A file of the release with one request and its expected answer on each line, as JSON. It has at most
            /// 10,000 lines and 32 MiB. The score is the share of the expected answers that a version gets right.
            file: Option<PathBuf>,
            /// Instead of `file`: a command that scores the version at `$SWELL_MODEL_URL` and prints one number. Higher
            /// is better, and `worse_by` and `at_least` are in its unit.
            #[serde(default, deserialize_with = "command_line")]
            command: Vec<String>,
            /// How far the score may be below that of the old version. Default: `"1%"`, which is 0.01.
            worse_by: Option<Number>,
            /// The lowest score that passes, whatever the old version scores.
            at_least: Option<Number>,
            /// How long validation may take for each version, at most a day. Default: 10 min.
            timeout: Option<Time>,
        }
        let File { file, command, worse_by, at_least, timeout } = table_or("file", value)?;
        let by = match (file, command.is_empty()) {
            (Some(file), true) => {
                worse_by.map(|number| number.share("worse_by")).transpose()?;
                at_least.map(|number| number.share("at_least")).transpose()?;
                ValidationBy::File(file)
            }
            (None, false) => ValidationBy::Command(command),
            _ => return Err(BadValue::Validation),
        };
        Ok(Self {
            by,
            worse_by: worse_by.map_or(PER_CENT, |number| number.0),
            at_least: at_least.map(|number| number.0),
            timeout: timeout.map_or(Duration::from_secs(600), |time| time.0),
        })
    }
}

impl TryFrom<Value> for Shadow {
    type Error = BadValue;

    fn try_from(value: Value) -> Result<Self, BadValue> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct File {
            /// The share of requests that is copied. The release fails if more than 1 % of the copies get an error or
            /// NaN. Required.
            share: Number,
            /// The release also fails if a smaller share of the copies gets the same label as from the old version, or
            /// without `label` the same score within `tolerance`. Generated text must be the same at temperature 0.
            agreement: Option<Number>,
        }
        let File { share, agreement } = table_or("share", value)?;
        let agreement = agreement.map(|number| number.share("agreement")).transpose()?;
        Ok(Self { share: share.share("shadow")?, agreement })
    }
}

struct AbFile(Ab);

impl TryFrom<Value> for AbFile {
    type Error = BadValue;

    fn try_from(value: Value) -> Result<Self, BadValue> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct File {
            /// The share of clients that the new version answers. They are the same clients on every machine. Required.
            share: Number,
            /// The header that identifies a client, such as `"X-User-Id"`. Default: the client's address, which is the
            /// first in `X-Forwarded-For` if there is one.
            by: Option<String>,
        }
        let File { share, by } = table_or("share", value)?;
        let is_header = |name: &String| {
            !name.is_empty()
                && name.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_".contains(letter))
        };
        if !by.iter().all(is_header) {
            return Err(BadValue::AbHeader);
        }
        Ok(Self(Ab { share: share.share("ab")?, by }))
    }
}

impl TryFrom<Value> for DriftRule {
    type Error = BadValue;

    fn try_from(value: Value) -> Result<Self, BadValue> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct File {
            /// The limit for drift, which is the share of answers that would have to change for the latest ones to look
            /// like the baseline. Default: 0.1.
            above: Option<Number>,
            /// How long drift must stay above the limit, at most a day. Default: 5 min.
            #[serde(rename = "for")]
            lasts: Option<Time>,
            /// `"warn"` shows it in `swell status`, and `"go_back"` rolls the machine back to the previous version.
            /// Default: `"warn"`.
            then: Option<String>,
            /// `"previous"` compares with the last answers of the previous version. `"own"` compares with this
            /// version's first 500, for a release that is meant to answer differently. Default: `"previous"`.
            baseline: Option<String>,
        }
        let File { above, lasts, then, baseline } = table_or("above", value)?;
        let usual = Self::default();
        Ok(Self {
            above: above.map_or(Ok(usual.above), |number| number.share("above"))?,
            lasts: lasts.map_or(usual.lasts, |time| time.0),
            goes_back: read_choice("then", then, "warn", "go_back")? == "go_back",
            has_own_baseline: read_choice("baseline", baseline, "previous", "own")? == "own",
        })
    }
}

/// Reads the value of `key`, which is one of two words.
fn read_choice(
    key: &'static str,
    written: Option<String>,
    default: &'static str,
    other: &'static str,
) -> Result<&'static str, BadValue> {
    let Some(written) = written else { return Ok(default) };
    let word = written.to_lowercase().replace(['-', ' '], "_");
    let choice = [default, other].into_iter().find(|choice| *choice == word);
    choice.ok_or(BadValue::Choice { key, default, other })
}
