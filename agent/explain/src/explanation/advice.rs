//! The last sentence of an explanation: what an operator can do about the rollout.

use groundswell_api::promotion::{self, absent_jurors};
use groundswell_protocol::bounds::SEQUENCE_LEAD_MAX;
use groundswell_protocol::node::event::{Hold, Stage};
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::{RolloutStatus, Status};
use groundswell_release::audiences;

use crate::describe::gates::pins_of;
use crate::gates::{Gates, Reason};
use crate::{Wording, measured, watch};

impl Gates<'_> {
    pub(super) fn advice(&self, reason: Option<&Reason>) -> String {
        let advice = reason.map_or_else(|| self.advice_by_hold(), |reason| reason.advice.clone());
        let absent = absent_jurors(self.rollout);
        if absent.is_empty() || self.rollout.hold == Hold::TooFewJurors {
            return format!("An operator can {advice}.");
        }
        format!(
            "An operator can {advice}. Even then too few voters are heard to open anything (silent: {}): {}.",
            self.wording.machines(&absent),
            self.without_quorum()
        )
    }

    fn advice_by_hold(&self) -> String {
        let abort = self.command("abort");
        let promote = self.command("promote");
        // Promoting opens machines, and leaves what holds the jurors.
        let to_the_end = format!("wave by wave until it is done, or at once with `{promote} --to done`");
        let again = "build it again with a higher sequence";
        match self.rollout.hold {
            Hold::Window
            | Hold::Pinned
            | Hold::Approval
            | Hold::Soak
            | Hold::Check
            | Hold::CheckFailed
            | Hold::NoGoodMachine
            | Hold::Devices | Hold::DevicesMissing | Hold::DevicesFailed
            | Hold::Bundle => "ask again in a moment".to_owned(),
            Hold::None | Hold::WaitingForHealth | Hold::WaitingForLeader => {
                "wait, pause it, abort it, or promote it without a vote".to_owned()
            }
            Hold::TooFewJurors => self.without_quorum(),
            Hold::Rule => format!(
                "wait; abort it and release a fix; or, if the release is not the cause, promote it {to_the_end}"
            ),
            Hold::Comparison => format!(
                "wait; abort it and release a fix or a wider `tolerance`; or, if the difference is acceptable, promote it {to_the_end}"
            ),
            Hold::NotKnown => format!(
                "{}; or abort it and release again with another rule; or promote it {to_the_end}",
                measured::remedy(self.rollout)
            ),
            Hold::BudgetUsedUp => {
                "wait, promote it without a vote, or, if it fixes the errors, release it again with `wait = false` in [objective]".to_owned()
            }
            Hold::Unrefuted => format!(
                "deploy a fix, which takes its place; roll back all that have it with `{abort}`; or, if the failure is not its \
                 fault, promote it {to_the_end}"
            ),
            Hold::Failures => format!(
                "abort it and release a fix; or, if the failures are not its fault, promote it {to_the_end}"
            ),
            Hold::Paused => format!("resume it with `{}`, or abort it", self.command("resume")),
            Hold::Superseded => format!("wait for the later release, or abort this one with `{abort}`"),
            Hold::Bound | Hold::Conflict => format!("{again}, and find out who signed twice"),
            Hold::SignersRevoked => format!("{again}, and sign it under the newest policy"),
            Hold::OutsideLimits => format!("{again}, within the limits that `swell fleet show` lists"),
            Hold::CensusOutdated => format!("{again}, which is for the present members"),
            Hold::Expired => format!("check this machine's clock, and {again}"),
            Hold::SequenceTooFar => format!(
                "run `{abort}` and build it again with `--sequence {}`; if a key was stolen, run `swell fleet rotate --raise-epoch`",
                self.next_sequence()
            ),
            Hold::RequirementNotDone => "release what it requires first, or wait until that is done".to_owned(),
            Hold::Ended => again.to_owned(),
        }
    }

    fn without_quorum(&self) -> String {
        let rollout = self.rollout;
        let promote = self.command("promote");
        let is_shipped = rollout.gates.waiver.is_some()
            && promotion::waiver(rollout, rollout.open).is_none()
            && promotion::ready(rollout).all(|vote| vote.rank < rollout.open);
        if is_shipped {
            return format!(
                "bring silent machines back, which then take it too; abort it; or, once it is healthy on the machines \
                 that are left, finish it with `{promote} --to done`"
            );
        }
        format!(
            "bring silent machines back; or remove those that are gone with `swell fleet retire` and release again; or promote it to the machines that are left with `{promote} --to all`"
        )
    }

    /// Returns the first sequence above all that jurors would take.
    fn next_sequence(&self) -> u64 {
        let Self { status, rollout, .. } = self;
        let tracked = status.rollouts.iter().map(|other| (&other.component, other.order, other.ending));
        let past = status.ended.iter().map(|other| (&other.component, other.order, Some(other.ending)));

        let mut sequences = Vec::new();
        let mut newest_done = 0;
        for (component, order, ending) in tracked.chain(past) {
            if *component != rollout.component || order.epoch != rollout.order.epoch {
                continue;
            }
            sequences.push(order.sequence);
            if ending == Some(Ending::Done) {
                newest_done = newest_done.max(order.sequence);
            }
        }

        sequences.retain(|sequence| sequence.saturating_sub(newest_done) < SEQUENCE_LEAD_MAX);
        sequences.into_iter().max().unwrap_or(newest_done).saturating_add(1)
    }
}

pub(super) fn after_ending(
    status: &Status,
    rollout: &RolloutStatus,
    ending: Ending,
    wording: &Wording,
) -> String {
    let advice = match ending {
        Ending::Done => return after_done(status, rollout),
        Ending::Stopped if rollout.is_recalled => return after_recall(status, rollout, wording),
        Ending::Stopped if rollout.component.is_os() => {
            "Machines keep what they have installed: `swell status` names those that it has harmed, and what to do."
        }
        Ending::Stopped if rollout.my_stage == Stage::Stuck => {
            "This machine has no version to roll back to, so it keeps running it, unless it is an application's \
             further process: release a fix with a higher sequence."
        }
        Ending::Stopped if audiences::done(status, &rollout.component, &rollout.select).is_empty() => {
            "No earlier release of it is done on these machines; a fixed release with a higher sequence may follow."
        }
        Ending::Stopped => {
            "Machines on it roll back to the previous version, the failing ones at once; a fixed release with a \
             higher sequence may follow."
        }
        Ending::Superseded => "Machines go on to the later release.",
    };
    advice.to_owned()
}

fn after_recall(status: &Status, rollout: &RolloutStatus, wording: &Wording) -> String {
    let pinned = watch::kept_by_pins(status, rollout, wording);
    let pinned = pinned.map(|kept| format!(", but {kept}")).unwrap_or_default();
    format!("The version before is the fleet's again{pinned}. A fixed release may follow.")
}

fn rollback_command(status: &Status, rollout: &RolloutStatus) -> String {
    let options = audiences::options(&audiences::as_named(status, &rollout.select));
    format!("`swell rollback {}{options}`", rollout.component)
}

fn after_done(status: &Status, rollout: &RolloutStatus) -> String {
    if !watch::failed_on(rollout).is_empty() {
        if !watch::has_release_before(status, rollout) {
            return "An operator can deploy a fix.".to_owned();
        }
        return format!(
            "An operator can deploy a fix, or roll it back with {}.",
            rollback_command(status, rollout)
        );
    }
    if watch::findings(rollout).next().is_some() {
        return "Nothing needs to be done before it is known whether the release is the cause.".to_owned();
    }
    let is_settled_here =
        matches!(rollout.my_stage, Stage::NotMine | Stage::Skipped | Stage::Healthy | Stage::Confirmed);
    let advice = if promotion::are_devices_held(rollout) {
        "Devices that have it keep it."
    } else if rollout.gates.my_wait.is_some() {
        "It is done in the fleet, and this machine takes it when its wait ends."
    } else if rollout.gates.lacks_news {
        "This machine takes it once silent machines are back, or those that are gone are removed with `swell fleet retire`."
    } else if !pins_of(status, rollout).is_empty() {
        "Pinned machines take it when their pins expire."
    } else if rollout.local_error.is_some() {
        "This machine does not run it yet: remove the cause of the error, and the next try installs it."
    } else if !is_settled_here {
        "It is done in the fleet, but has not passed a trial on this machine: `swell status` shows what runs here."
    } else if rollout.component.is_os() {
        "Nothing is left to do."
    } else {
        return format!(
            "Nothing is left to do; {} rolls back to an older version.",
            rollback_command(status, rollout)
        );
    };
    advice.to_owned()
}
