//! Bounds the memory and time of one evaluation of a feature flag's rule.
//!
//! A rule such as `reduce` with `merge` or `cat` grows with the square of the caller's context, or faster. All that a rule
//! builds is made of what it reads and of what its loops yield, so those pass through an operator that counts them.

use std::cell::Cell;

use datalogic_rs::bumpalo::Bump;
use datalogic_rs::operator::EvalContext;
use datalogic_rs::{ArenaExt, CustomOperator, DataValue};
use serde_json::{Map, Value, json};

pub(super) const OPERATOR: &str = "flagd_metered";
pub(super) const BYTES_MAX: usize = 16 << 20;
/// What a value takes besides its text.
const VALUE_BYTES: usize = 32;
/// This is deeper than any JSON that is parsed. A loop can nest values further than the stack allows.
const DEPTH_MAX: usize = 160;
const LOOPS: [&str; 6] = ["map", "reduce", "filter", "all", "none", "some"];

thread_local! {
    /// How many more bytes the current evaluation may work through. It is `None` once they are used up.
    static LEFT: Cell<Option<usize>> = const { Cell::new(None) };
}

/// Rewrites one operation of a rule, so that what it reads or what its loop yields passes through [`Meter`].
pub(super) fn metered(mut operation: Map<String, Value>) -> Value {
    let counted = |rule: Value| json!({ OPERATOR: [rule] });
    for (name, arguments) in &mut operation {
        if LOOPS.contains(&name.as_str())
            && let Some(body) = arguments.get_mut(1)
        {
            *body = counted(body.take());
        }
    }
    let reads = operation.contains_key("var") || operation.contains_key("val");
    if reads { counted(operation.into()) } else { operation.into() }
}

/// Runs one evaluation. Returns `None` if it works through more than [`BYTES_MAX`].
pub(super) fn within_limit<T>(evaluate: impl FnOnce() -> T) -> Option<T> {
    LEFT.set(Some(BYTES_MAX));
    let outcome = evaluate();
    LEFT.take().map(|_| outcome)
}

/// Subtracts the value's size from the bytes that are `left`. Returns `None` if it is too large or too deep.
fn charge(value: &DataValue<'_>, mut left: usize, depth: usize) -> Option<usize> {
    if depth >= DEPTH_MAX {
        return None;
    }
    left = left.checked_sub(VALUE_BYTES + value.as_str().map_or(0, str::len))?;
    for item in value.as_array().unwrap_or_default() {
        left = charge(item, left, depth + 1)?;
    }
    for (name, field) in value.as_object().unwrap_or_default() {
        left = charge(field, left.checked_sub(name.len())?, depth + 1)?;
    }
    Some(left)
}

/// The operator that counts its argument's size, and passes it on unchanged.
pub(super) struct Meter;

impl CustomOperator for Meter {
    fn evaluate<'a>(
        &self,
        args: &[&'a DataValue<'a>],
        _: &mut EvalContext<'_, 'a>,
        arena: &'a Bump,
    ) -> datalogic_rs::Result<&'a DataValue<'a>> {
        let value = args.first().copied().unwrap_or(arena.null());
        LEFT.set(LEFT.get().and_then(|left| charge(value, left, 0)));
        LEFT.get().map(|_| value).ok_or_else(|| datalogic_rs::Error::invalid_arguments("too much"))
    }
}
