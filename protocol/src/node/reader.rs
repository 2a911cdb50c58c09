//! Decoding and cryptography behind a trait, so that simulated nodes can share a cache.
//!
//! Every method is a pure function. Production uses [`Strict`]; the simulator's reader decodes each frame and verifies
//! each signature once for all nodes. Any reader must answer exactly as [`Strict`] does.

use std::sync::Arc;

use crate::facts::{BadFact, Fact, KeySignature, RolloutId, SignedFact};
use crate::identity::{KeyPair, Signature};
use crate::rollout::roster::Roster;
use crate::trust::census::{Census, Members};
use crate::trust::manifest::Manifest;
use crate::trust::policy::FleetId;
use crate::wire::frame::{BadFrame, Frame};

#[derive(Clone, Debug)]
pub enum DecodedFrame {
    Gossip(Result<Arc<Fact>, BadFact>),
    Direct(Arc<Frame>),
}

/// The default methods define the required results.
pub trait Reader: Send + Sync {
    /// Reads a frame, and the fact in it if it is gossip.
    fn frame(&self, fleet: FleetId, bytes: &[u8]) -> Result<DecodedFrame, BadFrame> {
        Ok(match Frame::decode(bytes)? {
            Frame::Gossip(signed) => DecodedFrame::Gossip(self.fact(fleet, &signed)),
            frame => DecodedFrame::Direct(Arc::new(frame)),
        })
    }

    /// Decodes a fact without verifying its signatures.
    fn fact(&self, fleet: FleetId, signed: &SignedFact) -> Result<Arc<Fact>, BadFact> {
        Fact::read(fleet, signed.clone()).map(Arc::new)
    }

    fn is_signed(&self, fact: &Arc<Fact>, one: &KeySignature) -> bool {
        fact.is_signed(one)
    }

    /// Deterministic, so it can be cached too.
    fn sign(&self, key: &KeyPair, message: &[u8]) -> Signature {
        key.sign(message)
    }

    /// A node in this process signed the fact, so its signature is known to be valid.
    fn made(&self, _fact: &Arc<Fact>) {}

    fn members(&self, census: &Arc<Census>) -> Arc<Members> {
        Arc::new(census.member_ids())
    }

    fn roster(&self, rollout: RolloutId, manifest: &Manifest, census: &Census) -> Arc<Roster> {
        Arc::new(Roster::draw(rollout, manifest, census))
    }
}

/// The production reader, without a cache.
#[derive(Clone, Copy, Debug, Default)]
pub struct Strict;

impl Reader for Strict {}
