//! A person's signed order to one machine. It answers a challenge of that machine, so it works once and needs no clock.

use std::collections::VecDeque;
use std::io;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::signed::{Message, Signed, Signers};
use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use super::message::{StalePermit, refusal};
use crate::components::{Action, Replay};
use crate::logs::LogRequest;
use crate::takeover::{Decision, Project};
use crate::versions::CleanRequest;

/// How long an order waits for an agent that may be restarting.
pub const RESTART_WITHIN: Duration = Duration::from_secs(30);
/// How often a command repeats a call or an order that was interrupted, and the pause before each time.
pub const REPETITIONS_MAX: u32 = 3;
pub const REPEAT_AFTER: Duration = Duration::from_secs(1);
const OPEN_MAX: usize = 1_024;
/// How long a challenge lasts. It leaves time to type a passphrase, or to touch a token.
const VALID_FOR: Duration = Duration::from_secs(600);
/// The refusal of a permit that cannot be decoded, or names another machine.
const UNREADABLE_PERMIT: &str = "the permit is not valid for this machine";

#[derive(Clone, Debug, SchemaRead, SchemaWrite)]
pub struct Permit {
    pub node: NodeId,
    pub challenge: Digest,
    pub order: Order,
}

impl Message for Permit {
    const KIND: &str = "permit 1";
}

/// A permit with its signer's words for the history.
#[derive(Clone, Debug, SchemaRead, SchemaWrite)]
pub struct ExplainedPermit {
    pub permit: Permit,
    pub reason: String,
}

impl Message for ExplainedPermit {
    const KIND: &str = "explained permit 1";
}

impl ExplainedPermit {
    /// Verifies and decodes a permit of either kind. A plain one gets an empty reason.
    pub fn open(signed: &Signed) -> Option<(Self, Signers)> {
        if let Some((permit, signers)) = signed.open::<Permit>() {
            return Some((Self { permit, reason: String::new() }, signers));
        }
        signed.open()
    }
}

#[derive(Clone, Debug, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Order {
    /// Answered with batches of lines, and at the end with `null`.
    Logs { component: ComponentName, lines: u32, follow: bool },
    /// Makes a snapshot from a copy, and is answered with its id. A machine that waits for state, or is to get a
    /// replica with it, also restores it.
    FetchCopy {
        head: Signed,
        holders: Vec<NodeId>,
        /// The copy's secret, sealed for this machine.
        secret: Vec<u8>,
    },
    /// Like `Logs`, with secrets removed before the lines leave the machine.
    RedactedLogs { component: ComponentName, lines: u32 },
    /// Answered with what the version that failed last had printed.
    LastLines { component: ComponentName },
    /// Answered with its outcome.
    Act { component: ComponentName, action: Action },
    /// Runs one of the definition's `[tasks]`. Answered with each line of its output, and with `null` if it succeeds.
    Task { component: ComponentName, name: String },
    /// The replica ends once another machine has replaced it.
    Vacate { component: ComponentName },
    /// Like `Logs`. An empty batch follows the past lines.
    SearchLogs { component: ComponentName, request: LogRequest },
    /// Removes old versions, and is answered with a [`crate::versions::CleanReport`].
    Clean { request: CleanRequest },
    /// Answered with what a task had printed when it last failed.
    TaskLines { component: ComponentName, name: String },
    /// A step in filling state from a tar stream, or in writing it out as one.
    Tar { order: super::tar::TarOrder },
    /// Decides on what Compose has of a project. Answered with `null` once its data is copied ahead.
    TakeOver { project: Project, decision: Decision },
    /// Hands over keys that no member can pass on: each envelope's header, and its key as sealed for this machine.
    KeepKeys { keys: Vec<(String, Vec<u8>)> },
    /// Replaces the state, after saving it. Answered with a [`crate::components::ActionOutcome`].
    Restore { component: ComponentName, point: RestorePoint },
    /// Lets the agent that passes this order on send the objects of this copy, for a `Restore`. Answered with `null`.
    ExpectCopy { head: Signed },
    /// Lets members fetch a snapshot as a copy, for a `Restore` on another machine. Answered with the copy's head.
    OfferCopy { component: ComponentName, snapshot: u64 },
    /// Makes sure that the machine has the point as an intact snapshot, for a `Replay`. Answered with its id.
    FetchPoint { component: ComponentName, point: RestorePoint },
    /// Like `Restore`, to a time after the snapshot.
    Replay { component: ComponentName, snapshot: u64, replay: Replay },
    /// Has a standby restore its copy for a move, if that is the snapshot of this time. Answered with whether it has.
    UseStandbyCopy { component: ComponentName, unix_ms: u64 },
    /// Has a standby unpack its copy, so that a `UseStandbyCopy` soon after writes only the changes. Answered with `null`.
    UnpackStandbyCopy { component: ComponentName },
}

impl Order {
    /// Whether it does no harm if it is carried out twice. Any other order is signed only once.
    pub fn is_repeatable(&self) -> bool {
        match self {
            Self::Act { action, .. } => match action {
                Action::Start
                | Action::Stop
                | Action::Scale { .. }
                | Action::ScaleAuto
                | Action::Snapshot => true,
                Action::Restart | Action::Restore { .. } | Action::StartAsIs => false,
            },
            Self::Logs { .. }
            | Self::RedactedLogs { .. }
            | Self::SearchLogs { .. }
            | Self::LastLines { .. }
            | Self::TaskLines { .. }
            | Self::Clean { .. }
            | Self::KeepKeys { .. }
            | Self::FetchCopy { .. }
            | Self::FetchPoint { .. }
            | Self::ExpectCopy { .. }
            | Self::OfferCopy { .. }
            | Self::UnpackStandbyCopy { .. }
            | Self::UseStandbyCopy { .. } => true,
            _ => false,
        }
    }

    /// Returns the only component that it concerns, if it names one.
    pub fn component(&self) -> Option<&ComponentName> {
        match self {
            Self::Logs { component, .. }
            | Self::RedactedLogs { component, .. }
            | Self::LastLines { component }
            | Self::Act { component, .. }
            | Self::Task { component, .. }
            | Self::Vacate { component }
            | Self::SearchLogs { component, .. }
            | Self::TaskLines { component, .. }
            | Self::Restore { component, .. }
            | Self::FetchPoint { component, .. }
            | Self::Replay { component, .. }
            | Self::UseStandbyCopy { component, .. }
            | Self::UnpackStandbyCopy { component }
            | Self::OfferCopy { component, .. } => Some(component),
            Self::Clean { request } => request.component.as_ref(),
            Self::Tar { order } => Some(&order.component),
            Self::FetchCopy { .. }
            | Self::TakeOver { .. }
            | Self::KeepKeys { .. }
            | Self::ExpectCopy { .. } => None,
        }
    }
}

/// The data that an [`Order::Restore`] brings back.
#[derive(Clone, Debug, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestorePoint {
    /// One of the machine's own snapshots.
    Snapshot { id: u64 },
    /// As in [`Order::FetchCopy`]. Without `holders`, the copy must have been sent after an [`Order::ExpectCopy`].
    Copy { head: Signed, holders: Vec<NodeId>, secret: Vec<u8> },
}

/// The challenges that this node has given out, the newest first.
#[derive(Default)]
pub struct Challenges(Mutex<VecDeque<OpenChallenge>>);

struct OpenChallenge {
    challenge: Digest,
    caller: NodeId,
    issued_at: Instant,
}

impl Challenges {
    pub fn issue(&self, caller: NodeId) -> io::Result<Digest> {
        let mut challenge = Digest([0; 32]);
        getrandom::fill(&mut challenge.0).map_err(|error| io::Error::other(error.to_string()))?;
        let mut open = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        open.truncate(OPEN_MAX - 1);
        open.push_front(OpenChallenge { challenge, caller, issued_at: Instant::now() });
        Ok(challenge)
    }

    /// Opens a permit, and uses up its challenge. Whether its signers may give this order is still to be decided.
    pub fn redeem(
        &self,
        permit: &Signed,
        own: NodeId,
        caller: NodeId,
    ) -> io::Result<(ExplainedPermit, Signers)> {
        let (explained, signers) = ExplainedPermit::open(permit).ok_or_else(|| refusal(UNREADABLE_PERMIT))?;
        if explained.permit.node != own {
            return Err(refusal(UNREADABLE_PERMIT));
        }

        let mut open = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_answered = |open: &OpenChallenge| {
            open.challenge == explained.permit.challenge
                && open.caller == caller
                && open.issued_at.elapsed() < VALID_FOR
        };
        let Some(index) = open.iter().position(is_answered) else {
            return Err(StalePermit.into());
        };
        open.remove(index);
        Ok((explained, signers))
    }
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::identity::KeyPair;

    use super::*;

    #[test]
    fn a_permit_works_once_on_its_machine_for_its_caller() {
        let [own, caller, other] = [1, 2, 3].map(|seed| KeyPair::from_seed(&[seed; 32]).public());
        let challenges = Challenges::default();
        let order = Order::Logs { component: ComponentName::new("web").unwrap(), lines: 1, follow: false };
        let permit = Signed::by(
            &Permit { node: own, challenge: challenges.issue(caller).unwrap(), order },
            &[&KeyPair::from_seed(&[4; 32])],
        );
        assert!(challenges.redeem(&permit, other, caller).is_err());
        assert!(challenges.redeem(&permit, own, other).is_err());
        assert!(challenges.redeem(&permit, own, caller).is_ok());
        assert!(challenges.redeem(&permit, own, caller).is_err());
    }
}
