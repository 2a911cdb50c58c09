//! Explains a rollout that the fleet no longer tracks, from its record.

use std::collections::BTreeMap;

use groundswell_api::rollouts::{RolloutRecord, Stopper};
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::Status;
use groundswell_protocol::node::record::Ending;
use groundswell_release::joining::admitted::Admitted;
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::{count, span, when};

use crate::describe::release_name;
use crate::stops;

pub fn explain(record: &RolloutRecord, machines: &Admitted) -> String {
    let RolloutRecord { component, version, order, open, members, .. } = record;
    let how = match record.ending {
        Some(Ending::Done) => "was done".to_owned(),
        Some(Ending::Superseded) => "was superseded by a later release".to_owned(),
        Some(Ending::Stopped) => {
            let why = stops::recorded_reason(record).unwrap_or("the reason is not known to this agent");
            format!("was stopped: {why}{}", stoppers(record, machines))
        }
        None => "was in progress when this agent last heard of it".to_owned(),
    };
    let members = count(*members, "member");
    format!(
        "{component} {version} (sequence {}) {how}. {open} of {members} were open.{}\nTime: {}.\n\
         The fleet no longer tracks it; this is from the agent's history.",
        order.sequence,
        found_worse(record),
        times(record)
    )
}

/// Returns lines to append to an explanation, one for each comparison that found the release worse.
pub fn found_worse(record: &RolloutRecord) -> String {
    record.found_worse.iter().map(|what| format!("\nMeasured at that time: {what}.")).collect()
}

pub fn times(record: &RolloutRecord) -> String {
    let now = unix_seconds();
    let at = |ms: u64| when(ms / 1000, now);
    match (record.began_unix_ms, record.ended_unix_ms) {
        (Some(began), Some(ended)) => {
            format!("began {}, took {}", at(began), span(ended.saturating_sub(began)))
        }
        (Some(began), None) => format!("began {}", at(began)),
        (None, Some(ended)) => format!("ended {}", at(ended)),
        (None, None) => "not known: it ended before this agent kept records".to_owned(),
    }
}

/// Names the jurors or operators who stopped it, as a suffix for the reason.
pub fn stoppers(record: &RolloutRecord, machines: &Admitted) -> String {
    let names: Vec<String> = record
        .stopped_by
        .iter()
        .map(|stopper| match stopper {
            Stopper::Juror(node) => format!("machine {}", machines.describe(node)),
            Stopper::Operator(key) => format!("operator key {}", key.short()),
        })
        .collect();
    if names.is_empty() { String::new() } else { format!(" ({})", names.join(", ")) }
}

/// Returns `component version` for each release that the status or the history knows.
pub fn release_names(status: &Status, history: &[RolloutRecord]) -> BTreeMap<RolloutId, String> {
    let mut names = BTreeMap::new();
    for record in history {
        names.insert(record.rollout, format!("{} {}", record.component, record.version));
    }
    for component in &status.components {
        let installed = &component.installed;
        let slots = [&installed.active, &installed.previous, &installed.anchor, &installed.trial];
        for slot in slots.into_iter().flatten() {
            names.insert(slot.rollout, format!("{} {}", component.component, slot.version));
        }
    }
    for rollout in &status.rollouts {
        names.insert(rollout.rollout, release_name(rollout));
    }
    names
}
