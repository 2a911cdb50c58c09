//! Reduces a rollout's ending, pause and hold to the one state that lists and badges show.

use groundswell_api::promotion::are_devices_held;
use groundswell_protocol::node::event::Hold;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::RolloutStatus;

use super::describe_ending;
use super::gates::lacks_budget;
use crate::Severity;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RolloutState {
    /// It opens more machines as the open ones prove healthy.
    GoingOn,
    /// It waits as its plan or a pin says.
    Waiting,
    Paused,
    /// Something that was not planned keeps it from going on.
    Held,
    Ended(Ending),
}

impl RolloutState {
    pub fn of(rollout: &RolloutStatus) -> Self {
        if let Some(ending) = rollout.ending {
            Self::Ended(ending)
        } else if rollout.paused {
            Self::Paused
        } else if lacks_budget(rollout) {
            Self::Held
        } else if matches!(rollout.hold, Hold::None | Hold::WaitingForHealth | Hold::WaitingForLeader) {
            Self::GoingOn
        } else if is_planned_wait(rollout) {
            Self::Waiting
        } else {
            Self::Held
        }
    }

    pub fn describe(self) -> &'static str {
        match self {
            Self::GoingOn => "going on",
            Self::Waiting => "waiting",
            Self::Paused => "paused",
            Self::Held => "held",
            Self::Ended(ending) => describe_ending(ending),
        }
    }

    pub fn severity(self) -> Severity {
        match self {
            Self::Ended(Ending::Done) => Severity::Good,
            Self::Ended(Ending::Stopped) => Severity::Bad,
            Self::Held | Self::Paused => Severity::Warn,
            Self::GoingOn | Self::Waiting | Self::Ended(Ending::Superseded) => Severity::Plain,
        }
    }
}

/// Whether it waits as its plan or a pin says, so that nothing is wrong and no timer stops it.
pub fn is_planned_wait(rollout: &RolloutStatus) -> bool {
    match rollout.hold {
        Hold::Window | Hold::Pinned | Hold::Approval | Hold::Soak | Hold::Check | Hold::Devices => true,
        Hold::Bundle => rollout.gates.bundle.iter().all(|part| part.rollout.is_some()),
        _ => false,
    }
}

/// Whether it is held, if only for devices, or waits for an approval. A later release that supersedes it is no trouble.
pub fn needs_operator(rollout: &RolloutStatus) -> bool {
    match RolloutState::of(rollout) {
        RolloutState::Held => rollout.hold != Hold::Superseded,
        RolloutState::Waiting => rollout.hold == Hold::Approval,
        RolloutState::Ended(Ending::Done) => are_devices_held(rollout),
        RolloutState::GoingOn | RolloutState::Paused | RolloutState::Ended(_) => false,
    }
}

/// Whether a rollout has not ended, and gets on without anybody's help.
pub(crate) fn goes_on(rollout: &RolloutStatus) -> bool {
    rollout.ending.is_none() && !rollout.paused && !needs_operator(rollout)
}
