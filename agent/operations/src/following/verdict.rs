//! Reads from the status of a rollout, or of a bundle's parts, whether it has ended, failed or come to wait.

use groundswell_api::promotion::are_devices_held;
use groundswell_explain::{devices, watch};
use groundswell_protocol::bounds::ATTEMPTS_MAX;
use groundswell_protocol::facts::health::HealthNumbers;
use groundswell_protocol::facts::{Failure, SkipReason, VoteState};
use groundswell_protocol::node::Status;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::{RolloutStatus, VoteStatus};
use groundswell_protocol::rollout::gate::Hold;
use groundswell_release::audiences;
use serde::Serialize;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Done,
    Stopped,
    Superseded,
    /// No machine has passed, and none is about to. The fleet does not stop a release that has no version to compare with,
    /// so it may still go live.
    Failed,
    /// Its check has failed. Or it has failed on a machine with clients, and the others have too few requests to speak
    /// against that.
    Held,
    Waiting,
}

pub(super) fn has_ended(part: &RolloutStatus) -> bool {
    part.ending.is_some() || part.stopped_why.is_some()
}

pub(super) fn has_failed(vote: &VoteStatus) -> bool {
    matches!(vote.state, Some(VoteState::Failed(_)))
}

/// Whether a machine has found that the version before does better.
pub(super) fn blames_release(vote: &VoteStatus) -> bool {
    vote.state == Some(VoteState::Failed(Failure::Recovered))
}

/// Whether a machine will try the release again. The cause of its failure stays unknown for as long as the old version
/// does not start either.
pub(super) fn awaits_retry(vote: &VoteStatus) -> bool {
    matches!(vote.state, Some(VoteState::Failed(Failure::Doubt | Failure::Unknown)))
        && vote.attempt < ATTEMPTS_MAX
}

pub(super) fn has_version_before(part: &RolloutStatus, status: &Status) -> bool {
    !part.component.is_os() && !audiences::done(status, &part.component, &part.select).is_empty()
}

/// Counts the machines on which the release has passed its trial.
pub(super) fn passed(part: &RolloutStatus) -> u32 {
    part.votes.iter().map(|vote| u32::from(vote.state == Some(VoteState::Healthy))).sum()
}

/// Whether a machine has failed with it, and none has passed. Others may still be trying it.
pub(crate) fn has_only_failed(part: &RolloutStatus) -> bool {
    let mut tried = part.votes.iter().filter(|vote| vote.numbers != HealthNumbers::UNSTARTED);
    let has_passed = tried.any(|vote| vote.state == Some(VoteState::Healthy));
    runs_nowhere(part) || (part.ending.is_none() && !has_passed && part.votes.iter().any(has_failed))
}

/// Whether it can get no further without a change, so that a fix may take its place unasked.
pub(crate) fn is_failing(part: &RolloutStatus) -> bool {
    runs_nowhere(part) || is_held(part)
}

/// Whether no machine has passed, and each that was opened has failed or refused.
fn runs_nowhere(part: &RolloutStatus) -> bool {
    if part.component.is_os() {
        return cannot_begin_upgrade(part);
    }
    let opens_no_more =
        matches!(part.hold, Hold::Failures | Hold::NoGoodMachine) || part.open >= part.members;
    if passed(part) > 0 || !opens_no_more {
        return false;
    }
    let opened: Vec<_> = part.votes.iter().filter(|vote| vote.rank < part.open).collect();
    // A component that is scaled to 0 takes its release without a trial.
    let is_unstarted = opened.iter().any(|vote| vote.numbers == HealthNumbers::UNSTARTED);
    !opened.is_empty()
        && !is_unstarted
        && opened.iter().all(|vote| matches!(vote.state, Some(VoteState::Failed(_) | VoteState::Skip(_))))
}

/// An outcome, and the part that decides it.
#[derive(Clone, Copy)]
pub(super) struct Verdict<'a> {
    pub(super) outcome: Outcome,
    pub(super) part: &'a RolloutStatus,
}

impl Verdict<'_> {
    /// Whether the rollout stands where an operator may let it go on.
    pub(super) fn is_at_gate(&self) -> bool {
        self.outcome == Outcome::Waiting
            || self.outcome == Outcome::Held && self.part.hold == Hold::CheckFailed
    }
}

/// Judges the parts together. Returns `None` while they go on.
pub(super) fn judge<'a>(parts: &[&'a RolloutStatus], status: &Status) -> Option<Verdict<'a>> {
    let interrupted =
        parts.iter().filter_map(|part| Some(Verdict { outcome: interruption(part, status)?, part }));
    // An end counts for more than a wait. Of parts that have ended together, the one with failures is the cause.
    let cause = interrupted.max_by_key(|verdict| {
        (verdict.outcome != Outcome::Waiting, verdict.part.votes.iter().any(has_failed))
    });
    if cause.is_some() {
        return cause;
    }
    if parts.iter().all(|part| part.ending == Some(Ending::Done)) {
        return Some(Verdict { outcome: Outcome::Done, part: parts.last()? });
    }
    None
}

/// Returns what keeps a part from ending well, if anything does.
fn interruption(part: &RolloutStatus, status: &Status) -> Option<Outcome> {
    if part.stopped_why.is_some() || part.ending == Some(Ending::Stopped) {
        Some(Outcome::Stopped)
    } else if part.ending == Some(Ending::Superseded) {
        Some(Outcome::Superseded)
    } else if is_held(part) {
        Some(Outcome::Held)
    } else if runs_nowhere(part) && watch::findings(part).next().is_none() {
        Some(Outcome::Failed)
    } else if part.ending.is_none() && is_waiting(part, status) {
        Some(Outcome::Waiting)
    } else {
        None
    }
}

fn is_held(part: &RolloutStatus) -> bool {
    part.hold == Hold::CheckFailed || is_unrefuted(part)
}

/// A trial that is still running may bring the requests, or the failure that stops the release.
fn is_unrefuted(part: &RolloutStatus) -> bool {
    part.hold == Hold::Unrefuted
        && part.votes.iter().any(has_failed)
        && part.votes.iter().all(|vote| vote.state != Some(VoteState::Trying))
}

fn is_waiting(part: &RolloutStatus, status: &Status) -> bool {
    are_devices_held(part)
        || devices::waits_for_absent(status, part)
        || matches!(part.hold, Hold::Approval | Hold::Window | Hold::Pinned | Hold::Paused)
}

/// The jury itself stops an upgrade that has harmed a machine. It would wait for hours for one that none can begin.
fn cannot_begin_upgrade(part: &RolloutStatus) -> bool {
    let is_blocked = |vote: &VoteStatus| vote.state == Some(VoteState::Skip(SkipReason::NoSpace));
    let has_given_up =
        |vote: &VoteStatus| vote.state == Some(VoteState::Failed(Failure::Doubt)) && !awaits_retry(vote);
    let all_skip = part.votes.iter().all(|vote| matches!(vote.state, Some(VoteState::Skip(_))));
    let is_refused = part.open >= part.members && all_skip && part.votes.iter().any(is_blocked);
    part.ending.is_none() && (is_refused || part.votes.iter().any(has_given_up))
}

#[cfg(test)]
mod tests {
    use groundswell_release::sample::{opened, rollout, status};

    use super::*;

    #[test]
    fn an_unrefuted_failure_ends_the_wait_once_no_trial_runs() {
        let outcome = |other| {
            let votes = [VoteState::Failed(Failure::Recovered), other];
            let part = RolloutStatus { hold: Hold::Unrefuted, ..opened(rollout("web", 2), 2, &votes) };
            judge(&[&part], &status(Vec::new())).map(|verdict| verdict.outcome)
        };
        assert_eq!(outcome(VoteState::Trying), None);
        assert_eq!(outcome(VoteState::Healthy), Some(Outcome::Held));
    }

    #[test]
    fn a_failed_check_ends_the_wait() {
        let part =
            RolloutStatus { hold: Hold::CheckFailed, ..opened(rollout("web", 2), 1, &[VoteState::Healthy]) };
        assert_eq!(judge(&[&part], &status(Vec::new())).map(|verdict| verdict.outcome), Some(Outcome::Held));
    }
}
