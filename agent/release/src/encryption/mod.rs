//! Encryption of secrets and of whole releases.
//!
//! Data is encrypted with AES-256-GCM under a random [`DataKey`]. An [`envelope::Envelope`] has that key sealed for each
//! machine of an audience, and a [`source::KeySource`] wraps it for the operators.

pub mod envelope;
pub mod ownership;
pub mod release;
pub mod sealing;
pub mod seals;
pub mod source;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use groundswell_protocol::identity::KeyPair;

use crate::keys::fill_with_randomness;
use crate::problem::Problem;

/// How many bytes encryption adds to a piece of data.
const TAG_BYTES: usize = 16;

#[derive(Clone, PartialEq, Eq)]
pub struct DataKey([u8; 32]);

impl DataKey {
    pub fn generate() -> Result<Self, Problem> {
        let mut key = [0; 32];
        fill_with_randomness(&mut key)?;
        Ok(Self(key))
    }

    /// Derives the key with which the holder of `identity` keeps data for itself. Each `purpose` has its own.
    pub fn derive(identity: &KeyPair, purpose: &str) -> Self {
        Self(blake3::derive_key(purpose, &identity.seed()))
    }

    /// Returns a name that only these bytes have, and that tells nothing of them without this key.
    pub fn name_of(&self, bytes: &[u8]) -> String {
        // Hashes under the key itself are the keys of pieces.
        let key = blake3::derive_key("groundswell names of data 1", &self.0);
        blake3::keyed_hash(&key, bytes).to_hex().to_string()
    }

    /// Encrypts one piece of data. `name` selects a key of its own, so the nonce is fixed. The caller must never give
    /// one name two contents.
    pub fn encrypt(&self, name: &[u8], mut bytes: Vec<u8>) -> Vec<u8> {
        let sealed = self.cipher(name).seal_in_place_append_tag(nonce(), Aad::empty(), &mut bytes);
        sealed.expect("BUG: no piece has 64 GiB");
        bytes
    }

    /// Decrypts one piece. Returns `None` if it was altered, or has another key or name.
    pub fn decrypt(&self, name: &[u8], mut bytes: Vec<u8>) -> Option<Vec<u8>> {
        let length = self.cipher(name).open_in_place(nonce(), Aad::empty(), &mut bytes).ok()?.len();
        bytes.truncate(length);
        Some(bytes)
    }

    fn cipher(&self, name: &[u8]) -> LessSafeKey {
        let key = UnboundKey::new(&AES_256_GCM, blake3::keyed_hash(&self.0, name).as_bytes());
        LessSafeKey::new(key.expect("BUG: the key has 32 bytes"))
    }
}

fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

#[cfg(test)]
mod tests;
