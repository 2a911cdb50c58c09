//! Join tokens, and the requests that machines make with them.
//!
//! A token is an [`Invitation`] that the enrol role signed, and the secret key that it names. A machine signs its
//! [`Request`] with that key and its own, so whoever hears a request cannot make another.

pub mod admitted;
pub mod peer;
#[cfg(test)]
mod tests;
mod token;

use groundswell_protocol::identity::{NodeId, PublicKey};
use groundswell_protocol::time::UnixSeconds;
use groundswell_protocol::trust::census::{Enrolment, Labels};
use groundswell_protocol::trust::inventory::Description;
use groundswell_protocol::trust::names::{ComponentName, is_label};
use groundswell_protocol::trust::policy::{FleetId, Policy, RoleName};
use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use crate::signed::{Message, Signed, Signers};
pub use token::{Token, UnreadableToken};

/// Keeps a token short enough to paste.
pub const PEERS_MAX: usize = 8;

/// The public part of a token.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Invitation {
    pub fleet: FleetId,
    /// Identifies the token.
    pub key: PublicKey,
    pub expires: UnixSeconds,
    /// How many machines may join with the token.
    pub machines: u32,
    /// Its machines take part at once, without being enrolled.
    pub guest: bool,
    /// Its machines are devices. The kind of its message says so, which older programs refuse.
    #[wincode(skip)]
    pub device: bool,
    /// Where to ask: see [`peer::parse_peer`].
    pub peers: Vec<String>,
    /// What copies of state are encrypted for.
    pub recovery_key: Option<PublicKey>,
}

impl Message for Invitation {
    const KIND: &str = "invitation 1";
}

/// An invitation for devices: the same bytes, signed as another kind of message.
#[derive(SchemaRead, SchemaWrite)]
struct DeviceInvitation(Invitation);

impl Message for DeviceInvitation {
    const KIND: &str = "device invitation 1";
}

impl Invitation {
    /// Decodes an invitation of either kind, and verifies its signatures.
    fn open(signed: &Signed) -> Option<(Self, Signers)> {
        if let Some(opened) = signed.open::<Self>() {
            return Some(opened);
        }
        let (DeviceInvitation(invitation), signers) = signed.open()?;
        Some((Self { device: true, ..invitation }, signers))
    }
}

/// What a machine says of itself.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Machine {
    pub node: NodeId,
    pub name: String,
    #[serde(flatten)]
    pub labels: Labels,
    pub elector: bool,
    /// Whether it joins as a device. On the wire, the kind of its request says so.
    #[wincode(skip)]
    #[serde(default)]
    pub device: bool,
    pub components: Vec<ComponentName>,
}

impl Machine {
    pub fn enrolment(&self) -> Enrolment {
        let Labels { zone, ring, class } = self.labels.clone();
        let description = Description { name: Some(self.name.clone()), ..Description::default() };
        let mut enrolment =
            Enrolment { node: self.node, zone, ring, class, elector: self.elector, description };
        enrolment.set_device(self.device);
        enrolment
    }
}

/// A request as it is signed and sent.
#[derive(SchemaRead, SchemaWrite)]
struct RequestBody {
    invitation: Signed,
    machine: Machine,
    sender: PublicKey,
}

impl Message for RequestBody {
    const KIND: &str = "join request 1";
}

/// A device's request: the same bytes, signed as another kind of message.
#[derive(SchemaRead, SchemaWrite)]
struct DeviceRequestBody(RequestBody);

impl Message for DeviceRequestBody {
    const KIND: &str = "device join request 1";
}

impl RequestBody {
    /// Decodes a request of either kind, and verifies its signatures.
    fn open(signed: &Signed) -> Option<(Self, Signers)> {
        if let Some(opened) = signed.open::<Self>() {
            return Some(opened);
        }
        let (DeviceRequestBody(mut body), signers) = signed.open()?;
        body.machine.device = true;
        Some((body, signers))
    }
}

/// A request that its machine made with the token's secret. [`Request::check`] says whether the fleet made the token.
#[derive(Clone, Debug)]
pub struct Request {
    pub machine: Machine,
    pub invitation: Invitation,
    /// The key of the connection that it must arrive on, so that it cannot be replayed.
    pub sender: PublicKey,
    inviters: Signers,
}

impl Request {
    /// Decodes a request. Returns `None` unless its names are valid, and both the machine and the token have signed it.
    pub fn open(signed: &Signed) -> Option<Self> {
        let (RequestBody { invitation, mut machine, sender }, signers) = RequestBody::open(signed)?;
        let (invitation, inviters) = Invitation::open(&invitation)?;
        if machine.device || invitation.device {
            machine.device = true;
            machine.elector = false;
        }

        let Labels { zone, ring, class } = &machine.labels;
        let is_valid = signers.include(&machine.node)
            && signers.include(&invitation.key)
            && machine.components.iter().all(ComponentName::is_valid)
            && [&machine.name, zone, ring, class].iter().all(|label| is_label(label));
        is_valid.then_some(Self { machine, invitation, sender, inviters })
    }

    /// Checks that the token is for this fleet, is signed by the policy's enrol role, and has not expired.
    pub fn check(&self, fleet: FleetId, policy: &Policy, now: UnixSeconds) -> Result<(), BadToken> {
        self.check_with(fleet, self.inviters.satisfy(policy.role(RoleName::Enrol)), now)
    }

    /// Works like [`Self::check`] on a machine that has no policy yet: it trusts the keys that signed its own token.
    pub fn check_against(&self, own: &Token, now: UnixSeconds) -> Result<(), BadToken> {
        self.check_with(own.invitation.fleet, self.inviters == own.inviters, now)
    }

    fn check_with(&self, fleet: FleetId, is_signed: bool, now: UnixSeconds) -> Result<(), BadToken> {
        if self.invitation.fleet != fleet {
            Err(BadToken::OtherFleet)
        } else if !is_signed {
            Err(BadToken::Unsigned)
        } else if now >= self.invitation.expires {
            Err(BadToken::Expired)
        } else {
            Ok(())
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadToken {
    #[error("the token is for another fleet")]
    OtherFleet,
    #[error("the token was not signed by the fleet's present enrol keys")]
    Unsigned,
    #[error("the token has expired")]
    Expired,
    #[error("the token is used up")]
    UsedUp,
    #[error("the machine was retired after it had used this token")]
    Retired,
}
