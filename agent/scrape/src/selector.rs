//! A selector of series, as in PromQL: `name{a="b",c!="d",e=~"f.*",g!~"h"}`.

use regex::{Regex, RegexBuilder};

use crate::line::{self, Label, Operator, SyntaxError};
use crate::quote;

/// The most memory that one compiled regular expression may take.
const REGEX_BYTES_MAX: usize = 1 << 20;

/// Why a text is no selector.
#[derive(Clone, Debug, thiserror::Error)]
#[error("`{}` is not a selector: {fault}. Write name or name{{label=\"value\"}}", quote(text))]
pub struct SelectorError {
    text: String,
    fault: Fault,
}

#[derive(Clone, Debug, thiserror::Error)]
enum Fault {
    #[error(transparent)]
    Syntax(SyntaxError),
    #[error("functions and arithmetic need `query` and a Prometheus server")]
    Expression,
    #[error("its regular expression is refused ({})", cause_of(.0))]
    Regex(regex::Error),
}

pub(super) struct Selector {
    pub(super) text: String,
    pub(super) name: String,
    matchers: Vec<Matcher>,
}

/// A condition on one label.
struct Matcher {
    label: String,
    pattern: Pattern,
    is_negated: bool,
}

enum Pattern {
    Text(String),
    Regex(Regex),
}

impl Matcher {
    fn accepts(&self, value: &str) -> bool {
        let is_match = match &self.pattern {
            Pattern::Text(text) => text == value,
            Pattern::Regex(regex) => regex.is_match(value),
        };
        is_match != self.is_negated
    }
}

impl Selector {
    pub(super) fn parse(text: &str) -> Result<Self, SelectorError> {
        let refuse = |fault| SelectorError { text: text.to_owned(), fault };
        let head = line::head(text).map_err(|error| refuse(Fault::Syntax(error)))?;
        if !head.rest.trim().is_empty() {
            return Err(refuse(Fault::Expression));
        }
        let matchers = head.labels.into_iter().map(|(operator, (label, value))| {
            let pattern = match operator {
                Operator::Equal | Operator::NotEqual => Pattern::Text(value.into_owned()),
                Operator::Matches | Operator::MatchesNot => {
                    Pattern::Regex(anchored(&value).map_err(|error| refuse(Fault::Regex(error)))?)
                }
            };
            let is_negated = matches!(operator, Operator::NotEqual | Operator::MatchesNot);
            Ok(Matcher { label: label.into_owned(), pattern, is_negated })
        });
        let matchers = matchers.collect::<Result<_, SelectorError>>()?;
        Ok(Self { text: text.to_owned(), name: head.name.into_owned(), matchers })
    }

    /// Whether a series' labels meet every condition. A missing label counts as empty.
    pub(super) fn accepts(&self, labels: &[Label<'_>]) -> bool {
        self.matchers.iter().all(|matcher| {
            let value = labels.iter().find(|(key, _)| *key == matcher.label).map(|(_, value)| value);
            matcher.accepts(value.map_or("", |value| value))
        })
    }

    pub(super) fn mentions(&self, label: &str) -> bool {
        self.matchers.iter().any(|matcher| matcher.label == label)
    }

    /// The labels without which no series is selected.
    pub(super) fn required_labels(&self) -> Vec<String> {
        let required = self.matchers.iter().filter(|matcher| !matcher.accepts(""));
        required.map(|matcher| matcher.label.clone()).collect()
    }
}

/// Compiles a pattern that must match the whole value, as in PromQL.
fn anchored(pattern: &str) -> Result<Regex, regex::Error> {
    RegexBuilder::new(&format!("^(?s:{pattern})$")).size_limit(REGEX_BYTES_MAX).build()
}

fn cause_of(error: &regex::Error) -> String {
    // The lines before the last one draw the position.
    let error = error.to_string();
    let cause = error.lines().next_back().unwrap_or_default();
    cause.trim_start_matches("error: ").trim_end_matches('.').to_owned()
}
