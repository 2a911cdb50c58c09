//! Targeting rules: JsonLogic with flagd's operators.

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

/// The library's own `fractional` takes only text as variants, and its two others fail on what is no text.
const OWN: [(&str, &str); 3] = [
    ("fractional", "flagd_fractional"),
    ("starts_with", "flagd_starts_with"),
    ("ends_with", "flagd_ends_with"),
];
const DEPTH_MAX: usize = 64;
/// Shared evaluators can multiply a rule.
const VALUES_MAX: usize = 200_000;

static ENGINES: LazyLock<[Engine; 2]> = LazyLock::new(|| [Fractional::Text, Fractional::Cbor].map(engine));

fn engine(fractional: Fractional) -> Engine {
    let config = EvaluationConfig::default()
        .with_division_by_zero(DivisionByZeroHandling::ThrowError)
        .with_loose_equality_errors(false);
    Engine::builder()
        .with_config(config)
        .add_operator(OWN[0].1, fractional)
        .add_operator(OWN[1].1, Affix(|text, part| text.starts_with(part)))
        .add_operator(OWN[2].1, Affix(|text, part| text.ends_with(part)))
        .add_operator(meter::OPERATOR, Meter)
        .build()
}

pub(super) struct Rule(Logic, &'static Engine);

/// Replaces each `{"$ref": NAME}` by that entry of `$evaluators`.
pub(super) fn resolve(rule: &Value, document: &Value) -> Result<Value, String> {
    fn inner(rule: &Value, shared: &Value, depth: usize, count: &mut usize) -> Result<Value, String> {
        *count += 1;
        if depth > DEPTH_MAX || *count > VALUES_MAX {
            return Err(
                "it is too large or too deep, or its evaluators refer to each other in a circle".to_owned()
            );
        }
        if let Some(name) = rule.get("$ref").and_then(Value::as_str) {
            return inner(
                shared.get(name).ok_or_else(|| format!("$evaluators has no {name}"))?,
                shared,
                depth + 1,
                count,
            );
        }
        let mut each = |value| inner(value, shared, depth + 1, count);
        match rule {
            Value::Array(items) => items.iter().map(each).collect(),
            Value::Object(table) => {
                table.iter().map(|(key, value)| Ok((key.clone(), each(value)?))).collect()
            }
            other => Ok(other.clone()),
        }
    }
    inner(rule, &document["$evaluators"], 0, &mut 0)
}

/// The rule as the engine gets it: with our operators, and metered.
fn prepare(rule: &Value) -> Value {
    let rename = |key: &str| OWN.iter().find(|(name, _)| *name == key).map_or(key, |(_, own)| own).to_owned();
    match rule {
        Value::Array(items) => items.iter().map(prepare).collect(),
        Value::Object(table) => {
            metered(table.iter().map(|(key, value)| (rename(key), prepare(value))).collect())
        }
        other => other.clone(),
    }
}

impl Rule {
    pub(super) fn compile(rule: &Value, fractional: Fractional) -> Result<Self, String> {
        let engine = &ENGINES[fractional as usize];
        engine.compile(&prepare(rule)).map(|logic| Self(logic, engine)).map_err(|error| error.to_string())
    }

    pub(super) fn evaluate(&self, context: &Value) -> Result<Value, String> {
        let evaluate = || self.1.session().eval_into(&self.0, context).map_err(|error| error.to_string());
        within_limit(evaluate).map_err(|why| match why {
            why if why.contains("NaN") => {
                "it divides by zero, or calculates with what is no number".to_owned()
            }
            why => why,
        })
    }

    /// `None` leaves it to the default.
    pub(super) fn variant(&self, context: &Value) -> Result<Option<String>, String> {
        self.evaluate(context).map(|value| (!value.is_null()).then(|| text_of(&value)))
    }
}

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
