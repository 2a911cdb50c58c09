//! The names of the fields that a plan file may have, and hints for those that are misspelled or misplaced.

use toml::{Table, Value};

use super::place::{Mistake, Place, tables};
use crate::fields::{UnknownField, check_fields, unknown_field};
use crate::nearest::nearest;

pub(super) const PLAN_FIELDS: [&str; 36] = [
    "preset",
    "waves",
    "trial",
    "enough",
    "whole_waves",
    "bake",
    "later",
    "watch",
    "canary",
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
/// A serialised plan has these names. They are read too, and only suggested for a near miss.
pub(super) const SERIALISED_FIELDS: [&str; 10] = [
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
const CANARY_FIELDS: [&str; 3] = ["check", "check_timeout", "approve"];
const BUDGET_FIELDS: [&str; 2] = ["zone", "fleet"];
const RUNG_FIELDS: [&str; 2] = ["nodes", "permille"];
const ACTION_FIELDS: [&str; 4] = ["http", "tcp", "exec", "process"];
pub(super) const PROBE_FIELDS: [&str; 9] = [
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

/// Checks field names at every level, because serde accepts unknown fields inside probes.
pub(super) fn check(table: &Table) -> Result<(), Mistake<'_>> {
    if let Some(name) = table.keys().find(|name| !is_plan_field(name)) {
        return Err(Mistake(Place::of(name), format!("a plan has no field {name:?}; {}", field_hint(name))));
    }
    for (name, ring) in table.get("ring").and_then(Value::as_table).into_iter().flatten() {
        let Some(ring) = ring.as_table() else { continue };
        let place = Place { key: Some(name), inner: unknown_field(ring, &RING_FIELDS), ..Place::of("ring") };
        check_not_misplaced(place, ring, &RING_FIELDS).map_err(|mistake| Mistake(place, mistake.1))?;
        check_fields(ring, "an environment", &RING_FIELDS).map_err(|why| Mistake(place, why.to_string()))?;
    }
    if let Some(gate) = table.get("canary").and_then(Value::as_table) {
        check_not_misplaced(Place::of("canary"), gate, &CANARY_FIELDS)?;
        Place::of("canary").check_fields(gate, "[canary]", &CANARY_FIELDS)?;
    }
    if let Some(budgets) = table.get("unavailable").and_then(Value::as_table) {
        check_not_misplaced(Place::of("unavailable"), budgets, &BUDGET_FIELDS)?;
        Place::of("unavailable").check_fields(budgets, "`unavailable`", &BUDGET_FIELDS)?;
    }
    check_ladder_fields(table).map_err(|why| Mistake(Place::of("ladder"), why.to_string()))?;
    for (place, probe) in tables(table, "probes") {
        check_probe(place, probe)?;
    }
    Ok(())
}

/// Checks a probe's fields, and that it has exactly one action.
fn check_probe<'a>(place: Place<'a>, probe: &'a Table) -> Result<(), Mistake<'a>> {
    check_not_misplaced(place, probe, &PROBE_FIELDS)?;
    place.check_fields(probe, "a probe", &PROBE_FIELDS)?;
    let actions: Vec<&str> = ACTION_FIELDS.into_iter().filter(|action| probe.contains_key(*action)).collect();
    let place = Place { key: actions.first().copied(), ..place };
    let why = match actions.as_slice() {
        [action] => return check_action(place, probe, action),
        [] => "a probe has none of http, tcp, exec and process".to_owned(),
        several => format!("a probe has {} at once: write one block each", several.join(" and ")),
    };
    Err(Mistake(place, why))
}

fn is_plan_field(name: &str) -> bool {
    PLAN_FIELDS.contains(&name) || SERIALISED_FIELDS.contains(&name)
}

/// Says where an unknown field belongs, or which one was probably meant.
fn field_hint(name: &str) -> String {
    if RING_FIELDS.contains(&name) {
        return "it belongs under [canary], or under an environment's heading, like [ring.staging]"
            .to_owned();
    }
    if matches!(name, "scaling" | "metrics" | "instances") {
        return "it belongs at the top level of component.toml".to_owned();
    }
    if matches!(name, "shadow" | "ab" | "drift" | "validation") {
        return "it belongs under [model] in component.toml".to_owned();
    }

    let synonym = FIELD_SYNONYMS.iter().find(|(_, others)| others.contains(&name)).map(|(field, _)| *field);
    match synonym.or_else(|| nearest(name, &[&PLAN_FIELDS[..], &SERIALISED_FIELDS].concat())) {
        Some(near) => format!("did you mean `{near}`?"),
        None => format!("its fields are {}", PLAN_FIELDS.join(", ")),
    }
}

/// Refuses a top-level field inside `block`. In TOML, a line that is appended to a file belongs to its last block.
pub(super) fn check_not_misplaced<'a>(
    place: Place<'a>,
    block: &'a Table,
    own: &[&str],
) -> Result<(), Mistake<'a>> {
    match unknown_field(block, own).filter(|name| is_plan_field(name)) {
        None => Ok(()),
        Some(name) => Err(Mistake(
            Place { key: Some(name), ..place },
            format!("`{name}` is a field of the plan: move it above the first heading in brackets"),
        )),
    }
}

pub(crate) fn check_ladder_fields(table: &Table) -> Result<(), UnknownField> {
    let mut rungs = tables(table, "ladder");
    rungs.try_for_each(|(_, rung)| check_fields(rung, "a rung of the ladder", &RUNG_FIELDS))
}

fn check_action<'a>(place: Place<'a>, probe: &Table, action: &str) -> Result<(), Mistake<'a>> {
    let fields: &[&str] = match action {
        "http" => &["port", "path"],
        "tcp" => &["port"],
        "exec" => &["command"],
        _ => &[],
    };
    let subject = format!("the probe action {action}");
    let Some(Value::Table(inner)) = probe.get(action) else {
        return Err(Mistake(place, format!("{subject} is written as `{action} = {{ … }}`")));
    };
    check_fields(inner, &subject, fields).map_err(|why| Mistake(place, why.to_string()))
}
