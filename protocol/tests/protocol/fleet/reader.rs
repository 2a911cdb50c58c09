//! A caching `Reader` shared by a fleet's machines and its checker, so each fact is decoded and verified once.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError};

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{BadFact, Fact, KeySignature, SignedFact};
use groundswell_protocol::identity::Signature;
use groundswell_protocol::node::reader::{Reader, Strict};
use groundswell_protocol::trust::policy::FleetId;

#[expect(clippy::disallowed_types, reason = "a reader must be thread-safe; the core itself has no threads")]
type Mutex<T> = std::sync::Mutex<T>;

/// Facts are looked up by their first signature, then compared in full.
#[derive(Default)]
pub(crate) struct CachingReader {
    facts: Mutex<BTreeMap<(FleetId, Signature), Arc<Fact>>>,
    verified: Mutex<BTreeMap<(Digest, KeySignature), bool>>,
}

impl Reader for CachingReader {
    fn fact(&self, fleet: FleetId, signed: &SignedFact) -> Result<Arc<Fact>, BadFact> {
        let Some(first) = signed.signatures.first() else { return Strict.fact(fleet, signed) };
        let mut facts = self.facts.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = facts.get(&(fleet, first.signature)).filter(|known| known.signed == *signed) {
            return Ok(Arc::clone(known));
        }
        let fact = Strict.fact(fleet, signed)?;
        facts.insert((fleet, first.signature), Arc::clone(&fact));
        Ok(fact)
    }

    fn is_signed(&self, fact: &Arc<Fact>, one: &KeySignature) -> bool {
        let mut verified = self.verified.lock().unwrap_or_else(PoisonError::into_inner);
        *verified.entry((fact.id, *one)).or_insert_with(|| fact.is_signed(one))
    }
}
