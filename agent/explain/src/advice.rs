//! What an operator can do about a rollout that has not ended.

use groundswell_api::promotion::{self, absent_jurors};
use groundswell_protocol::bounds::SEQUENCE_LEAD_MAX;
use groundswell_protocol::node::event::Hold;
use groundswell_protocol::node::record::Ending;

use crate::gates::{Gates, Reason};
use crate::measured;

impl Gates<'_> {
    pub(super) fn advice(&self, reason: Option<&Reason>) -> String {
        let advice = reason.map_or_else(|| self.advice_by_hold(), |reason| reason.advice.clone());
        let absent = absent_jurors(self.rollout);
        if absent.is_empty() || self.rollout.hold == Hold::TooFewJurors {
            return format!("An operator can {advice}.");
        }
        format!(
            "An operator can {advice}. Even then too few jurors are heard to open anything (silent: {}): {}.",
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
                "wait, pause it, abort it, or promote it past the jury".to_owned()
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
                "wait, promote it past the jury, or, if it fixes the errors, release it again with `wait = false` in [objective]".to_owned()
            }
            Hold::Failures => format!(
                "abort it and release a fix; or, if the failures are not its fault, promote it {to_the_end}"
            ),
            Hold::Paused => format!("resume it with `{}`, or abort it", self.command("resume")),
            Hold::Superseded => format!("wait for the later release, or abort this one with `{abort}`"),
            Hold::Bound | Hold::Conflict => format!("{again}, and find out who signed twice"),
            Hold::SignersRevoked => format!("{again}, and sign it under the newest policy"),
            Hold::OutsideLimits => format!("{again}, within the limits that `swell fleet show` lists"),
            Hold::CensusOutdated => format!("{again}, which pins the newest census"),
            Hold::Expired => format!("check this machine's clock, and {again}"),
            Hold::SequenceTooFar => format!(
                "run `{abort}` and build it again with `--sequence {}`; if a key was stolen, rotate the policy and raise its epoch",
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
            && promotion::waiver(self.status, rollout, rollout.open).is_none()
            && promotion::ready(rollout).all(|vote| vote.rank < rollout.open);
        if is_shipped {
            return format!(
                "bring silent nodes back, which then take it too; abort it; or, once it is healthy on the machines that are left, end it with `{promote} --to done`"
            );
        }
        let is_too_old = promotion::too_old(self.status).any(|node| node == self.status.node);
        format!(
            "bring silent nodes back; or remove those that are gone with `swell fleet retire` and release again; or promote it to the machines that are left with `{promote} --to all`{}",
            if is_too_old { ", on agents of 0.3.0 or later" } else { "" }
        )
    }

    /// The first above all that jurors would take.
    fn next_sequence(&self) -> u64 {
        let Self { status, rollout, .. } = self;
        let tracked = status.rollouts.iter().map(|one| (&one.component, one.order, one.ending));
        let past = status.ended.iter().map(|one| (&one.component, one.order, Some(one.ending)));
        let all = tracked.chain(past).filter(|(component, order, _)| {
            (*component, order.epoch) == (&rollout.component, rollout.order.epoch)
        });
        let done = all.clone().filter(|(.., ending)| *ending == Some(Ending::Done));
        let done = done.map(|(_, order, _)| order.sequence).max().unwrap_or(0);
        let near = all
            .map(|(_, order, _)| order.sequence)
            .filter(|one| one.saturating_sub(done) < SEQUENCE_LEAD_MAX);
        near.max().unwrap_or(done).saturating_add(1)
    }
}
