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
const ENTRIES_MAX: usize = 1 << 18;
const RECOMPUTE_ONE_IN: u8 = 64;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheStats {
    pub lookups: u64,
    pub computed: u64,
}

#[derive(Debug, Default)]
struct Tables {
    /// By message digest and signing key.
    signatures: BTreeMap<(Digest, PublicKey), Signature>,
    /// By body digest and claimed signature.
    checked: BTreeMap<(Digest, KeySignature), bool>,
    signing: CacheStats,
    checking: CacheStats,
}

#[derive(Debug, Default)]
pub struct SignatureCache(Mutex<Tables>);

/// Returns the cached value or computes it. `first` is a pseudo-random byte that selects hits to recompute.
fn get_or_compute<K: Ord, V: Copy + PartialEq>(
    cache: &mut BTreeMap<K, V>,
    (key, first): (K, u8),
    stats: &mut CacheStats,
    compute: impl FnOnce() -> V,
) -> V {
    stats.lookups += 1;
    let before = cache.get(&key).copied();
    if let Some(before) = before.filter(|_| !first.is_multiple_of(RECOMPUTE_ONE_IN)) {
        return before;
    }
    stats.computed += 1;
    let now = compute();
    assert!(before.is_none_or(|before| before == now), "BUG: a cached signature result is wrong");
    if cache.len() < ENTRIES_MAX {
        cache.insert(key, now);
    }
    now
}

impl SignatureCache {
    fn tables(&self) -> MutexGuard<'_, Tables> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn sign(&self, key: &KeyPair, message: &[u8]) -> Signature {
        let Tables { signatures, signing, .. } = &mut *self.tables();
        let digest = Digest::of(message);
        get_or_compute(signatures, ((digest, key.public()), digest.0[0]), signing, || key.sign(message))
    }

    /// Caches the result of `verify` for this body and signature.
    pub fn is_valid(&self, body: Digest, one: &KeySignature, verify: impl FnOnce() -> bool) -> bool {
        let Tables { checked, checking, .. } = &mut *self.tables();
        get_or_compute(checked, ((body, *one), one.signature.0[0]), checking, verify)
    }

    /// Statistics for signing and for verification, in that order.
    pub fn stats(&self) -> [CacheStats; 2] {
        let tables = self.tables();
        [tables.signing, tables.checking]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cached_results_are_correct_and_mostly_computed_once() {
        let signature_cache = SignatureCache::default();
        let keys = [1, 2].map(|seed| KeyPair::from_seed(&[seed; 32]));
        let messages: Vec<[u8; 2]> = (0..200).map(|number| [7, number]).collect();
        for _ in 0..2 {
            for (key, message) in
                keys.iter().flat_map(|key| messages.iter().map(move |message| (key, message)))
            {
                let signature = signature_cache.sign(key, message);
                assert_eq!(signature, key.sign(message));
                for named in &keys {
                    let one = KeySignature { key: named.public(), signature };
                    let strict = named.public().verify(message, &signature);
                    assert_eq!(signature_cache.is_valid(Digest::of(message), &one, || strict), strict);
                    assert_eq!(strict, named.public() == key.public());
                }
            }
        }
        for (asked, once) in signature_cache.stats().into_iter().zip([400, 800]) {
            assert_eq!(asked.lookups, 2 * once);
            assert!((once..once + once / 8).contains(&asked.computed), "{asked:?}");
        }
    }
}
