//! Compiles and evaluates targeting rules, which choose a flag's variant. They are JsonLogic with flagd's operators.

use std::sync::LazyLock;

use datalogic_rs::bumpalo::Bump;
use datalogic_rs::operator::EvalContext;
use datalogic_rs::{
    ArenaExt, CustomOperator, DataValue, DivisionByZeroHandling, Engine, EvaluationConfig, Logic,
};
use serde_json::Value;

use super::fractional::Fractional;
use super::meter::{self, Meter, metered, within_limit};
use crate::formats::text_of;

const FRACTIONAL: &str = "flagd_fractional";
const STARTS_WITH: &str = "flagd_starts_with";
const ENDS_WITH: &str = "flagd_ends_with";
const DEPTH_MAX: usize = 64;
/// How many values a rule may have once its references are resolved, which can multiply it.
const VALUES_MAX: usize = 200_000;

static ENGINES: LazyLock<[Engine; 2]> = LazyLock::new(|| [Fractional::Text, Fractional::Cbor].map(engine));

fn engine(fractional: Fractional) -> Engine {
    let config = EvaluationConfig::default()
        .with_division_by_zero(DivisionByZeroHandling::ThrowError)
        .with_loose_equality_errors(false);
    Engine::builder()
        .with_config(config)
        .add_operator(FRACTIONAL, fractional)
        .add_operator(STARTS_WITH, Affix(|text, part| text.starts_with(part)))
        .add_operator(ENDS_WITH, Affix(|text, part| text.ends_with(part)))
        .add_operator(meter::OPERATOR, Meter)
        .build()
}

/// Why a rule cannot be compiled or evaluated.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum RuleError {
    #[error("it is too large or too deep, or its evaluators refer to each other in a circle")]
    TooLarge,
    #[error("$evaluators has no {0}")]
    UnknownEvaluator(String),
    #[error("it works through more than {} MiB for this context: send shorter lists", meter::BYTES_MAX >> 20)]
    TooMuchWork,
    #[error("it divides by zero, or calculates with what is no number")]
    NotANumber,
    #[error(transparent)]
    Engine(#[from] datalogic_rs::Error),
}

pub(super) struct Rule {
    logic: Logic,
    engine: &'static Engine,
}

/// Replaces each `{"$ref": NAME}` by that entry of `$evaluators`.
pub(super) fn resolve(rule: &Value, document: &Value) -> Result<Value, RuleError> {
    fn expand(rule: &Value, shared: &Value, depth: usize, count: &mut usize) -> Result<Value, RuleError> {
        *count += 1;
        if depth > DEPTH_MAX || *count > VALUES_MAX {
            return Err(RuleError::TooLarge);
        }
        if let Some(name) = rule.get("$ref").and_then(Value::as_str) {
            return expand(
                shared.get(name).ok_or_else(|| RuleError::UnknownEvaluator(name.to_owned()))?,
                shared,
                depth + 1,
                count,
            );
        }
        let mut each = |value| expand(value, shared, depth + 1, count);
        match rule {
            Value::Array(items) => items.iter().map(each).collect(),
            Value::Object(table) => {
                table.iter().map(|(key, value)| Ok((key.clone(), each(value)?))).collect()
            }
            other => Ok(other.clone()),
        }
    }
    expand(rule, &document["$evaluators"], 0, &mut 0)
}

/// Swaps three of the library's operators for ours. Its `fractional` takes only text as variants, and the two others
/// fail on what is no text.
fn engine_name(operator: &str) -> &str {
    match operator {
        "fractional" => FRACTIONAL,
        "starts_with" => STARTS_WITH,
        "ends_with" => ENDS_WITH,
        other => other,
    }
}

/// The rule as the engine gets it: with our operators, and metered.
fn prepare(rule: &Value) -> Value {
    match rule {
        Value::Array(items) => items.iter().map(prepare).collect(),
        Value::Object(table) => {
            metered(table.iter().map(|(key, value)| (engine_name(key).to_owned(), prepare(value))).collect())
        }
        other => other.clone(),
    }
}

impl Rule {
    pub(super) fn compile(rule: &Value, fractional: Fractional) -> Result<Self, RuleError> {
        let engine = &ENGINES[fractional as usize];
        Ok(Self { logic: engine.compile(&prepare(rule))?, engine })
    }

    pub(super) fn evaluate(&self, context: &Value) -> Result<Value, RuleError> {
        let outcome = within_limit(|| self.engine.session().eval_into(&self.logic, context));
        match outcome.ok_or(RuleError::TooMuchWork)? {
            Ok(value) => Ok(value),
            Err(error) if error.to_string().contains("NaN") => Err(RuleError::NotANumber),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the name of the variant that the rule chooses, or `None` for the default.
    pub(super) fn variant(&self, context: &Value) -> Result<Option<String>, RuleError> {
        self.evaluate(context).map(|value| (!value.is_null()).then(|| text_of(&value)))
    }
}

/// The operator `starts_with` or `ends_with`. It gives null unless it gets two texts.
struct Affix(fn(&str, &str) -> bool);

impl CustomOperator for Affix {
    fn evaluate<'a>(
        &self,
        args: &[&'a DataValue<'a>],
        _: &mut EvalContext<'_, 'a>,
        arena: &'a Bump,
    ) -> datalogic_rs::Result<&'a DataValue<'a>> {
        let texts = if let [text, part] = args { text.as_str().zip(part.as_str()) } else { None };
        Ok(texts.map_or(arena.null(), |(text, part)| arena.bool(self.0(text, part))))
    }
}
