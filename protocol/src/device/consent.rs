//! A juror's signature under one device's trial.
//!
//! It names the device's announcement, so it is also fresh news that the rollout goes on, and an acknowledgement.

use wincode::{SchemaRead, SchemaWrite};

use crate::facts::RolloutId;
use crate::identity::{NodeId, Signature};
use crate::rollout::quorum::Quorum;

const SIGNED_DOMAIN: &[u8] = b"groundswell consent\0";

/// What a consent is to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, SchemaRead, SchemaWrite)]
pub struct Announcement {
    pub rollout: RolloutId,
    pub device: NodeId,
    /// The rank of its `Trying` vote.
    pub vote: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Consent {
    pub juror: NodeId,
    /// The juror has no places left to count.
    pub is_last_wave: bool,
    pub signature: Signature,
}

impl Announcement {
    /// What a juror signs. The rollout's id commits to the fleet.
    pub fn message(&self, is_last_wave: bool) -> Vec<u8> {
        let rollout = &self.rollout.0.0;
        let vote = self.vote.to_le_bytes();
        [SIGNED_DOMAIN, rollout, &self.device.0, &vote, &[is_last_wave.into()]].concat()
    }
}

impl Consent {
    pub fn is_to(&self, announcement: &Announcement) -> bool {
        self.juror.verify(&announcement.message(self.is_last_wave), &self.signature)
    }
}

/// Whether valid consents of different jurors suffice. Places need a quorum, so that any two share an honest juror who has
/// counted both. In the last wave one honest juror will do.
pub fn suffice(consents: &[Consent], jury: Quorum) -> bool {
    let last_wave = consents.iter().filter(|consent| consent.is_last_wave).count();
    consents.len() >= jury.quorum as usize || last_wave >= jury.stoppers() as usize
}
