//! A bounded cache of signatures and verification results, shared between runs of one seed.
//!
//! Both are pure functions, and a repeated run needs the same ones. Keys cover all inputs, and a sample of hits is
//! recomputed as a check.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::KeySignature;
use groundswell_protocol::identity::{KeyPair, PublicKey, Signature};

/// Per table.
const REMEMBERED_MAX: usize = 1 << 18;
const WORKED_OUT: u8 = 64;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Asked {
    pub times: u64,
    pub worked_out: u64,
}

#[derive(Debug, Default)]
struct Books {
    /// By message digest and signing key.
    made: BTreeMap<(Digest, PublicKey), Signature>,
    /// By body digest and claimed signature.
    checked: BTreeMap<(Digest, KeySignature), bool>,
    signing: Asked,
    checking: Asked,
}

#[derive(Debug, Default)]
pub struct Notary(Mutex<Books>);

/// Returns the cached value or computes it. `first` is a pseudo-random byte that selects hits to recompute.
fn recall<K: Ord, V: Copy + PartialEq>(
    known: &mut BTreeMap<K, V>,
    (name, first): (K, u8),
    asked: &mut Asked,
    work_out: impl FnOnce() -> V,
) -> V {
    asked.times += 1;
    let before = known.get(&name).copied();
    if let Some(before) = before.filter(|_| !first.is_multiple_of(WORKED_OUT)) {
        return before;
    }
    asked.worked_out += 1;
    let now = work_out();
    assert!(before.is_none_or(|before| before == now), "BUG: a cached signature result is wrong");
    if known.len() < REMEMBERED_MAX {
        known.insert(name, now);
    }
    now
}

impl Notary {
    fn books(&self) -> MutexGuard<'_, Books> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn sign(&self, key: &KeyPair, message: &[u8]) -> Signature {
        let Books { made, signing, .. } = &mut *self.books();
        let digest = Digest::of(message);
        recall(made, ((digest, key.public()), digest.0[0]), signing, || key.sign(message))
    }

    /// Caches the result of `verify` for this body and signature.
    pub fn holds(&self, body: Digest, one: &KeySignature, verify: impl FnOnce() -> bool) -> bool {
        let Books { checked, checking, .. } = &mut *self.books();
        recall(checked, ((body, *one), one.signature.0[0]), checking, verify)
    }

    /// Statistics for signing and for verification, in that order.
    pub fn asked(&self) -> [Asked; 2] {
        let books = self.books();
        [books.signing, books.checking]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_answers_as_the_key_does_and_works_most_out_once() {
        let notary = Notary::default();
        let keys = [1, 2].map(|seed| KeyPair::from_seed(&[seed; 32]));
        let messages: Vec<[u8; 2]> = (0..200).map(|number| [7, number]).collect();
        for _ in 0..2 {
            for (key, message) in
                keys.iter().flat_map(|key| messages.iter().map(move |message| (key, message)))
            {
                let signature = notary.sign(key, message);
                assert_eq!(signature, key.sign(message));
                for named in &keys {
                    let one = KeySignature { key: named.public(), signature };
                    let strict = named.public().verify(message, &signature);
                    assert_eq!(notary.holds(Digest::of(message), &one, || strict), strict);
                    assert_eq!(strict, named.public() == key.public());
                }
            }
        }
        for (asked, once) in notary.asked().into_iter().zip([400, 800]) {
            assert_eq!(asked.times, 2 * once);
            assert!((once..once + once / 8).contains(&asked.worked_out), "{asked:?}");
        }
    }
}
