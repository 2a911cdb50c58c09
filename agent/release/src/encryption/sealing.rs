//! Encrypts a secret for the holder of an ed25519 key: HPKE (RFC 9180) on the key's X25519 form.

use ed25519_dalek::{SigningKey, VerifyingKey};
use groundswell_protocol::identity::{KeyPair, PublicKey};
use hpke::aead::ChaCha20Poly1305;
use hpke::kdf::HkdfSha256;
use hpke::kem::X25519HkdfSha256 as X25519;
use hpke::{Deserializable, OpModeR, OpModeS, Serializable};

/// HPKE's `info` for a secret without a purpose.
const INFO: &[u8] = b"groundswell sealed secret 1";
/// HPKE's `info` for a secret with a purpose, which is appended.
const BOUND_INFO: &[u8] = b"groundswell data key 1\0";
/// Bytes of a sealed secret.
pub(super) const SEALED_BYTES: usize = 80;
/// The length of the encapsulated key that a sealed secret begins with.
const SHARE_BYTES: usize = 32;

/// Encrypts `secret` for the holder of `to`. Returns `None` if that is not a usable key.
pub fn seal(secret: &[u8; 32], to: &PublicKey) -> Option<Vec<u8>> {
    seal_with(secret, to, INFO)
}

/// Works like [`seal`], but the result opens only for the same `purpose`.
pub(super) fn seal_for(secret: &[u8; 32], to: &PublicKey, purpose: &[u8]) -> Option<Vec<u8>> {
    seal_with(secret, to, &[BOUND_INFO, purpose].concat())
}

fn seal_with(secret: &[u8; 32], to: &PublicKey, info: &[u8]) -> Option<Vec<u8>> {
    let x25519 = VerifyingKey::from_bytes(&to.0).ok()?.to_montgomery();
    let to = Deserializable::from_bytes(x25519.as_bytes()).ok()?;
    let (share, sealed) = hpke::single_shot_seal::<ChaCha20Poly1305, HkdfSha256, X25519>(
        &OpModeS::Base,
        &to,
        info,
        secret,
        &[],
    )
    .ok()?;
    Some([&share.to_bytes()[..], &sealed].concat())
}

/// Decrypts what [`seal`] made. Returns `None` if it was sealed for another key, or altered.
pub fn unseal(sealed: &[u8], key: &KeyPair) -> Option<[u8; 32]> {
    unseal_with(sealed, key, INFO)
}

pub(super) fn unseal_for(sealed: &[u8], key: &KeyPair, purpose: &[u8]) -> Option<[u8; 32]> {
    unseal_with(sealed, key, &[BOUND_INFO, purpose].concat())
}

fn unseal_with(sealed: &[u8], key: &KeyPair, info: &[u8]) -> Option<[u8; 32]> {
    let (share, sealed) = sealed.split_at_checked(SHARE_BYTES)?;
    let key = Deserializable::from_bytes(&SigningKey::from_bytes(&key.seed()).to_scalar_bytes()).ok()?;
    let share = Deserializable::from_bytes(share).ok()?;
    hpke::single_shot_open::<ChaCha20Poly1305, HkdfSha256, X25519>(
        &OpModeR::Base,
        &key,
        &share,
        info,
        sealed,
        &[],
    )
    .ok()?
    .try_into()
    .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_named_key_opens_an_unaltered_secret() {
        let [key, other] = [1, 2].map(|seed| KeyPair::from_seed(&[seed; 32]));
        let sealed = seal(&[7; 32], &key.public()).unwrap();
        assert_eq!(unseal(&sealed, &key), Some([7; 32]));
        assert_eq!(unseal(&sealed, &other), None);
        for index in 0..sealed.len() {
            let mut altered = sealed.clone();
            altered[index] ^= 1;
            assert_eq!(unseal(&altered, &key), None);
            assert_eq!(unseal(&sealed[..index], &key), None);
        }
    }
}
