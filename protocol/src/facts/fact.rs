//! A fact: a signed body, kept and relayed byte for byte.
//!
//! | bytes of a body | what |
//! |---|---|
//! | 1 | tag: which statement follows |
//! | 1 | version of the format: 1, or 2 with [extensions](super::extension) |
//! | 32 | fleet |
//! | rest | 1: the statement in the codec's canonical form; 2: the same as a list of bytes, then the list of extensions |
//!
//! Signatures cover `SIGNED_DOMAIN` followed by the body. A fact's id is the digest of its body, without signatures.

use std::sync::Arc;

use wincode::{SchemaRead, SchemaWrite};

use super::body::{Body, Signatures};
use super::extending::{fixed_form, read_fixed_form};
use super::extension::{Extended, min_agent_of};
use super::key::Key;
use super::statements::{Ballot, Beacon, Propose, RolloutId, Vote};
use crate::bounds::{
    CENSUS_MAX, MANIFEST_MAX, NAMED_KEYS_BYTES_MAX, POLICY_MAX, SIGNATURES_MAX, STATEMENT_MAX,
};
use crate::digest::Digest;
use crate::identity::{KeyPair, NodeId, PublicKey, Signature};
use crate::mutations::swappable;
use crate::trust::census::Census;
use crate::trust::command::Command;
use crate::trust::directive::Directive;
use crate::trust::inventory::Inventory;
use crate::trust::kill::Kill;
use crate::trust::manifest::Manifest;
use crate::trust::names::{is_label, is_note};
use crate::trust::pin::Pin;
use crate::trust::policy::{FleetId, Policy, Role};
use crate::version::AgentVersion;
use crate::wire::codec;

const SIGNED_DOMAIN: &[u8] = b"groundswell fact\0";
/// A statement without extensions.
const PLAIN: u8 = 1;
/// A statement with extensions.
const EXTENDED: u8 = 2;
const HEADER_BYTES: usize = 34;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, SchemaRead, SchemaWrite)]
pub struct KeySignature {
    pub key: PublicKey,
    /// Over `SIGNED_DOMAIN` and the body.
    pub signature: Signature,
}

/// A fact as sent and stored; not yet verified.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct SignedFact {
    /// Laid out as in the module's table.
    pub body: Body,
    /// Sorted by key; at most `SIGNATURES_MAX`.
    pub signatures: Signatures,
}

impl SignedFact {
    fn has_valid_signature_list(&self) -> bool {
        (1..=SIGNATURES_MAX).contains(&self.signatures.len())
            && self.signatures.is_sorted_by(|one, next| one.key < next.key)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Statement {
    Policy(Arc<Policy>),
    Census(Arc<Census>),
    Manifest(Arc<Manifest>),
    Vote(Vote),
    Ballot(Ballot),
    Propose(Propose),
    Command(Command),
    Beacon(Beacon),
    Pin(Arc<Pin>),
    Kill(Arc<Kill>),
    Inventory(Arc<Inventory>),
    Directive(Arc<Directive>),
}

/// A decoded fact. It has not necessarily been accepted.
#[derive(Clone, Debug)]
pub struct Fact {
    pub signed: SignedFact,
    pub statement: Statement,
    /// Identifies its register.
    pub key: Key,
    /// Cached [`Key::short`].
    pub short: u64,
    /// Within a register the higher rank wins.
    pub rank: u64,
    /// Digest of the body.
    pub id: Digest,
    /// Minimum agent version.
    pub needs: AgentVersion,
    /// Contribution to the digest of all registers: the id, hashed under another domain.
    pub(super) state_hash: Digest,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BadFact {
    #[error("the fact is larger than its type allows")]
    TooLarge,
    #[error("the fact has an unknown tag or format version")]
    UnknownFormat,
    /// It has a mandatory extension that this version does not know.
    #[error("it needs version {0} or later of this program, which is {own}", own = AgentVersion::OWN)]
    NeedsAgent(AgentVersion),
    #[error("the fact belongs to another fleet")]
    OtherFleet,
    #[error("the fact is not in canonical form")]
    Malformed,
    #[error("the fact exceeds a limit of its type")]
    OutOfBounds,
    #[error("the fact's signatures are missing, too many or out of order")]
    Signatures,
}

impl Statement {
    fn tag(&self) -> u8 {
        match self {
            Self::Policy(_) => 1,
            Self::Census(_) => 2,
            Self::Manifest(_) => 3,
            Self::Vote(_) => 4,
            Self::Ballot(_) => 5,
            Self::Propose(_) => 6,
            Self::Command(_) => 7,
            Self::Beacon(_) => 8,
            Self::Pin(_) => 9,
            Self::Kill(_) => 10,
            Self::Inventory(_) => 11,
            Self::Directive(_) => 12,
        }
    }

    fn payload(&self) -> Vec<u8> {
        match self {
            Self::Policy(x) => codec::encode(x.as_ref()),
            Self::Census(x) => codec::encode(x.as_ref()),
            Self::Manifest(x) => fixed_form(x),
            Self::Vote(x) => codec::encode(x),
            Self::Ballot(x) => codec::encode(x),
            Self::Propose(x) => codec::encode(x),
            Self::Command(x) => codec::encode(x),
            Self::Beacon(x) => codec::encode(x),
            Self::Pin(x) => codec::encode(x.as_ref()),
            Self::Kill(x) => codec::encode(x.as_ref()),
            Self::Inventory(x) => codec::encode(x.as_ref()),
            Self::Directive(x) => codec::encode(x.as_ref()),
        }
    }

    pub fn body(&self, fleet: FleetId) -> Body {
        let statement = self.payload();
        let extensions = self.extensions();
        let (format, payload) = match extensions.is_empty() {
            true => (PLAIN, statement),
            false => (EXTENDED, codec::encode(&Extended { statement, extensions })),
        };
        let mut body = Vec::with_capacity(HEADER_BYTES + payload.len());
        body.extend_from_slice(&[self.tag(), format]);
        body.extend_from_slice(&fleet.0.0);
        body.extend_from_slice(&payload);
        body.into()
    }

    fn decode(tag: u8, payload: &[u8]) -> Result<Self, BadFact> {
        let bad = |_| BadFact::Malformed;
        Ok(match tag {
            1 => Self::Policy(Arc::new(codec::decode(payload).map_err(bad)?)),
            2 => Self::Census(Arc::new(codec::decode(payload).map_err(bad)?)),
            3 => Self::Manifest(Arc::new(read_fixed_form(payload).map_err(bad)?)),
            4 => Self::Vote(codec::decode(payload).map_err(bad)?),
            5 => Self::Ballot(codec::decode(payload).map_err(bad)?),
            6 => Self::Propose(codec::decode(payload).map_err(bad)?),
            7 => Self::Command(codec::decode(payload).map_err(bad)?),
            8 => Self::Beacon(codec::decode(payload).map_err(bad)?),
            9 => Self::Pin(Arc::new(codec::decode(payload).map_err(bad)?)),
            10 => Self::Kill(Arc::new(codec::decode(payload).map_err(bad)?)),
            11 => Self::Inventory(Arc::new(codec::decode(payload).map_err(bad)?)),
            12 => Self::Directive(Arc::new(codec::decode(payload).map_err(bad)?)),
            _ => return Err(BadFact::UnknownFormat),
        })
    }

    fn is_valid(&self) -> bool {
        match self {
            Self::Policy(x) => x.is_valid(),
            Self::Census(x) => x.is_valid(),
            Self::Manifest(x) => x.check().is_ok(),
            Self::Vote(x) => x.is_valid(),
            Self::Command(x) => is_note(&x.note),
            Self::Beacon(x) => x.is_valid(),
            Self::Pin(x) => x.is_valid(),
            Self::Kill(x) => x.is_valid(),
            Self::Inventory(x) => x.is_valid(),
            Self::Directive(x) => x.is_valid(),
            Self::Ballot(_) | Self::Propose(_) => true,
        }
    }

    /// `None` for documents that people sign.
    pub fn author(&self) -> Option<NodeId> {
        match self {
            Self::Vote(x) => Some(x.node),
            Self::Ballot(x) => Some(x.juror),
            Self::Propose(x) => Some(x.leader),
            Self::Beacon(x) => Some(x.node),
            Self::Policy(_)
            | Self::Census(_)
            | Self::Manifest(_)
            | Self::Command(_)
            | Self::Pin(_)
            | Self::Kill(_)
            | Self::Inventory(_)
            | Self::Directive(_) => None,
        }
    }

    /// `None` for documents that people sign.
    pub(crate) fn node_key(&self) -> Option<Key> {
        self.author().map(|_| self.key(Digest([0; 32])))
    }

    /// `id` is the body's digest, which is part of a document's key.
    fn key(&self, id: Digest) -> Key {
        match self {
            Self::Policy(x) => Key::Policy(x.version, id),
            Self::Census(x) => Key::Census(x.version, id),
            Self::Manifest(x) => Key::Manifest(x.component.clone(), x.order, RolloutId(id)),
            Self::Vote(x) => Key::Vote(x.rollout, x.node),
            Self::Ballot(x) => Key::Ballot(x.rollout, x.juror, x.kind()),
            Self::Propose(x) => Key::Propose(x.rollout, x.leader),
            Self::Command(x) => Key::Command(x.rollout, x.kind()),
            Self::Beacon(x) if x.needs_agent.is_first() => Key::Beacon(x.node),
            Self::Beacon(x) => Key::LaterBeacon(x.node, x.needs_agent),
            Self::Pin(x) => Key::Pin(x.register),
            Self::Kill(x) => Key::Kill(x.register),
            Self::Inventory(_) => Key::Inventory,
            Self::Directive(x) => Key::Directive(x.register),
        }
    }

    pub(crate) fn rank(&self) -> u64 {
        match self {
            Self::Policy(_) | Self::Census(_) | Self::Manifest(_) => 0,
            Self::Vote(x) => x.rank(),
            Self::Ballot(x) => x.rank(),
            Self::Propose(x) => x.rank(),
            Self::Command(x) => x.rank(),
            Self::Beacon(x) => x.rank(),
            Self::Pin(x) => x.rank(),
            Self::Kill(x) => x.rank(),
            Self::Inventory(x) => x.rank(),
            Self::Directive(x) => x.rank(),
        }
    }
}

fn body_max(tag: u8) -> usize {
    match tag {
        1 => POLICY_MAX + NAMED_KEYS_BYTES_MAX,
        2 | 11 => CENSUS_MAX,
        3 => MANIFEST_MAX,
        _ => STATEMENT_MAX,
    }
}

pub fn body_id(body: &[u8]) -> Digest {
    Digest::of_parts("groundswell 2026 body", &[body])
}

pub fn signed_message(body: &[u8]) -> Vec<u8> {
    [SIGNED_DOMAIN, body].concat()
}

/// For adding a signature to a document that others have signed.
pub fn sign_body(body: &[u8], key: &KeyPair) -> KeySignature {
    KeySignature { key: key.public(), signature: key.sign(&signed_message(body)) }
}

impl Fact {
    pub fn sign(fleet: FleetId, statement: Statement, keys: &[&KeyPair]) -> Self {
        let body = statement.body(fleet);
        let signatures = keys.iter().map(|key| sign_body(&body, key)).collect();
        Self::with_signatures(statement, body, signatures)
    }

    /// Signs with external keys: `sign` maps the message to their signatures.
    pub fn sign_elsewhere<E>(
        fleet: FleetId,
        statement: Statement,
        sign: impl FnOnce(&[u8]) -> Result<Vec<KeySignature>, E>,
    ) -> Result<Self, E> {
        let body = statement.body(fleet);
        let signatures = sign(&signed_message(&body))?;
        Ok(Self::with_signatures(statement, body, signatures))
    }

    fn with_signatures(statement: Statement, body: Body, mut signatures: Vec<KeySignature>) -> Self {
        signatures.sort_unstable();
        signatures.dedup_by_key(|s| s.key);
        let needs = statement.needs();
        Self::assemble(SignedFact { body, signatures: signatures.into() }, statement, needs)
    }

    /// Signs as the node `author`: `sign` maps the message to its signature.
    pub fn sign_as(
        fleet: FleetId,
        statement: Statement,
        author: NodeId,
        sign: impl FnOnce(&[u8]) -> Signature,
    ) -> Self {
        let body = statement.body(fleet);
        let signature = sign(&signed_message(&body));
        let signatures = vec![KeySignature { key: author, signature }];
        let needs = statement.needs();
        Self::assemble(SignedFact { body, signatures: signatures.into() }, statement, needs)
    }

    /// Reads a fact: sizes first, then form, then bounds. Signatures are not verified here.
    pub fn read(fleet: FleetId, signed: SignedFact) -> Result<Self, BadFact> {
        let (_, statement, needs) = Self::read_parts(&signed.body, Some(fleet))?;
        let signatures = &signed.signatures;
        if !signed.has_valid_signature_list() {
            return Err(BadFact::Signatures);
        }
        if let Some(author) = statement.author()
            && (signatures.len() != 1 || signatures[0].key != author)
        {
            return Err(BadFact::Signatures);
        }
        Ok(Self::assemble(signed, statement, needs))
    }

    /// Reads a body that may still lack signatures: for the tools that sign documents.
    /// With `fleet` the body must belong to it.
    pub fn read_body(body: &[u8], fleet: Option<FleetId>) -> Result<(FleetId, Statement), BadFact> {
        Self::read_parts(body, fleet).map(|(fleet, statement, _)| (fleet, statement))
    }

    fn read_parts(
        body: &[u8],
        fleet: Option<FleetId>,
    ) -> Result<(FleetId, Statement, AgentVersion), BadFact> {
        let (&tag, &version) = match (body.first(), body.get(1)) {
            (Some(tag), Some(version)) => (tag, version),
            _ => return Err(BadFact::Malformed),
        };
        if !matches!(version, PLAIN | EXTENDED) || !(1..=12).contains(&tag) {
            return Err(BadFact::UnknownFormat);
        }
        if body.len() > body_max(tag) {
            return Err(BadFact::TooLarge);
        }
        let named: [u8; 32] =
            body.get(2..HEADER_BYTES).and_then(|b| b.try_into().ok()).ok_or(BadFact::Malformed)?;
        let named = FleetId(Digest(named));
        if fleet.is_some_and(|fleet| fleet != named) {
            return Err(BadFact::OtherFleet);
        }
        let (statement, needs) = match version {
            PLAIN => (Statement::decode(tag, &body[HEADER_BYTES..])?, AgentVersion::FIRST),
            _ => Self::read_extended(tag, &body[HEADER_BYTES..])?,
        };
        // A statement must not state a lower version than its content needs.
        let hides_its_needs = match &statement {
            Statement::Manifest(x) => x.plan.is_measured() && needs.is_first(),
            Statement::Policy(_) => body.len() > POLICY_MAX && needs < AgentVersion::V0_5,
            Statement::Kill(_) => needs.is_first(),
            Statement::Pin(_) | Statement::Command(_) | Statement::Inventory(_) | Statement::Directive(_) => {
                needs < statement.needs()
            }
            Statement::Beacon(x) => x.clock.is_some() && x.needs_agent.is_first(),
            _ => false,
        };
        if !statement.is_valid() || hides_its_needs {
            return Err(BadFact::OutOfBounds);
        }
        Ok((named, statement, needs))
    }

    /// Reads only the fixed form of a document that needs a newer agent, in order to name it. `None` if it is malformed
    /// or not a policy, census or manifest.
    pub(crate) fn read_newer(signed: &SignedFact) -> Option<Self> {
        let &tag = signed.body.first()?;
        let payload = signed.body.get(HEADER_BYTES..)?;
        let extended: Extended = codec::decode(payload).ok()?;
        let statement = Statement::decode(tag, &extended.statement).ok()?;
        let is_legible = match &statement {
            Statement::Manifest(manifest) => manifest.component.is_valid() && is_label(&manifest.version),
            Statement::Policy(_) | Statement::Census(_) => true,
            _ => false,
        };
        let needs = min_agent_of(&extended.extensions);
        (is_legible && extended.is_valid() && signed.has_valid_signature_list())
            .then(|| Self::assemble(signed.clone(), statement, needs))
    }

    fn read_extended(tag: u8, payload: &[u8]) -> Result<(Statement, AgentVersion), BadFact> {
        let extended: Extended = codec::decode(payload).map_err(|_| BadFact::Malformed)?;
        if !extended.is_valid() {
            return Err(BadFact::Malformed);
        }
        let needs = min_agent_of(&extended.extensions);
        if needs > AgentVersion::OWN {
            return Err(BadFact::NeedsAgent(needs));
        }
        let mut statement = Statement::decode(tag, &extended.statement)?;
        statement.extend(&extended.extensions)?;
        Ok((statement, needs))
    }

    fn assemble(signed: SignedFact, statement: Statement, needs: AgentVersion) -> Self {
        let id = body_id(&signed.body);
        let key = statement.key(id);
        let rank = statement.rank();
        let mixed = Digest::of_parts("groundswell 2026 state", &[&id.0]);
        Self { signed, statement, short: key.short(), key, rank, id, needs, state_hash: mixed }
    }

    /// Whether exactly its author signed it. `verify` checks one signature.
    pub fn author_signed_if(&self, verify: impl Fn(&KeySignature) -> bool) -> bool {
        swappable!(author_signed_if());
        match (self.statement.author(), self.signed.signatures.as_slice()) {
            (Some(author), [one]) => one.key == author && verify(one),
            _ => false,
        }
    }

    /// Whether the role's threshold is met. Verification stops at the threshold and skips other keys.
    pub fn role_signed(&self, role: &Role) -> bool {
        self.role_signed_if(role, |one| self.is_signed(one))
    }

    pub fn is_signed(&self, one: &KeySignature) -> bool {
        one.key.verify(&signed_message(&self.signed.body), &one.signature)
    }

    /// Like [`Fact::role_signed`], with `verify` checking each signature.
    pub fn role_signed_if(&self, role: &Role, verify: impl Fn(&KeySignature) -> bool) -> bool {
        let threshold = usize::from(role.signatures_needed());
        let ours = self.signed.signatures.iter().filter(|one| role.keys.contains(&one.key));
        let valid = ours.filter(|one| verify(one)).take(threshold);
        valid.count() >= threshold
    }
}
