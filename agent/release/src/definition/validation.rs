//! Reads an AI model's validation set, a file of requests with their expected answers, and judges answers by it.

use std::path::Path;

use groundswell_protocol::measure::ONE;
use groundswell_units::text;
use regex::Regex;
use serde::Deserialize;
use serde_json::Value;

use super::ai_model::{Answers, is_path};
use crate::disk::read_bounded;

const BYTES_MAX: usize = 32 << 20;
const LINES_MAX: usize = 10_000;
const NAN_WORDS: [&[u8]; 4] = [b"NaN", b"nan", b"Infinity", b"inf"];
const MISTAKES_SHOWN: usize = 10;

/// One line of a validation set.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Case {
    #[serde(skip)]
    pub line: usize,
    pub request: Value,
    pub expect: Option<Value>,
    /// A part of the answer's text.
    contains: Option<String>,
    /// A regular expression that is found in the answer's text.
    matches: Option<String>,
    pub tolerance: Option<f64>,
    path: Option<String>,
}

/// Why a line of a validation set cannot be used.
#[derive(Debug, thiserror::Error)]
enum BadCase {
    #[error("it is cut off: an object must stand on one line")]
    CutOff,
    #[error("{}", .0.to_string().replace("at line 1 column", "at column"))]
    Json(serde_json::Error),
    #[error("`path` is like \"/predict\"")]
    Path,
    #[error("`tolerance` is 0 or more")]
    Tolerance,
    #[error("an empty `contains` or `matches` would pass any answer")]
    EmptyPattern,
    // The lines before the last one draw the pattern.
    #[error("`matches` is no regular expression: {}", .0.to_string().lines().last().unwrap_or_default())]
    Pattern(regex::Error),
    #[error(
        "`expect` is a single value, so [model] needs a `label` that says where an answer has it; for generated \
         text, write `contains`"
    )]
    NoLabel,
}

/// Reads a validation set. The errors name their lines.
pub fn read_cases(file: &Path, answers: &Answers) -> Result<Vec<Case>, Vec<String>> {
    let bytes = read_bounded(file, BYTES_MAX).map_err(|problem| vec![problem.why])?;
    parse_cases(&text::decode(&bytes).map_err(|error| vec![error.to_string()])?, answers)
}

fn parse_cases(text: &str, answers: &Answers) -> Result<Vec<Case>, Vec<String>> {
    if text.trim_start().starts_with('[') {
        return Err(vec!["it is a JSON list: write one object a line, as `jq -c '.[]'` does".to_owned()]);
    }
    let mut cases = Vec::new();
    let mut mistakes = Vec::new();
    for (line, text) in (1..).zip(text.lines()).filter(|(_, text)| !text.trim().is_empty()) {
        // Files that were joined with `cat` each bring their byte-order mark.
        match parse_case(&text::decode_lossy(text.as_bytes()), answers) {
            Ok(case) => cases.push(Case { line, ..case }),
            Err(why) => mistakes.push(format!("line {line}: {why}")),
        }
        if cases.len() > LINES_MAX {
            return Err(vec![format!("it has more than {LINES_MAX} lines: score it with a `command`")]);
        }
        if mistakes.len() == MISTAKES_SHOWN {
            break;
        }
    }

    if !mistakes.is_empty() {
        return Err(mistakes);
    }
    if cases.is_empty() {
        return Err(vec!["it has no lines".to_owned()]);
    }
    Ok(cases)
}

fn parse_case(text: &str, answers: &Answers) -> Result<Case, BadCase> {
    let case: Case = serde_json::from_str(text)
        .map_err(|error| if error.is_eof() { BadCase::CutOff } else { BadCase::Json(error) })?;

    if case.path.as_deref().is_some_and(|path| !is_path(path)) {
        return Err(BadCase::Path);
    }
    if case.tolerance.is_some_and(|tolerance| tolerance < 0.0) {
        return Err(BadCase::Tolerance);
    }
    if case.contains.as_deref() == Some("") || case.matches.as_deref() == Some("") {
        return Err(BadCase::EmptyPattern);
    }
    if let Some(Err(error)) = case.matches.as_deref().map(Regex::new) {
        return Err(BadCase::Pattern(error));
    }
    if let Some(expect @ (Value::String(_) | Value::Number(_) | Value::Bool(_))) = &case.expect
        && answers.pointer_for(expect).is_none()
    {
        return Err(BadCase::NoLabel);
    }
    Ok(case)
}

/// A model's answer.
#[derive(Clone, Debug, PartialEq)]
pub enum Answer {
    Json(Value),
    NotANumber,
    /// Not JSON, or cut off.
    Other,
}

impl Answers {
    /// Parses an answer's body. Servers write NaN as a bare word, as a string, or as `null`.
    pub fn read(&self, body: &[u8]) -> Answer {
        let Ok(json) = serde_json::from_slice::<Value>(body) else {
            return if has_bare_nan(body) { Answer::NotANumber } else { Answer::Other };
        };
        let score = self.score.as_ref().and_then(|pointer| json.pointer(pointer));
        if score.is_some_and(is_nan) { Answer::NotANumber } else { Answer::Json(json) }
    }

    pub fn label_of(&self, answer: &Value) -> Option<String> {
        let label = answer.pointer(self.label.as_ref()?)?;
        Some(label.as_str().map_or_else(|| label.to_string(), |text| text.trim().to_owned()))
    }

    pub fn score_of(&self, answer: &Value) -> Option<f64> {
        answer.pointer(self.score.as_ref()?)?.as_f64()
    }

    /// Returns whether two answers agree by label, or else by score. Returns `None` if the first has neither.
    pub fn agree(&self, first: &Value, second: &Value) -> Option<bool> {
        if let Some(label) = self.label_of(first) {
            return Some(self.label_of(second) == Some(label));
        }
        let score = self.score_of(first)?;
        Some(self.score_of(second).is_some_and(|other| (score - other).abs() <= self.usual_tolerance()))
    }

    fn usual_tolerance(&self) -> f64 {
        self.tolerance as f64 / ONE as f64
    }

    /// Where an answer has the single value that is expected. A whole number is a label if there are labels.
    fn pointer_for(&self, expect: &Value) -> Option<&String> {
        let label = self.label.as_ref();
        let score = self.score.as_ref();
        match expect {
            Value::Number(number) if number.is_f64() => score.or(label),
            Value::Number(_) => label.or(score),
            _ => label,
        }
    }
}

fn is_nan(value: &Value) -> bool {
    value.is_null()
        || value.as_str().and_then(|text| text.parse::<f64>().ok()).is_some_and(|n| !n.is_finite())
}

/// Returns whether `body` looks like JSON, and has NaN or infinity outside any string.
fn has_bare_nan(body: &[u8]) -> bool {
    let body = body.trim_ascii_start();
    if !matches!(body.first(), Some(b'{' | b'[')) {
        return false;
    }

    let mut is_quoted = false;
    let mut is_escaped = false;
    for (at, byte) in body.iter().enumerate() {
        let was_escaped = std::mem::replace(&mut is_escaped, false);
        match byte {
            b'\\' if is_quoted => is_escaped = !was_escaped,
            b'"' if !was_escaped => is_quoted = !is_quoted,
            _ => {}
        }
        if !is_quoted && NAN_WORDS.iter().any(|word| body[at..].starts_with(word)) {
            return true;
        }
    }
    false
}

/// How an answer compares with what a line expects; the worst last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    Right,
    Wrong,
    /// The answer has nothing in the place of what is expected.
    Absent,
    NotANumber,
}

impl Case {
    pub fn path<'a>(&'a self, answers: &'a Answers) -> &'a str {
        self.path.as_ref().or(answers.paths.first()).map_or("/", String::as_str)
    }

    pub fn is_scored(&self) -> bool {
        self.expect.is_some() || self.searches_text()
    }

    pub(super) fn searches_text(&self) -> bool {
        self.contains.is_some() || self.matches.is_some()
    }

    /// Compares an answer, and the text that it has `generated`, with all that this case expects. Returns `None` if it
    /// expects nothing, unless the answer is NaN.
    pub fn judge(&self, answer: &Answer, generated: Option<&str>, answers: &Answers) -> Option<Outcome> {
        if *answer == Answer::NotANumber {
            return Some(Outcome::NotANumber);
        }
        self.judge_value(answer, generated, answers).max(self.judge_text(answer, generated, answers))
    }

    fn judge_text(&self, answer: &Answer, generated: Option<&str>, answers: &Answers) -> Option<Outcome> {
        if !self.searches_text() {
            return None;
        }
        let label = if let Answer::Json(json) = answer { answers.label_of(json) } else { None };
        let Some(text) = generated.or(label.as_deref()) else { return Some(Outcome::Absent) };
        let has_part = self.contains.as_deref().is_none_or(|part| text.contains(part));
        let has_match = self
            .matches
            .as_deref()
            .is_none_or(|pattern| Regex::new(pattern).is_ok_and(|regex| regex.is_match(text)));
        Some(if has_part && has_match { Outcome::Right } else { Outcome::Wrong })
    }

    fn judge_value(&self, answer: &Answer, generated: Option<&str>, answers: &Answers) -> Option<Outcome> {
        let expect = self.expect.as_ref()?;
        let tolerance = self.tolerance.unwrap_or(answers.usual_tolerance());
        let Answer::Json(json) = answer else {
            // No pointer leads into a stream, so its text stands for the label.
            return Some(compare(expect, generated.map(Value::from).as_ref(), tolerance));
        };
        let found = match expect {
            Value::Array(_) | Value::Object(_) => Some(json),
            _ => answers.pointer_for(expect).and_then(|pointer| json.pointer(pointer)),
        };
        Some(compare(expect, found, tolerance))
    }
}

/// Returns the worst outcome among the values in `expect`. Whatever else `found` has is ignored.
fn compare(expect: &Value, found: Option<&Value>, tolerance: f64) -> Outcome {
    let Some(found) = found else { return Outcome::Absent };
    let is_right = match (expect, found) {
        (Value::Object(keys), _) => {
            let outcomes = keys.iter().map(|(key, expected)| compare(expected, found.get(key), tolerance));
            return outcomes.max().unwrap_or(Outcome::Right);
        }
        (Value::Array(items), _) => {
            let outcomes = items
                .iter()
                .enumerate()
                .map(|(index, expected)| compare(expected, found.get(index), tolerance));
            return outcomes.max().unwrap_or(Outcome::Right);
        }
        (Value::Number(_), found) if is_nan(found) => return Outcome::NotANumber,
        (Value::Number(number), found) => {
            // The margin keeps 0.3 within 0.1 of 0.4.
            number
                .as_f64()
                .zip(found.as_f64())
                .is_some_and(|(expected, other)| (expected - other).abs() <= tolerance + 1e-12)
        }
        (Value::String(text), Value::String(other)) => text.trim() == other.trim(),
        _ => expect == found,
    };
    if is_right { Outcome::Right } else { Outcome::Wrong }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answers() -> Answers {
        let [label, score] = ["/0/label", "/0/score"].map(|pointer| Some(pointer.to_owned()));
        Answers { paths: vec!["/predict".to_owned()], label, score, tolerance: ONE / 100 }
    }

    fn judge(expect: &str, answer: &str) -> Option<Outcome> {
        let case = parse_case(&format!(r#"{{"request": 1{expect}}}"#), &answers()).unwrap();
        case.judge(&answers().read(answer.as_bytes()), None, &answers())
    }

    #[test]
    fn an_answer_is_compared_with_a_label_a_score_or_a_part() {
        let answer = r#"[{"label": "cat ", "score": 0.4, "id": 7}, {"label": "dog"}]"#;
        for (expect, outcome) in [
            (r#""cat""#, Outcome::Right),
            (r#""dog""#, Outcome::Wrong),
            ("0.405", Outcome::Right),
            ("0.3", Outcome::Wrong),
            (r#"0.3, "tolerance": 0.1"#, Outcome::Right),
            (r#"[{"id": 7}]"#, Outcome::Right),
            (r#"[{}, {"label": "cat"}]"#, Outcome::Wrong),
            (r#"{"label": "cat"}"#, Outcome::Absent),
        ] {
            assert_eq!(judge(&format!(r#", "expect": {expect}"#), answer), Some(outcome), "{expect}");
        }
        assert_eq!(judge("", answer), None);
    }

    #[test]
    fn text_must_have_all_that_a_line_asks_for() {
        let line = r#"{"request": 1, "contains": "Paris", "matches": "(?i)^it"}"#;
        let case = parse_case(line, &Answers::default()).unwrap();
        for (text, outcome) in [
            (Some("It is Paris."), Outcome::Right),
            (Some("It is Rome."), Outcome::Wrong),
            (Some("Paris"), Outcome::Wrong),
            (None, Outcome::Absent),
        ] {
            assert_eq!(case.judge(&Answer::Other, text, &Answers::default()), Some(outcome), "{text:?}");
        }
        assert_eq!(judge(r#", "contains": "at""#, r#"[{"label": "cat"}]"#), Some(Outcome::Right));
    }

    #[test]
    fn nan_is_found_however_it_is_written_but_not_in_text() {
        for score in ["NaN", "-Infinity", "null", "\"NaN\"", "nan"] {
            let answer = format!(r#"[{{"label": "a\\", "score": {score}}}]"#);
            assert_eq!(judge("", &answer), Some(Outcome::NotANumber), "{score}");
        }
        assert_eq!(judge(r#", "expect": {"v": [0.5]}"#, r#"{"v": [null]}"#), Some(Outcome::NotANumber));
        for answer in [r#"[{"label": "NaN", "score": 1}]"#, r#"[{"label": "a \" NaN"#, "information"] {
            assert_eq!(judge("", answer), None, "{answer}");
        }
    }

    #[test]
    fn wrong_lines_are_named() {
        let good = r#"{"request": {}, "expect": "a"}"#;
        let cases = parse_cases(&format!("{good}\r\n\r\n{good}"), &answers()).unwrap();
        assert_eq!(cases.iter().map(|case| case.line).collect::<Vec<_>>(), [1, 3]);
        for (line, why) in [
            (r#"{"request": {}, "expected": 1}"#, "line 2: unknown field `expected`"),
            (r#"{"expect": 1}"#, "line 2: missing field `request`"),
            (r#"{"request": {"#, "line 2: it is cut off"),
            (r#"{"request": 1, "path": "predict"}"#, "line 2: `path`"),
            (r#"{"request": 1, "matches": "("}"#, "line 2: `matches` is no regular"),
        ] {
            let mistakes = parse_cases(&format!("{good}\n{line}\n{good}"), &answers()).unwrap_err();
            assert!(mistakes.len() == 1 && mistakes[0].starts_with(why), "{mistakes:?}");
        }
        assert!(parse_cases(good, &Answers::default()).unwrap_err()[0].contains("needs a `label`"));
        assert!(parse_cases(&format!("{good}\n").repeat(LINES_MAX + 1), &answers()).is_err());
        assert!(parse_cases("\n", &answers()).is_err());
    }
}
