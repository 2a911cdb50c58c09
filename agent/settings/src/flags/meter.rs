//! Bounds the memory and time of one evaluation.
//!
//! A rule such as `reduce` with `merge` or `cat` grows with the square of the caller's context, or faster. All that a rule
//! builds is made of what it reads and of what its loops yield, so those pass through an operator that counts them.

use std::cell::Cell;

use datalogic_rs::bumpalo::Bump;
use datalogic_rs::operator::EvalContext;
use datalogic_rs::{ArenaExt, CustomOperator, DataValue};
use serde_json::{Map, Value, json};

pub(super) const OPERATOR: &str = "flagd_metered";
const BYTES_MAX: usize = 16 << 20;
/// What a value takes besides its text.
const VALUE_BYTES: usize = 32;
/// Above that of any JSON that is parsed. A loop can nest values further than the stack allows.
const DEPTH_MAX: usize = 160;
const LOOPS: [&str; 6] = ["map", "reduce", "filter", "all", "none", "some"];

thread_local! {
    /// `None` once it is used up.
    static LEFT: Cell<Option<usize>> = const { Cell::new(None) };
}

/// One operation of a rule, counting what it reads or what its loop yields.
pub(super) fn metered(mut operation: Map<String, Value>) -> Value {
    let counted = |rule: Value| json!({ OPERATOR: [rule] });
    for (name, arguments) in &mut operation {
        if let Some(body) = arguments.get_mut(1).filter(|_| LOOPS.contains(&name.as_str())) {
            *body = counted(body.take());
        }
    }
    let reads = operation.contains_key("var") || operation.contains_key("val");
    if reads { counted(operation.into()) } else { operation.into() }
}

/// Runs one evaluation.
pub(super) fn within_limit<T>(evaluate: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    LEFT.set(Some(BYTES_MAX));
    let outcome = evaluate();
    LEFT.take().map_or_else(
        || {
            Err(format!(
                "it works through more than {} MiB for this context: send shorter lists",
                BYTES_MAX >> 20
            ))
        },
        |_| outcome,
    )
}

/// What is `left` after this value.
fn after(value: &DataValue<'_>, left: usize, depth: usize) -> Option<usize> {
    let left =
        left.checked_sub(VALUE_BYTES + value.as_str().map_or(0, str::len)).filter(|_| depth < DEPTH_MAX)?;
    let left =
        value.as_array().into_iter().flatten().try_fold(left, |left, item| after(item, left, depth + 1))?;
    let mut fields = value.as_object().into_iter().flatten();
    fields.try_fold(left, |left, (name, field)| after(field, left.checked_sub(name.len())?, depth + 1))
}

pub(super) struct Meter;

impl CustomOperator for Meter {
    fn evaluate<'a>(
        &self,
        args: &[&'a DataValue<'a>],
        _: &mut EvalContext<'_, 'a>,
        arena: &'a Bump,
    ) -> datalogic_rs::Result<&'a DataValue<'a>> {
        let value = args.first().copied().unwrap_or(arena.null());
        LEFT.set(LEFT.get().and_then(|left| after(value, left, 0)));
        LEFT.get().map(|_| value).ok_or_else(|| datalogic_rs::Error::invalid_arguments("too much"))
    }
}
