//! Tests the explanation of every hold reason and ending.

use groundswell_protocol::facts::{Failure, StopReason, VoteState};
use groundswell_protocol::measure::{Missing, Reading, Readings, RuleState};
use groundswell_protocol::node::event::{Hold, Stage};
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::{LocalError, RequirementStatus, RolloutStatus};
use groundswell_protocol::rollout::view::Tally;
use groundswell_protocol::trust::command::Waiver;
use groundswell_release::sample::{self, component, node, opened, rollout, status, summary};

use crate::explain;

const HEALTHY: VoteState = VoteState::Healthy;
const BAD: VoteState = VoteState::Failed(Failure::Recovered);

fn explanation(rollout: &RolloutStatus) -> String {
    explain(&status(vec![rollout.clone()]), rollout)
}

/// The line that says what the rollout waits for.
fn hold_line(rollout: &RolloutStatus) -> String {
    explanation(rollout).lines().nth(2).expect("a third line").to_owned()
}

fn held(hold: Hold) -> RolloutStatus {
    let mut rollout = opened(rollout("web", 2), 3, &[HEALTHY, HEALTHY, VoteState::Trying]);
    rollout.hold = hold;
    rollout
}

#[test]
fn waiting_for_health_is_explained_in_full() {
    let mut rollout = held(Hold::WaitingForHealth);
    rollout.tally.good = 2;
    rollout.my_rank = Some(2);
    rollout.my_stage = Stage::Trial;
    rollout.trial_left_ms = Some(90_000);
    rollout.allowed = 3;
    assert_eq!(
        explanation(&rollout),
        "web 1.2.0 (sequence 2) is in wave 2 of 3: 3 of 12 members open.
This machine has rank 2 in wave 2 (3 machines open by then): open, on trial, 90 s left.
It waits for health: 3 open, 2 good (healthy for the bake of 10 min and heard from), 3 needed to go on. 8 of 12 voters must agree to open more.
Votes of the open machines: 2 healthy: 00000000, 01010101; 1 trying: 02020202.
Not watched so far: errors, latency and memory (its plan has no rules).
It would be stopped by 2 bad machines (0 now), by no progress for 50 min more, by 4 voters saying so, or by an operator.
An operator can wait, pause it, abort it, or promote it without a vote."
    );
}

#[test]
fn an_upgrade_that_has_ended_promises_no_rollback() {
    for (ending, stage) in [(Ending::Done, Stage::Confirmed), (Ending::Stopped, Stage::Reverted)] {
        let mut upgrade = opened(rollout("swell.os", 2), 1, &[HEALTHY]);
        upgrade.ending = Some(ending);
        upgrade.my_rank = Some(0);
        upgrade.my_stage = stage;
        let text = explanation(&upgrade);
        assert!(!text.contains("back") && !text.contains("Not watched"), "{text}");
    }
}

#[test]
fn a_rollback_lists_no_conditions_that_cannot_stop_it() {
    let rollback =
        RolloutStatus { note: "rollback to sequence 1".to_owned(), ..held(Hold::WaitingForHealth) };
    let text = explanation(&rollback);
    assert!(text.contains("only an operator can") && !text.contains("would be stopped"), "{text}");
}

#[test]
fn failures_are_listed_with_their_notes() {
    let mut rollout = held(Hold::Failures);
    rollout.votes[1].state = Some(BAD);
    rollout.votes[1].note = "GET /health answered 500 three times".to_owned();
    rollout.votes[2].state = Some(VoteState::Failed(Failure::Doubt));
    rollout.tally = Tally {
        good: 1,
        bad: 1,
        doubt: 1,
        lost: 2,
        hold_at: 2,
        stop_at: 2,
        fresh_jurors: 12,
        ..Tally::default()
    };
    rollout.ballots[0].stop = Some(StopReason::Evidence);
    assert_eq!(
        hold_line(&rollout),
        "It is held by failures: 1 bad and 1 doubtful of 3 open machines, and 2 hold it (2 bad ones stop it). 8 of 12 voters must agree to open more. 1 of the 4 needed say stop: 00000000 (enough nodes failed)."
    );
    assert_eq!(
        explanation(&rollout).lines().nth(3),
        Some(
            "Votes of the open machines: 1 failed, and the old version is healthy: 01010101 (GET /health answered 500 three times); 1 failed, and no old version proved healthy: 02020202; 1 healthy: 00000000."
        )
    );
}

#[test]
fn outage_is_distinguished_from_failures() {
    let mut rollout = held(Hold::Failures);
    rollout.tally = Tally {
        doubt: 2,
        zone_out: 2,
        lost: 2,
        hold_at: 2,
        stop_at: 2,
        fresh_jurors: 12,
        ..Tally::default()
    };
    assert_eq!(
        hold_line(&rollout),
        "It is held by failures: 0 bad and 2 doubtful of 3 open machines, and 2 hold it (2 bad ones stop it). 2 of the doubtful fell silent together with most of their zone, which looks like an outage and stops nothing: it continues when they are back. 8 of 12 voters must agree to open more."
    );
}

#[test]
fn awaited_leader_is_named_with_its_last_contact() {
    let mut rollout = held(Hold::WaitingForLeader);
    rollout.allowed = 12;
    for ballot in &mut rollout.ballots[..5] {
        ballot.open = 12;
    }
    assert_eq!(
        hold_line(&rollout),
        "It waits for its leader: this machine allows 12 machines open, and 07070707, who leads term 2, was heard 400 ms ago and has proposed nothing; a leader that stays silent is replaced. 5 of the 8 voters needed have opened 12."
    );
    rollout.leader = node(5);
    rollout.proposed = Some(13);
    assert!(hold_line(&rollout).contains("is this machine and has proposed 13"), "{}", hold_line(&rollout));
    assert!(hold_line(&rollout).ends_with("0 of the 8 voters needed say that it is done."));
}

#[test]
fn silent_jurors_are_named() {
    let mut rollout = held(Hold::TooFewJurors);
    rollout.tally.fresh_jurors = 7;
    rollout.hold_left_ms = None;
    for ballot in &mut rollout.ballots[..5] {
        ballot.fresh = false;
    }
    assert_eq!(
        hold_line(&rollout),
        "It is held because only 7 of 12 voters can be heard and 8 must agree: all timers are paused until more come back (silent: 00000000, 01010101, 02020202, 03030303, 04040404). 8 of 12 voters must agree to open more."
    );
    assert!(explanation(&rollout).contains("by no progress for 60 min (this timer is paused)"));
}

#[test]
fn every_other_reason_has_its_sentence_and_its_advice() {
    for (hold, sentence, advice) in [
        (Hold::None, "Nothing holds it: this machine allows 0 machines open.", "wait, pause it"),
        (Hold::Paused, "An operator paused it: running trials continue", "resume it"),
        (Hold::Superseded, "It is held because a later release is here", "wait for the later release"),
        (Hold::Bound, "This machine opened another release of web with sequence 2 before", "higher sequence"),
        (Hold::Conflict, "Two signed releases of web have sequence 2", "who signed twice"),
        (Hold::SignersRevoked, "Policy 1, the newest, no longer accepts", "under the newest policy"),
        (
            Hold::CensusOutdated,
            "Version 1 of the member list has been here for more than 60 min",
            "is for the present members",
        ),
        (Hold::Expired, "It has expired on this machine's clock", "this machine's clock"),
        (Hold::SequenceTooFar, "Its sequence 2 is too far above", "--raise-epoch"),
        (Hold::RequirementNotDone, "It requires another component's release", "release what it requires"),
        (Hold::OutsideLimits, "Policy 1, the newest, limits what a release may do", "`swell fleet show`"),
        (Hold::Ended, "It has finished.", "higher sequence"),
    ] {
        let rollout = held(hold);
        assert!(hold_line(&rollout).starts_with(sentence), "{hold:?}: {}", hold_line(&rollout));
        let last = explanation(&rollout).lines().last().expect("a last line").to_owned();
        assert!(last.starts_with("An operator can ") && last.contains(advice), "{hold:?}: {last}");
    }
}

#[test]
fn the_release_that_supersedes_is_named_if_it_is_known() {
    let mut old = rollout("web", 2);
    old.hold = Hold::Superseded;
    let status = status(vec![old.clone(), rollout("web", 3), rollout("database", 9)]);
    assert!(explain(&status, &old).contains("because web 1.3.0 (sequence 3) is here"));
}

#[test]
fn before_the_first_wave_nobody_has_voted() {
    let mut rollout = rollout("web", 1);
    rollout.hold = Hold::WaitingForLeader;
    rollout.allowed = 1;
    let text = explanation(&rollout);
    assert!(
        text.starts_with("web 1.1.0 (sequence 1) has not begun: none of its 12 members is open"),
        "{text}"
    );
    assert!(
        text.contains("This machine has rank 5 in wave 3 (12 machines open by then): not open yet, staged")
    );
    assert!(!text.contains("Votes"), "{text}");
}

#[test]
fn node_without_a_rank_is_reported_as_non_member() {
    let mut rollout = held(Hold::WaitingForHealth);
    rollout.my_rank = None;
    assert!(explanation(&rollout).contains("This machine is not among its members."));
}

#[test]
fn ending_is_reported_with_its_reason() {
    let mut stopped = held(Hold::Ended);
    stopped.ending = Some(Ending::Stopped);
    stopped.stopped_why = Some("4 voting machines saw enough machines fail".to_owned());
    stopped.votes[0].state = Some(BAD);
    assert_eq!(
        explanation(&stopped),
        "web 1.2.0 (sequence 2) was stopped with 3 of 12 members open: 4 voting machines saw enough machines fail.
This machine has rank 5 in wave 3 (12 machines open by then): never opened, staged.
Votes of the open machines: 1 failed, and the old version is healthy: 00000000; 1 healthy: 01010101; 1 trying: 02020202.
No earlier release of it is done on these machines; a fixed release with a higher sequence may follow."
    );
    let before = RolloutStatus { ending: Some(Ending::Done), ..rollout("web", 1) };
    assert!(explain(&status(vec![before]), &stopped).contains("roll back to the previous version"));
    let mut done = opened(rollout("web", 2), 13, &[HEALTHY; 12]);
    done.ending = Some(Ending::Done);
    done.my_stage = Stage::Confirmed;
    assert!(
        explanation(&done).starts_with("web 1.2.0 (sequence 2) is done: all of its 12 members were opened")
    );
    assert!(explanation(&done).contains("rank 5 in wave 3 (12 machines open by then): open, confirmed."));
    let mut superseded = held(Hold::Ended);
    superseded.ending = Some(Ending::Superseded);
    assert!(explanation(&superseded).contains("was superseded by a later release with 3 of 12 members open"));
}

#[test]
fn a_large_step_waits_for_what_the_quorum_can_spare() {
    // 3 are good, so the third target could open; but 12 jurors of whom 8 must stay can spare 4 at once.
    let mut rollout = opened(rollout("web", 2), 7, &[HEALTHY, HEALTHY, HEALTHY]);
    rollout.hold = Hold::WaitingForHealth;
    rollout.tally.good = 3;
    assert!(hold_line(&rollout).contains("7 open, 3 good"), "{}", hold_line(&rollout));
    assert!(hold_line(&rollout).contains("4 needed to go on"), "{}", hold_line(&rollout));
}

#[test]
fn local_error_is_shown_on_members_and_on_nodes_enrolled_later() {
    let mut done = opened(rollout("py", 1), 13, &[]);
    done.ending = Some(Ending::Done);
    done.my_stage = Stage::Fetching;
    assert!(!explanation(&done).contains("Nothing is left"));
    done.local_error = Some(LocalError { what: "no inodes".to_owned(), retry_in_ms: Some(0) });
    for rank in [Some(5), None] {
        done.my_rank = rank;
        let text = explanation(&done);
        assert!(text.contains("here: no inodes. It is being retried now."), "{text}");
        assert!(!text.contains("Nothing is left") && !text.contains("not among"), "{text}");
    }
}

#[test]
fn failing_first_release_suggests_abort() {
    let text = explanation(&opened(rollout("web", 1), 1, &[VoteState::Failed(Failure::Doubt)]));
    assert!(text.contains("first release") && text.contains("swell rollout abort"), "{text}");
}

#[test]
fn unmet_requirement_is_shown_with_its_state() {
    let mut web = held(Hold::RequirementNotDone);
    let mut db = rollout("db", 1);
    web.requires = vec![RequirementStatus { component: db.component.clone(), min_sequence: 1, done: false }];
    assert!(explanation(&web).contains("requires db with sequence 1 or higher: no such release"));
    db.ending = Some(Ending::Stopped);
    let mut status = status(vec![db]);
    assert!(explain(&status, &web).contains("db 1.1.0 (sequence 1) was stopped"));
    status.rollouts.push(rollout("db", 2));
    assert!(explain(&status, &web).contains("db 1.2.0 (sequence 2) has not finished"));
    web.requires[0].done = true;
    assert!(!explain(&status, &web).contains("requires db"));
    status.components.push(component("db", "0.9"));
    assert!(explain(&status, &web).contains("not confirmed on this machine"));
}

#[test]
fn points_to_the_canary_that_has_not_started() {
    let mut rollout = opened(rollout("web", 2), 1, &[VoteState::Staged; 12]);
    rollout.hold = Hold::WaitingForHealth;
    let text = explanation(&rollout);
    assert!(text.contains("begun on 00000000:") && text.contains("on that machine"), "{text}");
}

fn measured(hold: Hold) -> RolloutStatus {
    RolloutStatus { measured: Some(summary(4, 8)), ..held(hold) }
}

#[track_caller]
fn assert_says(rollout: &RolloutStatus, parts: &[&str]) {
    let text = explanation(rollout);
    for part in parts {
        assert!(text.contains(part), "no {part:?} in\n{text}");
    }
}

#[test]
fn holds_by_measurements_say_what_ends_them_and_what_to_do() {
    let mut rollout = measured(Hold::Rule);
    rollout.tally = Tally { doubt: 2, by_rules: 2, ..rollout.tally };
    assert_says(
        &rollout,
        &["2 of 3 open machines are beyond a limit (error_ratio)", "Within their limits: 1 rule;"],
    );
    rollout.hold = Hold::NotKnown;
    rollout.tally.not_known = 3;
    assert_says(&rollout, &["queue is not known on 3 of 3 open machines", "can check the metric's name"]);
    rollout.hold = Hold::BudgetUsedUp;
    assert_says(&rollout, &["600 of 1000000 requests failed within 30 days, and 99.9 %", "wait = false"]);
    rollout.hold = Hold::Comparison;
    assert_says(&rollout, &["latency_p95 is worse than", "240:1", "Up to 1 machine with", "by a comparison"]);
    rollout.hold = Hold::Failures;
    assert_says(&rollout, &["Doubtful by a rule, without having failed: 2 machines."]);
}

#[test]
fn a_stop_by_comparison_keeps_its_numbers_and_nothing_else() {
    let mut rollout = measured(Hold::Ended);
    rollout.ending = Some(Ending::Stopped);
    rollout.ballots[0].stop = Some(StopReason::Comparison);
    assert_says(&rollout, &["240:1"]);
    assert_eq!(explanation(&rollout).matches("Measured: ").count(), 1);
    assert!(!crate::lacks_comparison(&rollout));
    rollout.measured.as_mut().unwrap().rules[0].comparison = None;
    assert!(crate::lacks_comparison(&rollout), "after a restart the history has it");
}

#[test]
fn a_node_outside_the_jury_names_agents_to_ask() {
    let mut rollout = measured(Hold::WaitingForHealth);
    rollout.measured.as_mut().unwrap().is_counted_here = false;
    rollout.ballots[0].fresh = false;
    assert_says(&rollout, &["ask the agent on 07070707 or 01010101 or 02020202"]);
    assert!(!explanation(&rollout).contains("Measured: "));
}

#[test]
fn each_cause_of_a_missing_value_is_named_with_its_machines() {
    let mut rollout = measured(Hold::NotKnown);
    for (vote, cause) in
        rollout.votes.iter_mut().zip([Missing::NotExposed, Missing::NoEndpoint, Missing::NotExposed])
    {
        let reading = Reading { state: RuleState::NotKnown(cause), value: 0, count: 0, before: None };
        vote.readings = Some(Readings { rules: vec![reading; 3], ..Readings::default() });
    }
    assert_says(
        &rollout,
        &[
            "on 01010101 no metrics endpoint answers; on 00000000, 02020202 the metrics endpoint does not have it",
            "check the metric's name against the component's endpoint, and name the component's endpoint",
        ],
    );
}

#[test]
fn a_rule_without_enough_data_is_said_not_to_watch_while_it_runs_and_when_it_is_done() {
    let mut rollout = measured(Hold::WaitingForHealth);
    let reading = |state| Reading { state, value: 0, count: 3, before: None };
    for (vote, state) in rollout.votes.iter_mut().zip([RuleState::Ok, RuleState::Unused(Missing::NoProcess)])
    {
        let rules = [RuleState::Ok, RuleState::Ok, RuleState::Ok, state].map(reading).to_vec();
        vote.readings = Some(Readings { rules, ..Readings::default() });
    }
    let few = &mut rollout.measured.as_mut().unwrap().rules[1];
    few.pending = 0;
    few.missing = Some(Missing::TooFewRequests);
    assert_eq!(crate::rules::state(few), "not watched: there are too few requests");
    let what = "memory on 1 of 2 machines (no process runs); error_ratio (there are too few requests).";
    assert_says(&rollout, &["Within their limits: 1 rule;", &format!("Not watched so far: {what}")]);
    rollout.ending = Some(Ending::Done);
    assert_says(&rollout, &[&format!("Not watched in this rollout: {what}")]);
}

#[test]
fn a_release_that_runs_nothing_has_no_rules_that_miss_its_process() {
    let mut rollout = measured(Hold::None);
    let rules = &mut rollout.measured.as_mut().unwrap().rules;
    for (index, rule) in rules.iter_mut().enumerate() {
        rule.missing = Some(if index == 0 { Missing::NoProbe } else { Missing::NoProcess });
        rule.not_known = 0;
        rule.comparison = None;
    }
    assert_eq!(crate::rules::unwatched_in(&rollout), None);
}

#[test]
fn a_hold_is_said_once_after_the_name_of_its_rollout() {
    for (hold, words) in [
        (Hold::TooFewJurors, "is held: too few voters can be heard"),
        (Hold::Rule, "is held by a rule"),
        (Hold::Paused, "is paused by an operator"),
        (Hold::Window, "waits for its window"),
        (Hold::BudgetUsedUp, "waits: the error budget is used up"),
    ] {
        assert_eq!(crate::describe::describe_waiting_after_name(&measured(hold)), words);
    }
}

#[test]
fn without_a_quorum_every_advice_says_what_else_it_takes() {
    for hold in [Hold::TooFewJurors, Hold::Paused, Hold::Failures, Hold::Bundle] {
        let mut rollout = held(hold);
        rollout.ballots[6..].iter_mut().for_each(|ballot| ballot.fresh = false);
        assert_says(&rollout, &["machines that are left with `swell rollout promote web --to all`"]);
        rollout.open = 12;
        rollout.gates.waiver = Some(Waiver { open: 12, absent: 0xfc0 });
        assert_says(
            &rollout,
            &["first 12 machines go on without 6 voters", "`swell rollout promote web --to done`"],
        );
    }
}

#[test]
fn advice_names_the_rollout_and_the_sequence_that_it_means() {
    let mut old = rollout("web", 2);
    let mut far = rollout("web", 900_000);
    old.hold = Hold::Superseded;
    far.hold = Hold::SequenceTooFar;
    let status = status(vec![old.clone(), rollout("web", 3), far.clone()]);
    let abort = format!("`swell rollout abort {}`", old.rollout.0.short());
    assert!(explain(&status, &old).contains(&abort), "`abort web` would stop the later one");
    assert!(explain(&status, &far).contains("`--sequence 4`"));
}

#[test]
fn an_open_machine_that_is_off_is_named_with_the_way_past_it() {
    let mut rollout = opened(rollout("web", 2), 3, &[HEALTHY, HEALTHY]);
    rollout.hold = Hold::WaitingForHealth;
    let mut status = status(vec![rollout.clone()]);
    assert!(explain(&status, &rollout).contains("No trial is known"));
    status.members[2].linked = false;
    status.members[2].silent_ms = Some(60_000);
    let text = explain(&status, &rollout);
    assert!(text.contains(&format!("silent as if off: {}", rollout.votes[2].node.short())), "{text}");
    assert!(text.contains("opens the next wave") && !text.contains("No trial is known"), "{text}");
}

#[test]
fn a_member_without_a_jurors_view_says_so() {
    let mut status = sample::large_status(100, Vec::new());
    status.node = node(99);
    let mut rollout = rollout("web", 1);
    assert!(!explain(&status, &rollout).contains("Only its voters"));
    rollout.tally.hold_at = 0;
    assert!(explain(&status, &rollout).contains("Only its voters"));
}
