//! Seals the letters of tunnels, with keys that two members derive from their identities alone.
//!
//! X25519 of the two ed25519 keys gives a secret, and BLAKE3 derives from it one key for each direction in this fleet.
//! A sealed letter is a random nonce, then ChaCha20-Poly1305 under a key made for that nonce. Unlike a link, it has no
//! forward secrecy: whoever steals either machine's key can read recorded letters.

use std::collections::BTreeMap;

use ed25519_dalek::{SigningKey, VerifyingKey};
use groundswell_protocol::identity::{NodeId, PublicKey};
use groundswell_protocol::overlay::Cipher;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

/// Keys last as long as their machines, and the cipher's own 12 bytes could repeat by chance in that time.
const NONCE_BYTES: usize = 16;
const CACHED_PEERS_MAX: usize = 2_048;

#[derive(Clone, Copy)]
struct PairKeys {
    sending: [u8; 32],
    receiving: [u8; 32],
}

pub(super) struct TunnelCipher {
    own: NodeId,
    scalar: [u8; 32],
    fleet: String,
    cache: BTreeMap<NodeId, PairKeys>,
}

impl TunnelCipher {
    pub(super) fn new(seed: &[u8; 32], fleet: &str) -> Self {
        let key = SigningKey::from_bytes(seed);
        Self {
            own: PublicKey(key.verifying_key().to_bytes()),
            scalar: key.to_scalar_bytes(),
            fleet: fleet.to_owned(),
            cache: BTreeMap::new(),
        }
    }

    fn keys(&mut self, peer: &NodeId) -> Option<PairKeys> {
        if let Some(keys) = self.cache.get(peer) {
            return Some(*keys);
        }
        let public = VerifyingKey::from_bytes(&peer.0).ok()?;
        // With a point of low order everybody would know the secret.
        if public.is_weak() {
            return None;
        }
        let secret = public.to_montgomery().mul_clamped(self.scalar).to_bytes();
        let derive = |from: &NodeId, to: &NodeId| {
            let material = [&secret[..], &from.0, &to.0, self.fleet.as_bytes()].concat();
            blake3::derive_key("groundswell tunnel 1", &material)
        };
        let keys = PairKeys { sending: derive(&self.own, peer), receiving: derive(peer, &self.own) };
        if self.cache.len() >= CACHED_PEERS_MAX {
            self.cache.clear();
        }
        self.cache.insert(*peer, keys);
        Some(keys)
    }
}

impl Cipher for TunnelCipher {
    fn seal(&mut self, to: &NodeId, plain: &[u8]) -> Option<Vec<u8>> {
        let mut nonce = [0; NONCE_BYTES];
        getrandom::fill(&mut nonce).ok()?;
        let key = letter_key(&self.keys(to)?.sending, &nonce)?;
        let mut body = plain.to_vec();
        key.seal_in_place_append_tag(first_use(), Aad::empty(), &mut body).ok()?;
        Some([&nonce[..], &body].concat())
    }

    fn open(&mut self, from: &NodeId, sealed: &[u8]) -> Option<Vec<u8>> {
        let (nonce, body) = sealed.split_at_checked(NONCE_BYTES)?;
        let key = letter_key(&self.keys(from)?.receiving, nonce)?;
        let mut body = body.to_vec();
        let length = key.open_in_place(first_use(), Aad::empty(), &mut body).ok()?.len();
        body.truncate(length);
        Some(body)
    }
}

fn letter_key(direction: &[u8; 32], nonce: &[u8]) -> Option<LessSafeKey> {
    let key = blake3::keyed_hash(direction, nonce);
    UnboundKey::new(&CHACHA20_POLY1305, key.as_bytes()).ok().map(LessSafeKey::new)
}

/// Each key seals one letter, so the cipher's own nonce need not vary.
fn first_use() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ciphers() -> [TunnelCipher; 3] {
        [1, 2, 3].map(|seed| TunnelCipher::new(&[seed; 32], "fleet"))
    }

    #[test]
    fn a_letter_opens_only_for_its_receiver_from_its_sender_in_its_fleet() {
        let [mut sender, mut receiver, mut relay] = ciphers();
        let sealed = sender.seal(&receiver.own, b"a vote").unwrap();
        assert_eq!(receiver.open(&sender.own, &sealed).unwrap(), b"a vote");
        assert_ne!(sender.seal(&receiver.own, b"a vote").unwrap(), sealed);
        assert_eq!(relay.open(&sender.own, &sealed), None);
        assert_eq!(receiver.open(&relay.own, &sealed), None);
        assert_eq!(sender.open(&receiver.own, &sealed), None, "reflected");
        assert_eq!(TunnelCipher::new(&[2; 32], "other").open(&sender.own, &sealed), None);
    }

    #[test]
    fn a_changed_or_shortened_letter_does_not_open() {
        let [mut sender, mut receiver, _] = ciphers();
        let sealed = sender.seal(&receiver.own, b"a vote").unwrap();
        for at in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[at] ^= 1;
            assert_eq!(receiver.open(&sender.own, &changed), None);
            assert_eq!(receiver.open(&sender.own, &sealed[..at]), None);
        }
    }

    #[test]
    fn nothing_is_sealed_for_a_weak_key() {
        let [mut sender, ..] = ciphers();
        assert_eq!(sender.seal(&PublicKey([0; 32]), b"a vote"), None);
    }
}
