//! A caching `Reader` shared by all machines of a run, so that facts are parsed and verified once.
//!
//! It gives the same results as the production reader: a hit compares all bytes of a fact, or the signature, key and
//! body digest. The caches are bounded, and evicted entries are recomputed.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{BadFact, Fact, KeySignature, RolloutId, SignedFact};
use groundswell_protocol::identity::{KeyPair, Signature};
use groundswell_protocol::node::Record;
use groundswell_protocol::node::reader::{DecodedFrame, Reader, Strict};
use groundswell_protocol::rollout::roster::Roster;
use groundswell_protocol::trust::census::{Census, Members};
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::policy::FleetId;
use groundswell_protocol::wire::frame::{BadFrame, Frame};
use groundswell_protocol::wire::packed::Packer;

use super::message::Payload;
use super::records::RecordKey;
use super::signature_cache::SignatureCache;

/// Cache entries per machine, clamped to the bounds below. A fact takes about 1 KB and is mostly needed while in
/// flight.
const ENTRIES_PER_MACHINE: usize = 64;
const ENTRIES_MIN: usize = 1 << 10;
const FACTS_MAX: usize = 1 << 16;
const SIGNATURES_MAX: usize = 1 << 18;
/// Those two bounds are for every so many machines. A vote that is evicted on its way round the jury is decoded again,
/// and jurors then keep several copies.
const MACHINES_PER_BOUND: usize = 1 << 14;
/// Larger direct frames do not keep their decoded form while in flight.
const DECODED_BYTES_MAX: u64 = 1 << 10;
/// Sampling rate for verifying signatures that the run's own nodes made.
const VERIFY_ONE_IN: u64 = 64;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VerifyCounts {
    pub requested: u64,
    /// Cache misses: verified in this run or in an earlier run of the same seed.
    pub verified: u64,
}

struct Verification {
    body: Digest,
    signature: KeySignature,
    is_valid: bool,
}

struct Caches {
    /// The frame that is being delivered.
    current_frame: Option<Payload>,
    facts: Vec<Option<Arc<Fact>>>,
    /// Facts signed by people. They are few and large, and never evicted.
    documents: BTreeMap<u64, Arc<Fact>>,
    checked: Vec<Option<Verification>>,
    rosters: BTreeMap<RolloutId, Arc<Roster>>,
    members: Vec<(Arc<Census>, Arc<Members>)>,
    checks: VerifyCounts,
}

pub struct CachingReader {
    caches: Mutex<Caches>,
    /// Shared with other runs of the same seed.
    signature_cache: Option<Arc<SignatureCache>>,
}

/// The first bytes of the signature: uniformly distributed, and equal for equal facts.
fn cache_key(signed: &SignedFact) -> Option<u64> {
    signed.signatures.first().map(first_bytes)
}

/// Whether the body's header names this fleet: see the table of `facts::fact`.
fn of_fleet(fleet: FleetId, signed: &SignedFact) -> bool {
    signed.body.get(2..34).is_some_and(|named| named == fleet.0.0)
}

fn first_bytes(one: &KeySignature) -> u64 {
    let mut first = [0; 8];
    first.copy_from_slice(&one.signature.0[..8]);
    u64::from_le_bytes(first)
}

impl CachingReader {
    /// Sizes the caches for `machines` machines.
    pub fn new(machines: usize, signature_cache: Option<Arc<SignatureCache>>) -> Arc<Self> {
        let size = machines.saturating_mul(ENTRIES_PER_MACHINE).next_power_of_two();
        let factor = machines.div_ceil(MACHINES_PER_BOUND).next_power_of_two();
        let size = |most: usize| size.clamp(ENTRIES_MIN, most * factor);
        let caches = Caches {
            current_frame: None,
            facts: (0..size(FACTS_MAX)).map(|_| None).collect(),
            documents: BTreeMap::new(),
            checked: (0..size(SIGNATURES_MAX)).map(|_| None).collect(),
            rosters: BTreeMap::new(),
            members: Vec::new(),
            checks: VerifyCounts::default(),
        };
        Arc::new(Self { caches: Mutex::new(caches), signature_cache })
    }

    fn caches(&self) -> MutexGuard<'_, Caches> {
        self.caches.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the frame being delivered, so that decoding its bytes reuses the shared result.
    pub fn set_current_frame(&self, message: &Payload) {
        self.caches().current_frame = Some(Arc::clone(message));
    }

    pub fn decode(&self, fleet: FleetId, message: &Payload) -> Result<DecodedFrame, BadFrame> {
        message.decode_with(|bytes| self.decode_bytes(fleet, bytes)).clone()
    }

    /// Decodes a frame that is still in flight. Large direct frames are not cached, because the decoded form is larger
    /// still.
    pub fn peek(&self, fleet: FleetId, message: &Payload) -> Result<DecodedFrame, BadFrame> {
        if message.length() <= DECODED_BYTES_MAX || message.decoded().is_some() {
            return self.decode(fleet, message);
        }
        match self.decode_bytes(fleet, message.bytes()) {
            gossip @ Ok(DecodedFrame::Gossip(_)) => message.decode_with(|_| gossip).clone(),
            direct => direct,
        }
    }

    /// The facts of a frame that carries several, packed or not. Other frames have none.
    pub fn facts_in<'a>(&self, fleet: FleetId, frame: &'a Frame) -> Cow<'a, [SignedFact]> {
        match frame {
            Frame::Facts { facts, .. } => Cow::Borrowed(facts),
            Frame::PackedFacts { rollout, batch, .. } => {
                let roster = self.caches().rosters.get(rollout).cloned();
                let unpack =
                    |roster: Arc<Roster>| Packer { fleet, rollout: *rollout, roster: &roster }.unpack(batch);
                Cow::Owned(roster.and_then(unpack).unwrap_or_default())
            }
            _ => Cow::Borrowed(&[]),
        }
    }

    /// The key of a record on disk: see `Record::key`.
    pub fn record_key(&self, fleet: FleetId, record: &Record) -> RecordKey {
        match record {
            Record::Fact(signed) => match self.fact(fleet, signed) {
                Ok(fact) => RecordKey::Fact(fact.short),
                Err(_) => record.key(fleet).into(),
            },
            _ => record.key(fleet).into(),
        }
    }

    pub fn verify_counts(&self) -> VerifyCounts {
        self.caches().checks
    }

    /// `Reader::fact`, cached by the fact's bytes.
    fn cached_fact(&self, fleet: FleetId, signed: &SignedFact) -> Result<Arc<Fact>, BadFact> {
        let Some(key) = cache_key(signed) else { return Strict.fact(fleet, signed) };
        let mut caches = self.caches();
        let index = slot(&caches.facts, key);
        let known = caches.facts[index].as_ref();
        let same = |fact: &&Arc<Fact>| fact.signed == *signed && of_fleet(fleet, signed);
        if let Some(fact) = known.filter(same).or_else(|| caches.documents.get(&key).filter(same)) {
            return Ok(Arc::clone(fact));
        }
        let fact = Strict.fact(fleet, signed)?;
        if fact.statement.author().is_none() {
            caches.documents.insert(key, Arc::clone(&fact));
        } else {
            caches.facts[index] = Some(Arc::clone(&fact));
        }
        Ok(fact)
    }

    fn decode_bytes(&self, fleet: FleetId, bytes: &[u8]) -> Result<DecodedFrame, BadFrame> {
        Ok(match Frame::decode(bytes)? {
            Frame::Gossip(signed) => DecodedFrame::Gossip(self.fact(fleet, &signed)),
            frame => DecodedFrame::Direct(Arc::new(frame)),
        })
    }
}

fn slot<T>(table: &[T], key: u64) -> usize {
    usize::try_from(key & (table.len() as u64 - 1)).expect("BUG: a table index fits into usize")
}

impl Reader for CachingReader {
    fn frame(&self, fleet: FleetId, bytes: &[u8]) -> Result<DecodedFrame, BadFrame> {
        let caches = self.caches();
        let current_frame =
            caches.current_frame.as_ref().filter(|message| std::ptr::eq(message.bytes(), bytes));
        if let Some(decoded) = current_frame.and_then(|message| message.decoded()) {
            return decoded.clone();
        }
        let current_frame = current_frame.cloned();
        drop(caches);
        match current_frame {
            Some(message) => self.decode(fleet, &message),
            None => self.decode_bytes(fleet, bytes),
        }
    }

    fn fact(&self, fleet: FleetId, signed: &SignedFact) -> Result<Arc<Fact>, BadFact> {
        let caches = self.caches();
        let current_frame = caches.current_frame.as_ref().filter(|_| of_fleet(fleet, signed));
        let Some((message, cell)) =
            current_frame.and_then(|message| Some((message, message.fact_cell(signed)?)))
        else {
            drop(caches);
            return self.cached_fact(fleet, signed);
        };
        if let Some(read) = cell.get() {
            return read.clone();
        }
        let message = Payload::clone(message);
        drop(caches);
        let read = self.cached_fact(fleet, signed);
        if let Some(cell) = message.fact_cell(signed) {
            cell.get_or_init(|| read.clone());
        }
        read
    }

    fn is_signed(&self, fact: &Arc<Fact>, one: &KeySignature) -> bool {
        let mut caches = self.caches();
        caches.checks.requested += 1;
        let index = slot(&caches.checked, first_bytes(one));
        if let Some(known) = &caches.checked[index]
            && known.body == fact.id
            && known.signature == *one
        {
            return known.is_valid;
        }
        let verify = || Strict.is_signed(fact, one);
        let is_valid = match &self.signature_cache {
            Some(signature_cache) => signature_cache.is_valid(fact.id, one, verify),
            None => verify(),
        };
        caches.checks.verified += 1;
        caches.checked[index] = Some(Verification { body: fact.id, signature: *one, is_valid });
        is_valid
    }

    fn sign(&self, key: &KeyPair, message: &[u8]) -> Signature {
        match &self.signature_cache {
            Some(signature_cache) => signature_cache.sign(key, message),
            None => Strict.sign(key, message),
        }
    }

    /// Caches a fresh signature as valid, verifying only a sample.
    fn made(&self, fact: &Arc<Fact>) {
        let [one] = fact.signed.signatures.as_slice() else { return };
        let first = first_bytes(one);
        if first.is_multiple_of(VERIFY_ONE_IN) {
            assert!(Strict.is_signed(fact, one), "BUG: a key's own signature is invalid");
        }
        let mut caches = self.caches();
        let index = slot(&caches.facts, first);
        caches.facts[index] = Some(Arc::clone(fact));
        let index = slot(&caches.checked, first);
        caches.checked[index] = Some(Verification { body: fact.id, signature: *one, is_valid: true });
    }

    fn members(&self, census: &Arc<Census>) -> Arc<Members> {
        let mut caches = self.caches();
        if let Some((_, members)) = caches.members.iter().find(|(known, _)| Arc::ptr_eq(known, census)) {
            return Arc::clone(members);
        }
        let members = Strict.members(census);
        caches.members.push((Arc::clone(census), Arc::clone(&members)));
        members
    }

    fn roster(&self, rollout: RolloutId, manifest: &Manifest, census: &Census) -> Arc<Roster> {
        let mut caches = self.caches();
        // The rollout id is a sufficient key: it is the digest of the manifest, which names the census.
        let roster = caches.rosters.entry(rollout);
        Arc::clone(roster.or_insert_with(|| Strict.roster(rollout, manifest, census)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fleet::Fleet;
    use crate::generator::Generator;
    use groundswell_protocol::facts::{Ballot, BallotValue, Statement};

    #[test]
    fn matches_the_production_reader_and_verifies_each_signature_once() {
        let fleet = Fleet::new(4, &Generator::new(1));
        // With so many machines, the two caches differ in size.
        let reader = CachingReader::new(2_000, None);
        let ballot = |open| {
            let ballot = Ballot {
                rollout: RolloutId(Digest([7; 32])),
                juror: fleet.nodes[0],
                say: BallotValue::Open(open),
            };
            Fact::sign(fleet.id, Statement::Ballot(ballot), &[&fleet.keys[0]]).signed
        };
        let mut forged = ballot(9);
        forged.body = ballot(8).body;
        for open in 10..200 {
            let value = BallotValue::Open(open);
            let ballot = Ballot { rollout: RolloutId(Digest([7; 32])), juror: fleet.nodes[0], say: value };
            let own_fact = Arc::new(Fact::sign(fleet.id, Statement::Ballot(ballot), &[&fleet.keys[0]]));
            reader.made(&own_fact);
            let one = &own_fact.signed.signatures[0];
            assert!(Strict.is_signed(&own_fact, one), "a fresh signature is valid");
            assert!(reader.is_signed(&own_fact, one));
            let read =
                reader.fact(fleet.id, &own_fact.signed).expect("BUG: the test states well-formed facts");
            let strict =
                Strict.fact(fleet.id, &own_fact.signed).expect("BUG: the test states well-formed facts");
            assert_eq!((read.id, read.rank, &read.statement), (strict.id, strict.rank, &strict.statement));
        }
        let asked = reader.verify_counts().requested;
        let verified = reader.verify_counts().verified;
        assert_eq!((asked, verified), (190, 0));
        for signed in [ballot(1), ballot(2), forged] {
            let strict = Strict.fact(fleet.id, &signed).expect("BUG: the test states well-formed facts");
            for _ in 0..3 {
                let fact = reader.fact(fleet.id, &signed).expect("BUG: the test states well-formed facts");
                assert_eq!((fact.id, fact.rank, &fact.signed), (strict.id, strict.rank, &signed));
                let one = &signed.signatures[0];
                assert_eq!(reader.is_signed(&fact, one), Strict.is_signed(&strict, one));
            }
        }
        assert_eq!(reader.verify_counts(), VerifyCounts { requested: asked + 9, verified: 3 });
        let other = FleetId(Digest([1; 32]));
        for open in [1, 3] {
            assert!(reader.fact(other, &ballot(open)).is_err(), "another fleet's");
        }
    }
}
