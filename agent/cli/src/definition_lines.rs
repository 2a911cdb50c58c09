//! A definition's schedules and the names of its variables, for `swell component check` and `swell deploy`.

use std::collections::BTreeSet;
use std::fmt::Write;

use groundswell_release::definition::Definition;
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::{literal, truncated_list};

const NAMES_SHOWN: usize = 40;

pub(crate) fn schedules(definition: &Definition) -> String {
    let mut text = String::new();
    for (task, schedule) in &definition.schedules {
        let times = &schedule.times;
        let machines = if schedule.is_on_every_machine { "every machine" } else { "one machine" };
        let next =
            times.next_after(unix_seconds()).map_or_else(|| "never".to_owned(), |time| times.date(time));
        let _ = writeln!(text, "task    {task}: {times}, on {machines}; next {next}");
    }
    text
}

/// Names the variables that the definition sets for any of its processes.
pub(crate) fn variables(definition: &Definition) -> String {
    let mut names: BTreeSet<_> = definition.environment.keys().collect();
    names.extend(definition.processes.values().flat_map(|process| process.definition.environment.keys()));
    variable_names(&Vec::from_iter(names), "its definition")
}

pub(crate) fn variable_names(names: &[&String], origin: &str) -> String {
    if names.is_empty() {
        return String::new();
    }
    format!("env     {}, from {origin}\n", literal(&truncated_list(names, NAMES_SHOWN)))
}
