//! Shrinking pass that simplifies values: default links and plan, round numbers, earlier times.
//!
//! It works on the TOML form, where every quantity has a unit, so new kinds of fault need no code here.

use toml::{Table, Value};

use super::{Failing, ShrinkCandidate, Shrinker};
use crate::scenario::links::LinkSpec;
use crate::scenario::notation::Rounder;
use crate::scenario::{Scenario, plan};

pub(super) fn all(shrinker: &mut Shrinker<'_>) {
    try_defaults(shrinker);
    while round(shrinker) {}
}

/// Tries the default links, plan and gossip setting: all at once, then key by key.
fn try_defaults(shrinker: &mut Shrinker<'_>) {
    let mut alike = shrinker.best.clone();
    alike.scenario.groups.clear();
    shrinker.try_candidates(vec![ShrinkCandidate { failing: alike, what: "machines all alike".to_owned() }]);
    let mut all = shrinker.best.clone();
    all.scenario.links = LinkSpec::default();
    all.scenario.plan = plan();
    all.scenario.gossip = true;
    let usual = all.scenario.clone();
    if shrinker
        .try_candidates(vec![ShrinkCandidate { failing: all, what: "default links and plan".to_owned() }])
    {
        return;
    }
    let (Some(usual), Some(table)) = (table(&usual), table(&shrinker.best.scenario)) else { return };
    for part in ["gossip", "links", "plan"] {
        let paths = match table.get(part) {
            Some(Value::Table(inner)) => inner.keys().map(|key| vec![part.to_owned(), key.clone()]).collect(),
            _ => vec![vec![part.to_owned()]],
        };
        for path in paths {
            let Some(value) =
                at(&usual, &path).cloned().or_else(|| (part == "gossip").then_some(Value::Boolean(true)))
            else {
                continue;
            };
            let candidate = replaced(&shrinker.best, &path, value, &format!("default {}", path.join(" ")));
            shrinker.try_candidates(candidate.into_iter().collect());
        }
    }
}

/// Tries a rounder form of each quantity; true if one was taken.
fn round(shrinker: &mut Shrinker<'_>) -> bool {
    let Some(table) = table(&shrinker.best.scenario) else { return false };
    let mut paths = Vec::new();
    for part in ["step", "links", "release", "plan"] {
        if let Some(value) = table.get(part) {
            quantities(value, &mut vec![part.to_owned()], &mut paths);
        }
    }
    let mut taken = false;
    for path in paths {
        let Some(Value::String(text)) = at(&table, &path).cloned() else { continue };
        // Values in steps may also get smaller; all others are only rounded.
        let candidates = Rounder::of(&text, path.first().is_some_and(|part| part == "step"))
            .into_iter()
            .filter_map(|rounder| {
                let what = format!("{text} is {rounder}");
                replaced(&shrinker.best, &path, Value::String(rounder), &what)
            })
            .collect();
        taken |= shrinker.try_candidates(candidates);
        if shrinker.search.timed_out() {
            return false;
        }
    }
    taken
}

fn table(scenario: &Scenario) -> Option<Table> {
    Table::try_from(scenario).ok()
}

/// Collects the paths of all strings that may be quantities.
fn quantities(value: &Value, path: &mut Vec<String>, found: &mut Vec<Vec<String>>) {
    match value {
        Value::String(_) => found.push(path.clone()),
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                path.push(index.to_string());
                quantities(item, path, found);
                path.pop();
            }
        }
        Value::Table(table) => {
            for (key, item) in table.iter().filter(|(key, _)| *key != "version") {
                path.push(key.clone());
                quantities(item, path, found);
                path.pop();
            }
        }
        _ => {}
    }
}

fn at<'a>(table: &'a Table, path: &[String]) -> Option<&'a Value> {
    let (first, rest) = path.split_first()?;
    rest.iter().try_fold(table.get(first)?, |value, word| match value {
        Value::Array(items) => items.get(word.parse::<usize>().ok()?),
        Value::Table(table) => table.get(word),
        _ => None,
    })
}

/// The scenario with one value replaced; `None` if it no longer deserialises.
fn replaced(best: &Failing, path: &[String], value: Value, what: &str) -> Option<ShrinkCandidate> {
    let mut root = Value::Table(table(&best.scenario)?);
    let mut target = &mut root;
    for word in path {
        target = match target {
            Value::Array(items) => items.get_mut(word.parse::<usize>().ok()?)?,
            Value::Table(table) => table.entry(word).or_insert(Value::Boolean(true)),
            _ => return None,
        };
    }
    *target = value;
    let scenario: Scenario = root.try_into().ok()?;
    Some(ShrinkCandidate { failing: Failing { scenario, seed: best.seed }, what: what.to_owned() })
}
