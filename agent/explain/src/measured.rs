//! Explains what measurements say about a rollout: its rules, comparisons and error budget.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use groundswell_protocol::facts::{StopReason, VoteState};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::measure::compare::{ODDS_TO_DECIDE, Verdict};
use groundswell_protocol::measure::panel::{RuleSummary, Summary};
use groundswell_protocol::measure::words::amount;
use groundswell_protocol::measure::{Action, Missing, RuleState, Unit};
use groundswell_protocol::node::event::Hold;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::{RolloutStatus, VoteStatus};
use groundswell_units::formatting::{count, seconds, truncated_list};

use crate::describe::{open_count, rule_concern};
use crate::rules::{unwatched_in, why_unwatched};
use crate::{NODES_SHOWN, Wording};

fn rules(rollout: &RolloutStatus) -> impl Iterator<Item = &RuleSummary> {
    rollout.measured.iter().flat_map(|summary| &summary.rules)
}

/// Returns the rules that can hold the rollout.
fn binding_rules(rollout: &RolloutStatus) -> impl Iterator<Item = &RuleSummary> {
    rules(rollout).filter(|result| result.rule.then != Action::Warn)
}

fn verdict(result: &RuleSummary) -> Option<Verdict> {
    result.comparison.as_ref().map(|comparison| comparison.verdict)
}

fn is_not_known(result: &RuleSummary) -> bool {
    result.not_known > 0 || verdict(result) == Some(Verdict::NotKnown)
}

fn missing(result: &RuleSummary) -> Option<Missing> {
    result.comparison.as_ref().and_then(|comparison| comparison.missing).or(result.missing)
}

/// Lists the metrics of the binding rules that `is_meant` picks.
fn metrics(rollout: &RolloutStatus, is_meant: impl Fn(&RuleSummary) -> bool) -> Option<String> {
    let mut names: Vec<String> = binding_rules(rollout)
        .filter(|result| is_meant(result))
        .map(|result| result.rule.metric.to_string())
        .collect();
    names.dedup();
    (!names.is_empty()).then(|| truncated_list(&names, NODES_SHOWN))
}

pub(super) fn held_by_rule(rollout: &RolloutStatus) -> String {
    let is_undecided = |vote: &&VoteStatus| vote.state == Some(VoteState::Trying) && !vote.note.is_empty();
    if let Some(vote) = rollout.votes.iter().find(is_undecided) {
        return format!(
            "It is held by its rules, and continues automatically when they are met. A machine says that {}.",
            vote.note
        );
    }
    let which = metrics(rollout, |result| result.firing + result.pending > 0);
    let tally = &rollout.tally;
    let unknown = match tally.not_known {
        0 => String::new(),
        nodes => format!(" and {nodes} without a value"),
    };
    format!(
        "It is held by its rules: {} of {} open machines are beyond a limit{}{unknown}, and {} hold it. It continues \
         when they are back within it; a machine that stays beyond a limit with `then = \"stop\"` fails.",
        tally.by_rules.saturating_sub(tally.not_known),
        open_count(rollout),
        which.map(|names| format!(" ({names})")).unwrap_or_default(),
        tally.hold_at
    )
}

pub(super) fn held_by_comparison(rollout: &RolloutStatus) -> String {
    if let Some(worse) = metrics(rollout, |result| verdict(result) == Some(Verdict::Worse)) {
        return format!(
            "It is held because {worse} is worse than on machines without it. It continues if the difference falls \
             within the tolerance."
        );
    }
    let unclear = metrics(rollout, |result| verdict(result) == Some(Verdict::Unclear));
    format!(
        "It is held because {} looks worse than on machines without it, though that may still be chance. More \
         measurements decide: it goes on once the difference is within the tolerance, and counts as worse at odds of {ODDS_TO_DECIDE}:1.",
        unclear.as_deref().unwrap_or("a metric")
    )
}

pub(super) fn held_by_missing_values(rollout: &RolloutStatus) -> String {
    if open_count(rollout) == 0 {
        return "It has not begun because its error budget is not known yet. It begins when most waiting machines have \
                reported their requests."
            .to_owned();
    }
    let on = match rollout.tally.not_known {
        0 => "on enough machines to compare".to_owned(),
        nodes => format!("on {nodes} of {} open machines", open_count(rollout)),
    };
    format!(
        "It is held because the value of {} is not known {on}, and what is not known does not pass. It continues \
         when values arrive.",
        metrics(rollout, is_not_known).as_deref().unwrap_or("a metric")
    )
}

pub(super) fn held_by_budget(rollout: &RolloutStatus) -> String {
    let Some(budget) = rollout.measured.as_ref().and_then(|summary| summary.budget) else {
        return "It does not begin because the error budget is used up.".to_owned();
    };
    format!(
        "It does not begin because the error budget is used up: on {}, {} of {} requests failed within {}, and {} \
         must succeed. It begins once enough errors are older than that, or enough requests have succeeded.",
        count(budget.machines, "machine"),
        budget.bad,
        budget.total,
        seconds(budget.objective.over_s),
        amount(budget.objective.target, Unit::Share)
    )
}

/// What an operator can do about a missing value.
pub(super) fn remedy(rollout: &RolloutStatus) -> String {
    let unknown = binding_rules(rollout).filter(|result| is_not_known(result));
    let all_causes =
        unknown.flat_map(|result| missing(result).into_iter().chain(causes(rollout, result).into_keys()));
    let mut seen = BTreeSet::new();
    let mut remedies: Vec<&str> = all_causes.map(remedy_for).filter(|remedy| seen.insert(*remedy)).collect();
    if remedies.is_empty() {
        remedies.push(remedy_for(Missing::NotMeasured));
    }
    remedies.join(", and ")
}

fn remedy_for(cause: Missing) -> &'static str {
    match cause {
        Missing::NotMeasured => "wait for measurements",
        Missing::TooFewRequests => "send these machines more requests",
        Missing::NoServer => "name a Prometheus server in agent.toml and run `swell reload`",
        Missing::NotExposed => "check the metric's name against the component's endpoint",
        Missing::NoEndpoint => {
            "name the component's endpoint with `metrics` in agent.toml and run `swell reload`"
        }
        _ => "see the cause in `swell status` on those machines and remove it",
    }
}

/// Groups the machines with the release that lack the rule's value by cause. The summary has only the commonest.
fn causes(rollout: &RolloutStatus, rule: &RuleSummary) -> BTreeMap<Missing, Vec<NodeId>> {
    let index = rules(rollout).position(|result| result.rule == rule.rule);
    let has_tried = |vote: &&VoteStatus| vote.rank < rollout.open && vote.state != Some(VoteState::Staged);
    let mut causes: BTreeMap<Missing, Vec<NodeId>> = BTreeMap::new();
    for vote in rollout.votes.iter().filter(has_tried) {
        let reading =
            vote.readings.as_ref().zip(index).and_then(|(readings, index)| readings.rules.get(index));
        if let Some(cause) = reading.and_then(|reading| reading.state.why_not_known()) {
            causes.entry(cause).or_default().push(vote.node);
        }
    }
    causes
}

fn finding(rollout: &RolloutStatus, result: &RuleSummary, wording: &Wording) -> String {
    let causes = causes(rollout, result);
    if causes.len() < 2 {
        return format!("Measured: {result}.");
    }
    let causes: Vec<String> =
        causes.iter().map(|(cause, nodes)| format!("on {} {cause}", wording.machines(nodes))).collect();
    format!("Measured: {result}. The causes differ: {}.", causes.join("; "))
}

/// Returns a sentence for each rule that has something to say, the most urgent first.
pub(super) fn findings(rollout: &RolloutStatus, wording: &Wording) -> Vec<String> {
    let Some(summary) = &rollout.measured else { return Vec::new() };
    if !summary.is_counted_here {
        return vec![whom_to_ask(rollout, wording)];
    }

    let mut shown: Vec<&RuleSummary> =
        summary.rules.iter().filter(|result| has_evidence(rollout, result)).collect();
    shown.sort_by_key(|result| Reverse(rule_concern(result)));
    let mut lines: Vec<String> = shown.iter().map(|result| finding(rollout, result, wording)).collect();
    lines.extend(liars(&shown));
    if rollout.ending.is_none() {
        lines.extend(doubtful_by_rules(rollout));
        lines.extend(limits_kept_and_budget(rollout, summary));
    }
    lines
}

fn has_evidence(rollout: &RolloutStatus, result: &RuleSummary) -> bool {
    if rollout.ending.is_none() {
        return open_count(rollout) > 0 && (result.rule.is_comparison() || rule_concern(result) > 0);
    }
    if is_not_known(result) && result.firing == 0 {
        // A machine that had only just switched had no values yet, which is no news.
        return !is_compared_worse(rollout) && missing(result).is_some_and(|why| why != Missing::NotMeasured);
    }
    result.firing > 0 || matches!(verdict(result), Some(Verdict::Worse | Verdict::Unclear))
}

fn is_compared_worse(rollout: &RolloutStatus) -> bool {
    rules(rollout).any(|result| verdict(result) == Some(Verdict::Worse))
}

/// Says what keeps a machine that has not failed from being good.
pub(super) fn concern_of(rollout: &RolloutStatus, vote: &VoteStatus) -> Option<String> {
    if vote.state != Some(VoteState::Healthy) {
        return None;
    }
    let readings = vote.readings.as_ref()?;
    let mut limits = rules(rollout).zip(&readings.rules).filter(|(result, _)| result.rule.judges_machines());
    limits.find_map(|(result, reading)| match reading.state {
        RuleState::Pending | RuleState::Firing => {
            Some(format!("but {} is beyond its limit", result.rule.metric))
        }
        RuleState::NotKnown(_) => Some(format!("but {} is not known", result.rule.metric)),
        RuleState::Ok | RuleState::Unused(_) => None,
    })
}

fn whom_to_ask(rollout: &RolloutStatus, wording: &Wording) -> String {
    let mut jurors: Vec<_> = rollout.ballots.iter().collect();
    jurors.sort_by_key(|ballot| (!ballot.fresh, ballot.juror != rollout.leader));
    let mut names: Vec<String> =
        jurors.iter().take(NODES_SHOWN / 2).map(|ballot| wording.machine(&ballot.juror)).collect();
    if names.is_empty() {
        names.push(wording.machine(&rollout.leader));
    }
    format!(
        "Measurements go to its voters alone, and this machine is not one: for the numbers, ask the agent on {} with \
         --agent.",
        names.join(" or ")
    )
}

/// Says how many lying machines the comparisons withstand.
fn liars(shown: &[&RuleSummary]) -> Option<String> {
    let comparisons = shown.iter().filter_map(|result| result.comparison.as_ref());
    let judged = comparisons.filter(|comparison| {
        matches!(comparison.verdict, Verdict::NotWorse | Verdict::Unclear | Verdict::Worse)
    });
    Some(match judged.map(|comparison| comparison.liars).min()? {
        0 => "With so few machines, one that lies about its numbers could sway a comparison.".to_owned(),
        liars => format!(
            "Up to {} with the release and as many without may lie: that cannot move a group's value beyond those of honest ones.",
            count(liars, "machine")
        ),
    })
}

fn doubtful_by_rules(rollout: &RolloutStatus) -> Option<String> {
    let nodes = rollout.tally.by_rules;
    if nodes == 0 || matches!(rollout.hold, Hold::Rule | Hold::NotKnown) {
        return None;
    }
    Some(format!(
        "Doubtful by a rule, without having failed: {}. That ends when the value is known and within its limit.",
        count(nodes, "machine")
    ))
}

fn limits_kept_and_budget(rollout: &RolloutStatus, summary: &Summary) -> Vec<String> {
    let is_kept = |result: &&RuleSummary| {
        !result.rule.is_comparison()
            && rule_concern(result) == 0
            && result.canaries.value.is_some()
            && why_unwatched(result).is_none()
    };
    let kept = summary.rules.iter().filter(is_kept).count() as u64;

    let mut lines = Vec::new();
    if kept > 0 {
        lines.push(format!(
            "Within their limits: {}; `swell rollout show` has the numbers.",
            count(kept, "rule")
        ));
    }
    if rollout.hold != Hold::BudgetUsedUp
        && let Some(budget) = summary.budget
    {
        lines.push(format!("Measured before it began: {budget}."));
    }
    lines
}

/// What would not show a bad release, while it runs and once it is done.
pub(super) fn unwatched(rollout: &RolloutStatus) -> Option<String> {
    let when = match rollout.ending {
        None => "so far",
        Some(Ending::Done) => "in this rollout",
        Some(Ending::Stopped | Ending::Superseded) => return None,
    };
    unwatched_in(rollout).map(|what| format!("Not watched {when}: {what}."))
}

/// Returns a further way to be stopped, as part of a list.
pub(super) fn stop_condition(rollout: &RolloutStatus) -> &'static str {
    let stops = rules(rollout).any(|result| result.rule.is_comparison() && result.rule.then == Action::Stop);
    if stops { "by a comparison that finds it worse, " } else { "" }
}

/// Whether a comparison stopped it, and this node does not have the numbers (any more).
pub fn lacks_comparison(rollout: &RolloutStatus) -> bool {
    rollout.ballots.iter().any(|ballot| ballot.stop == Some(StopReason::Comparison))
        && !is_compared_worse(rollout)
}
