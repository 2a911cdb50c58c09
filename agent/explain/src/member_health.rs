//! Classifies the health of a member's release from one agent's status.

use groundswell_protocol::facts::health::Health;
use groundswell_protocol::facts::{BeaconInstalled, VoteState};
use groundswell_protocol::node::Status;
use groundswell_protocol::node::record::SlotRecord;
use groundswell_protocol::node::status::MemberStatus;

/// The health of one release on one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberHealth {
    /// Its probes pass.
    Healthy,
    /// It is on trial, and nothing is wrong so far.
    OnTrial,
    /// Its probes fail.
    Unhealthy,
    /// Not reported healthy: it may have just started, or have failed since its trial.
    Unproven,
}

impl MemberHealth {
    /// A beacon says only whether the probes have passed, so the member's vote distinguishes a trial from a failure.
    /// For the local node the probe results are used.
    pub fn of(status: &Status, member: &MemberStatus, installed: &BeaconInstalled) -> Self {
        Self::with_vote(status, member, installed, || {
            let rollout = status.rollouts.iter().find(|rollout| rollout.rollout == installed.rollout)?;
            rollout.votes.iter().find(|vote| vote.node == member.enrolment.node)?.state
        })
    }

    /// Does the same as [`Self::of`], for a caller that asks about every member and has an index of the votes.
    pub(crate) fn with_vote(
        status: &Status,
        member: &MemberStatus,
        installed: &BeaconInstalled,
        vote: impl FnOnce() -> Option<VoteState>,
    ) -> Self {
        if member.enrolment.node == status.node {
            let probed = Self::from_probes(status, installed);
            // Its own last beacon may be a minute old, so a failing probe overrides it.
            if probed == Self::Unhealthy || !installed.healthy {
                return probed;
            }
        }
        if installed.healthy {
            return Self::Healthy;
        }
        match vote() {
            Some(VoteState::Failed(_)) => Self::Unhealthy,
            Some(VoteState::Trying) => Self::OnTrial,
            _ => Self::Unproven,
        }
    }

    fn from_probes(status: &Status, installed: &BeaconInstalled) -> Self {
        let runs =
            |slot: &Option<SlotRecord>| slot.as_ref().is_some_and(|slot| slot.rollout == installed.rollout);
        let mut components = status.components.iter();
        let component = components.find(|own| runs(&own.installed.trial) || runs(&own.installed.active));
        let on_trial = component.is_some_and(|own| runs(&own.installed.trial));
        match component.and_then(|own| Some(own.health.as_ref()?.health)) {
            Some(Health::Healthy) => Self::Healthy,
            Some(Health::Unhealthy) => Self::Unhealthy,
            _ if on_trial => Self::OnTrial,
            _ => Self::Unproven,
        }
    }

    pub fn describe(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::OnTrial => "on trial",
            Self::Unhealthy => "UNHEALTHY",
            Self::Unproven => "not reported healthy",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use groundswell_protocol::facts::Failure;
    use groundswell_protocol::facts::health::{HealthNumbers, HealthReport};
    use groundswell_release::sample::{self, opened, rollout};

    #[test]
    fn a_member_on_trial_is_not_called_unhealthy() {
        let rollout =
            opened(rollout("web", 1), 3, &[VoteState::Trying, VoteState::Failed(Failure::Recovered)]);
        let installed = BeaconInstalled { rollout: rollout.rollout, healthy: false };
        let mut status = sample::status(vec![rollout]);
        let health_of =
            |status: &Status, index: usize| MemberHealth::of(status, &status.members[index], &installed);
        assert_eq!(health_of(&status, 0), MemberHealth::OnTrial);
        assert_eq!(health_of(&status, 1), MemberHealth::Unhealthy);
        assert_eq!(health_of(&status, 2), MemberHealth::Unproven);

        let mut own = sample::component("web", "1.1.0");
        own.installed.trial = own.installed.active.take();
        own.health = None;
        status.components = vec![own];
        assert_eq!(
            health_of(&status, 5),
            MemberHealth::OnTrial,
            "of itself a node knows more than it tells others"
        );
        let failing = HealthReport {
            health: Health::Unhealthy,
            numbers: HealthNumbers::default(),
            note: String::new(),
        };
        status.components[0].health = Some(failing);
        let before = BeaconInstalled { healthy: true, ..installed };
        assert_eq!(MemberHealth::of(&status, &status.members[5], &before), MemberHealth::Unhealthy);
    }
}
