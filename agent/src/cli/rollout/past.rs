//! Fetches and formats the agent's history of retired rollouts.

use std::fmt::Write;

use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::trust::names::ComponentName;
use serde::Serialize;

use super::votes;
use crate::cli::clock;
use crate::cli::daemon::SocketArgs;
use crate::cli::failure::CliError;
use crate::cli::formatting::{count, span, when};

use crate::cli::screen::Screen;

use groundswell_agent::history::{RingApproval, RolloutRecord, Stopper};
use groundswell_agent::telemetry::describe::{describe_ending, describe_signers};

/// The agent's history, newest first.
pub(super) fn records(socket: &SocketArgs) -> Result<Vec<RolloutRecord>, CliError> {
    socket.daemon()?.request(async |client| client.rollouts().await)
}

/// Uses the same JSON keys as a tracked rollout.
#[derive(Serialize)]
pub(super) struct PastExplainReport<'a> {
    #[serde(flatten)]
    pub(super) record: &'a RolloutRecord,
    pub(super) explanation: String,
}

pub(super) fn show(record: &RolloutRecord, screen: Screen) -> String {
    let RolloutRecord { component, version, order, open, members, .. } = record;
    let release = screen.strong(&format!("{component} {version}"));
    let state = record.ending.map_or("not known", describe_ending);
    let mut text = format!("{release}  sequence {}  {state}  {open}/{members} open\n", order.sequence);
    let _ = writeln!(text, "rollout  {}", record.rollout);
    if !record.signed_by.is_empty() {
        let _ = writeln!(text, "signed   {}", describe_signers(&record.signed_by));
    }
    if !record.note.is_empty() {
        let _ = writeln!(text, "note     {}", record.note);
    }
    let _ = writeln!(text, "time     {}", times(record));
    if !record.lane.is_normal() {
        let _ = writeln!(text, "lane     {}", record.lane.as_str());
    }
    if !record.bundle.is_empty() {
        let parts: Vec<&str> = record.bundle.iter().map(ComponentName::as_str).collect();
        let _ = writeln!(text, "bundle   {}", parts.join(", "));
    }
    if !record.rings.is_empty() {
        let _ = writeln!(text, "rings    {}", record.rings.join(", "));
    }
    text.push_str(&approvals(record));
    text.extend(record.pins.iter().map(|pin| format!("pin      {pin}\n")));
    if let Some(why) = &record.stopped_why {
        let _ = writeln!(text, "why      {why}{}", stoppers(record));
    }
    text.extend(record.found_worse.iter().map(|what| format!("measured {what}\n")));
    if !record.counts.is_empty() {
        let counts: Vec<String> =
            record.counts.iter().map(|(vote, count)| format!("{count} {vote}")).collect();
        let _ = writeln!(text, "votes    {}", counts.join(", ").replace('_', " "));
    }
    if !record.votes.is_empty() {
        text.push('\n');
        text.push_str(&votes::table_of(&record.votes, *open, screen));
    }
    text
}

/// A line for each approval.
pub(super) fn approvals(record: &RolloutRecord) -> String {
    let line = |approval: &RingApproval| {
        let keys: Vec<String> = approval.keys.iter().map(PublicKey::short).collect();
        let note = if approval.note.is_empty() { String::new() } else { format!(": {}", approval.note) };
        let time = when(approval.unix_ms / 1000, clock::now());
        format!("approved ring {} by {}, {time}{note}\n", approval.ring, keys.join(", "))
    };
    record.approvals.iter().map(line).collect()
}

pub(super) fn explain(record: &RolloutRecord) -> String {
    let RolloutRecord { component, version, order, open, members, .. } = record;
    let how = match record.ending {
        Some(Ending::Done) => "was done".to_owned(),
        Some(Ending::Superseded) => "was superseded by a later release".to_owned(),
        Some(Ending::Stopped) => {
            let why = record.stopped_why.as_deref().unwrap_or("the reason is not known to this agent");
            format!("was stopped: {why}{}", stoppers(record))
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

/// Further lines for an explanation.
pub(super) fn found_worse(record: &RolloutRecord) -> String {
    record.found_worse.iter().map(|what| format!("\nMeasured at that time: {what}.")).collect()
}

/// `None` also for an agent before 0.2.0, which has no records.
pub(super) fn record_of(socket: &SocketArgs, rollout: RolloutId) -> Option<RolloutRecord> {
    records(socket).ok()?.into_iter().find(|record| record.rollout == rollout)
}

fn times(record: &RolloutRecord) -> String {
    let now = clock::now();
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

/// The jurors or operators who stopped it, as a suffix for the reason.
pub(super) fn stoppers(record: &RolloutRecord) -> String {
    let names: Vec<String> = record
        .stopped_by
        .iter()
        .map(|stopper| match stopper {
            Stopper::Juror(node) => format!("juror {}", node.short()),
            Stopper::Operator(key) => format!("operator key {}", key.short()),
        })
        .collect();
    if names.is_empty() { String::new() } else { format!(" ({})", names.join(", ")) }
}
