//! Tells operators of a takeover, and of all that would prevent one.

use groundswell_api::output::without_output;
use groundswell_api::reports::TroubleKind;
use groundswell_protocol::failover::{LEASE, Outage, Takeover};
use groundswell_protocol::time::Span;
use groundswell_units::formatting::span;

use super::book::{Book, Entry};
use super::plan::Plan;
use crate::duties::now;
use crate::finding::Finding;

/// After each start, update and restore, the standbys need a moment for their next copy.
const PATIENCE: Span = Span::seconds(15);
const TAKEOVER_SHOWN_FOR: Span = Span::seconds(600);

pub(super) fn list(book: &mut Book) -> Vec<Finding> {
    let now = now();
    let mut findings = Vec::new();
    for entry in book.entries.values_mut().filter(|entry| entry.service.terms.is_some()) {
        let mut sentences = Vec::from_iter(outage(entry, &book.plan));
        let is_recent = entry.facts.took_over_at.is_some_and(|at| now < at + TAKEOVER_SHOWN_FOR);
        if is_recent
            && entry.participant.is_owner()
            && let Some(takeover) = entry.participant.record().and_then(|record| record.takeover)
        {
            sentences.push(describe_takeover(&takeover, &book.plan));
        }
        match weakness(entry) {
            Some(why) if now >= *entry.facts.troubled_since.get_or_insert(now) + PATIENCE => {
                sentences.push(why);
            }
            Some(_) => {}
            None => entry.facts.troubled_since = None,
        }
        if !sentences.is_empty() {
            let why = sentences.join("; ");
            findings.push(Finding { kind: TroubleKind::Failover, component: entry.component.clone(), why });
        }
    }
    findings
}

pub(super) fn describe_takeover(takeover: &Takeover, plan: &Plan) -> String {
    let from = plan.name_of(&takeover.from);
    let Some(heard) = takeover.last_heard_unix_ms else {
        return format!("it has taken over from {from}, with a copy that is within `lose_at_most`");
    };
    let lost = span(heard.saturating_sub(takeover.copy_unix_ms).next_multiple_of(1_000));
    format!(
        "it has taken over from {from}, and lacks its last {lost} of writes, or up to {} more if that machine kept running",
        span(LEASE.0)
    )
}

fn outage(entry: &Entry, plan: &Plan) -> Option<String> {
    let owner = plan.name_of(&entry.participant.record()?.owner.node);
    Some(match entry.participant.outage(now())? {
        Outage::NoRecentCopy => format!(
            "{owner} is silent, and no copy is known to be within `lose_at_most`: bring it back, or accept the loss with \
             `swell component move {} --to MACHINE`",
            entry.component
        ),
        _ if entry.facts.held.is_none() => format!(
            "{owner} is silent, and this standby has no copy that it can start the done release on: unless another has, \
             bring that machine back, or use `swell component move {} --to MACHINE`",
            entry.component
        ),
        Outage::NoMajority => format!("{owner} is silent, and too few machines answer to elect a successor"),
        Outage::Waiting(patience) => {
            format!(
                "{owner} is silent; a standby takes over once most have not heard it for {}",
                span(patience.0)
            )
        }
    })
}

/// Says why the service would not survive the loss of its owner, as far as this machine is concerned.
fn weakness(entry: &Entry) -> Option<String> {
    let Entry { participant, service, facts, .. } = entry;
    if let Some(problem) = &facts.standby_problem {
        return Some(format!("this standby is not ready: {problem}"));
    }
    if let Some(part) = &facts.lost_part {
        return Some(format!(
            "the data of {part} is gone from this machine, so it leaves the service to a standby"
        ));
    }
    if let Some(part) = &facts.full_part {
        return Some(format!(
            "the disk of {part} is full on this machine, so it leaves the service to a standby"
        ));
    }
    if facts.needs_operator {
        return Some(format!(
            "the machines that could have taken over were retired or reinstalled: if the data here is the latest, run \
             `swell component start {} --as-is` on this machine",
            entry.component
        ));
    }
    let Some(record) = participant.record() else {
        let why = "its failover has not begun, since too few voters answer";
        return service.is_bound_here.then(|| why.to_owned());
    };
    if participant.is_barred() {
        return None;
    }
    // The deployment has said so, and nothing was lost since. `swell status` still shows that it has no standby.
    if entry.was_always_alone {
        return None;
    }
    if record.standbys.is_empty() {
        return Some("it has no standby: no other machine of its environment fits and answers".to_owned());
    }
    if !participant.could_be_replaced(now()) {
        return Some("too few machines answer to elect a successor, should this one be lost".to_owned());
    }
    if !record.ready.is_empty() {
        return None;
    }
    let usual =
        "the service is stopped, its standbys are drained, or snapshots take too long to make and send";
    let cause = without_output(facts.owner_problem.as_deref().unwrap_or(usual));
    Some(format!("no standby has a copy within `lose_at_most`, so none would take over: {cause}"))
}
