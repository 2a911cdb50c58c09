//! What devices, hubs and jurors send each other. Every byte of a check-in is paid for thousands of times a month.

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use super::consent::{Announcement, Consent};
use super::patch::{Patch, Sketch};
use crate::bounds::{
    ADDRESS_BYTES_MAX, ADDRESSES_MAX, BEACON_BEHIND_MAX, CHECK_IN_EVERY_RANGE_S, COMPONENTS_MAX, HELD_MAX,
    HUBS_NAMED_MAX, JURY_MAX, KILLS_MAX, PIN_REGISTERS_MAX, SIGHTINGS_PER_FRAME_MAX,
};
use crate::digest::prefix_u64;
use crate::facts::{BeaconBehind, BeaconInstalled, RolloutId, SignedFact};
use crate::identity::NodeId;
use crate::time::{Span, UnixSeconds};
use crate::trust::names::is_note;
use crate::version::AgentVersion;

#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum Message {
    CheckIn(Box<CheckIn>),
    Answer(Box<Answer>),
    /// To a device that has a link: check in now.
    News,
    /// From a hub to a juror, with a device's `Trying` vote.
    ConsentWanted(SignedFact),
    Consent(Announcement, Consent),
    /// Between always-on members.
    Sightings(Vec<Sighting>),
    /// From a member that has just started.
    SightingsWanted,
    /// From a member that is cut off: these releases came from a file, and run here.
    Imported(Vec<RolloutId>),
    /// From a hub to a juror that has not consented to this `Trying` vote: enough others have.
    Placed(SignedFact),
}

/// A device's connection, as its driver knows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Line {
    /// Seconds between check-ins.
    pub every_s: u32,
    /// It then keeps no link, and fetches a release only when its turn has come.
    pub metered: bool,
    /// On metered lines, in this month.
    pub used_bytes: u64,
    pub budget_bytes: Option<u64>,
}

impl Line {
    pub fn every(&self) -> Span {
        let (least, most) = CHECK_IN_EVERY_RANGE_S;
        Span::seconds(self.every_s.clamp(least, most).into())
    }
}

/// What a device says of itself. Only `is_leaving` and the interval bear on rollouts.
#[derive(Clone, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Report {
    pub agent: AgentVersion,
    pub line: Line,
    /// It shuts down or goes to sleep, and no release is the cause.
    pub is_leaving: bool,
    pub installed: Vec<BeaconInstalled>,
    pub behind: Vec<BeaconBehind>,
}

#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Sighting {
    pub device: NodeId,
    pub ago_s: u32,
    pub report: Report,
}

#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct CheckIn {
    /// The answer repeats it.
    pub round: u32,
    pub report: Report,
    /// Version of the newest policy.
    pub policy: u32,
    /// Policy and version of the newest census.
    pub census: (u32, u32),
    /// [`prefix`] of each census that it has.
    pub censuses: Vec<u64>,
    /// Rank of its inventory.
    pub inventory: u64,
    /// Digests of its own enrolment with the electors, and of its own labels. While these are right, and no release
    /// needs more, it does without newer documents.
    pub own: (u64, u64),
    /// Of its census and its inventory, if the last answer asked for them.
    pub sketches: Option<(Sketch, Sketch)>,
    pub orders: Orders,
    /// As in the last answer that named hubs.
    pub hubs: u64,
    pub held: Vec<Held>,
    /// Its own, as far as a hub may lack them.
    pub votes: Vec<SignedFact>,
}

/// The pins and kills that a device has.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum Orders {
    /// Short key and rank of each.
    Listed(Vec<(u64, u64)>),
    /// Too many to list each time. It had all that concern it when an answer had this digest.
    AsOf(u64),
}

/// A rollout that a device has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Held {
    /// A [`prefix`].
    pub rollout: u64,
    pub is_done: bool,
    pub is_stopped: bool,
    /// It has yet to begin here.
    pub waits: bool,
    /// A digest of the operators' commands.
    pub commands: u64,
    /// The rank of its own vote; 0 without one.
    pub vote: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Answer {
    pub round: u32,
    /// False from a neighbour, which is a device itself.
    pub is_hub: bool,
    /// They come first: patches and later facts may need them.
    pub policies: Vec<SignedFact>,
    pub patches: Vec<Patch>,
    pub facts: Vec<SignedFact>,
    /// There is more. The device should check in again at once.
    pub has_more: bool,
    pub wants_sketches: bool,
    /// The digest for [`Orders::AsOf`]; `None` asks for the list.
    pub orders: Option<u64>,
    /// The [`prefix`] of each rollout whose vote the hub lacks.
    pub wants_votes: Vec<u64>,
    /// The same of those that have room for the device. From a neighbour: those that came from a file, and run there.
    pub may_begin: Vec<u64>,
    pub consents: Vec<(u64, Consent)>,
    pub clock: Option<UnixSeconds>,
    /// A digest, and where electors can be reached; only if the device's digest differs.
    pub hubs: Option<(u64, Vec<HubAddresses>)>,
    /// The hub has room for a lasting link.
    pub may_stay: bool,
}

pub type HubAddresses = (NodeId, Vec<String>);

/// Names a document among the few that a device has. Anybody who could make two collide signs releases anyway.
pub fn prefix(id: &crate::digest::Digest) -> u64 {
    prefix_u64(&id.0)
}

impl Report {
    fn is_bounded(&self) -> bool {
        self.installed.len() <= COMPONENTS_MAX
            && self.behind.len() <= BEACON_BEHIND_MAX
            && self.behind.iter().all(|one| is_note(&one.note))
    }
}

impl CheckIn {
    fn is_bounded(&self) -> bool {
        let orders = if let Orders::Listed(all) = &self.orders { all.len() } else { 0 };
        self.report.is_bounded()
            && self.held.len().max(self.votes.len()).max(self.censuses.len()) <= HELD_MAX
            && orders <= usize::from(PIN_REGISTERS_MAX + KILLS_MAX)
            && self.sketches.as_ref().is_none_or(|(one, other)| one.is_valid() && other.is_valid())
    }
}

impl Answer {
    fn is_bounded(&self) -> bool {
        let are_addresses = |(_, all): &HubAddresses| {
            all.len() <= ADDRESSES_MAX && all.iter().all(|one| one.len() <= ADDRESS_BYTES_MAX)
        };
        self.patches.len().max(self.may_begin.len()).max(self.wants_votes.len()) <= HELD_MAX
            && self.consents.len() <= JURY_MAX * COMPONENTS_MAX
            && self.hubs.iter().all(|(_, all)| all.len() <= HUBS_NAMED_MAX && all.iter().all(are_addresses))
    }
}

impl Message {
    pub(crate) fn is_bounded(&self) -> bool {
        match self {
            Self::CheckIn(check_in) => check_in.is_bounded(),
            Self::Answer(answer) => answer.is_bounded(),
            Self::Sightings(all) => {
                all.len() <= SIGHTINGS_PER_FRAME_MAX && all.iter().all(|one| one.report.is_bounded())
            }
            Self::Imported(all) => all.len() <= HELD_MAX,
            Self::News
            | Self::Placed(_)
            | Self::ConsentWanted(_)
            | Self::Consent(..)
            | Self::SightingsWanted => true,
        }
    }

    pub fn name(&self) -> &'static str {
        match self {
            Self::CheckIn(_) => "a check-in",
            Self::Answer(_) => "the answer to a check-in",
            Self::News => "word of news",
            Self::ConsentWanted(_) => "a request for consent",
            Self::Consent(..) => "a consent",
            Self::Placed(_) => "word of a device's place",
            Self::Sightings(_) => "sightings of devices",
            Self::SightingsWanted => "a request for sightings",
            Self::Imported(_) => "imported releases",
        }
    }
}
