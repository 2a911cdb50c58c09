//! Explains a rollout that the fleet no longer tracks, from its record.

use std::collections::BTreeMap;

use groundswell_api::rollouts::{RolloutRecord, Stopper};
use groundswell_protocol::facts::{RolloutId, VoteState};
use groundswell_protocol::node::Status;
use groundswell_protocol::node::record::Ending;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::rollback::{is_rollback_note, without_sequence};
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::{count, span, truncated_list, when};

use crate::describe::release_name;
use crate::{NODES_SHOWN, stops, watch};

pub fn explain(record: &RolloutRecord, machines: &Admitted) -> String {
    let RolloutRecord { component, version, order, open, members, .. } = record;
    let how = match record.ending {
        Some(Ending::Done) => "was done".to_owned(),
        Some(Ending::Superseded) => "was superseded by a later release".to_owned(),
        Some(Ending::Stopped) if record.is_recalled => {
            let why = stops::cause_of_recall(&record.votes);
            format!("was {}: {why}{}", watch::RECALLED, stoppers(record, machines))
        }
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

/// Says who stopped it, as a suffix for the reason. The voters need not have run it, so those that failed are named apart.
pub fn stoppers(record: &RolloutRecord, machines: &Admitted) -> String {
    let mut voters = Vec::new();
    let mut parts = Vec::new();
    for stopper in &record.stopped_by {
        match stopper {
            Stopper::Juror(node) => voters.push(machines.describe(node)),
            Stopper::Operator(key) => parts.push(format!("operator key {}", key.short())),
        }
    }
    if !voters.is_empty() {
        let failed = record.votes.iter().filter(|vote| matches!(vote.state, Some(VoteState::Failed(_))));
        let failed: Vec<String> =
            failed.map(|vote| format!("machine {}", machines.describe(&vote.node))).collect();
        if !failed.is_empty() {
            parts.push(format!("{} failed", truncated_list(&failed, NODES_SHOWN)));
        }
        parts.push(format!("the stop was voted by {}", voters.join(", ")));
    }
    if parts.is_empty() { String::new() } else { format!(" ({})", parts.join("; ")) }
}

/// Rewords the note of a rollback within a text. Its sequence would be taken for a version.
pub fn without_sequences(text: &str) -> String {
    match text.char_indices().find(|(index, _)| is_rollback_note(&text[*index..])) {
        Some((index, _)) => format!("{}{}", &text[..index], without_sequence(&text[index..])),
        None => text.to_owned(),
    }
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

#[cfg(test)]
mod tests {
    use groundswell_protocol::facts::Failure;
    use groundswell_release::sample;

    use super::*;

    #[test]
    fn voters_are_not_named_as_if_they_had_failed() {
        let mut rollout = sample::rollout("web", 1);
        rollout.votes[0].state = Some(VoteState::Failed(Failure::Unknown));
        let [failed, voter] = [0, 1].map(|rank| rollout.votes[rank].node);
        let record = RolloutRecord { stopped_by: vec![Stopper::Juror(voter)], ..RolloutRecord::of(&rollout) };
        assert_eq!(
            stoppers(&record, &Admitted::default()),
            format!(" (machine {} failed; the stop was voted by {})", failed.short(), voter.short())
        );
    }

    #[test]
    fn a_rollbacks_sequence_is_left_out_of_a_sentence() {
        assert_eq!(without_sequences("Née: \"rollback to sequence 3: slow\"."), "Née: \"a rollback: slow\".");
    }
}
