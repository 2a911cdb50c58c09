//! Targeting rules: JsonLogic with flagd's operators.

use std::sync::LazyLock;

use datalogic_rs::bumpalo::Bump;
use datalogic_rs::operator::EvalContext;
use datalogic_rs::{
    ArenaExt, CustomOperator, DataValue, DivisionByZeroHandling, Engine, EvaluationConfig, Logic,
};
use serde_json::{Map, Value};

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

static ENGINE: LazyLock<Engine> = LazyLock::new(|| {
    let config = EvaluationConfig::default()
        .with_division_by_zero(DivisionByZeroHandling::ThrowError)
        .with_loose_equality_errors(false);
    Engine::builder()
        .with_config(config)
        .add_operator(OWN[0].1, Fractional)
        .add_operator(OWN[1].1, Affix(|text, part| text.starts_with(part)))
        .add_operator(OWN[2].1, Affix(|text, part| text.ends_with(part)))
        .build()
});

pub(super) struct Rule(Logic);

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

fn with_own_operators(rule: &Value) -> Value {
    let rename = |key: &str| OWN.iter().find(|(name, _)| *name == key).map_or(key, |(_, own)| own).to_owned();
    match rule {
        Value::Array(items) => items.iter().map(with_own_operators).collect(),
        Value::Object(table) => table
            .iter()
            .map(|(key, value)| (rename(key), with_own_operators(value)))
            .collect::<Map<_, _>>()
            .into(),
        other => other.clone(),
    }
}

impl Rule {
    pub(super) fn compile(rule: &Value) -> Result<Self, String> {
        ENGINE.compile(&with_own_operators(rule)).map(Self).map_err(|error| error.to_string())
    }

    pub(super) fn evaluate(&self, context: &Value) -> Result<Value, String> {
        ENGINE.session().eval_into(&self.0, context).map_err(|error| match error.to_string() {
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

/// Shares users out by weight: MurmurHash3 of the first argument, or else of the flag's key and the targeting key.
struct Fractional;

impl CustomOperator for Fractional {
    fn evaluate<'a>(
        &self,
        args: &[&'a DataValue<'a>],
        context: &mut EvalContext<'_, 'a>,
        arena: &'a Bump,
    ) -> datalogic_rs::Result<&'a DataValue<'a>> {
        Ok(draw(args, context.root_input()).unwrap_or(arena.null()))
    }
}

fn field<'a>(value: &'a DataValue<'a>, key: &str) -> Option<&'a DataValue<'a>> {
    value.as_object()?.iter().find(|(name, _)| *name == key).map(|(_, value)| value)
}

fn draw<'a>(args: &[&'a DataValue<'a>], context: &'a DataValue<'a>) -> Option<&'a DataValue<'a>> {
    let (first, rest) = args.split_first()?;
    let (user, shares) = match first.as_str() {
        Some(user) => (user.to_owned(), rest),
        None => {
            let user = field(context, "targetingKey")?.as_str().filter(|user| !user.is_empty())?;
            let flag = field(field(context, "$flagd")?, "flagKey")?.as_str()?;
            (format!("{flag}{user}"), if first.is_null() { rest } else { args })
        }
    };
    let share = |share: &&'a DataValue<'a>| {
        let share = share.as_array()?;
        let weight = share.get(1).filter(|weight| !weight.is_null()).map_or(Some(1), DataValue::as_i64)?;
        Some((share.first()?, u64::from(u32::try_from(weight.max(0)).ok()?)))
    };
    let shares: Vec<_> = shares.iter().map(share).collect::<Option<_>>()?;
    let total =
        Some(shares.iter().map(|(_, weight)| weight).sum::<u64>()).filter(|total| *total < 1 << 31)?;
    let mut left = (u64::from(murmur3::murmur3_32_of_slice(user.as_bytes(), 0)) * total) >> 32;
    let chosen =
        shares.into_iter().find(|(_, weight)| left.checked_sub(*weight).map(|rest| left = rest).is_none());
    chosen.map(|(variant, _)| variant)
}
