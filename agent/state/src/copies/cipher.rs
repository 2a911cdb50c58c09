//! Names and encrypts the pieces of a copy.
//!
//! A name is a keyed hash of the piece's digest. Each name has an AES-256-GCM-SIV key of its own, so a key only ever
//! encrypts one content, and needs no nonce. In the packed format a piece is compressed first. Two compressors may then
//! give one key two messages, which AES-GCM-SIV is made to bear. The two formats share neither names nor keys.

use std::io;

use aws_lc_rs::aead::{AES_256_GCM_SIV, Aad, LessSafeKey, Nonce, UnboundKey};
use groundswell_protocol::digest::Digest;

use crate::Format;
use crate::compression::{compress, decompress};

/// The two keys that are derived from a copy's secret.
#[derive(Clone)]
pub struct Cipher {
    for_names: [u8; 32],
    for_keys: [u8; 32],
    secret: [u8; 32],
    format: Format,
}

impl Cipher {
    pub fn new(secret: &[u8; 32]) -> Self {
        Self {
            for_names: blake3::derive_key("groundswell 2026 copy names", secret),
            for_keys: blake3::derive_key("groundswell 2026 copy keys", secret),
            secret: *secret,
            format: Format::Plain,
        }
    }

    /// Returns the cipher with the same secret for a copy in this format.
    pub(super) fn for_format(&self, format: Format) -> Self {
        match format {
            Format::Plain => Self::new(&self.secret),
            Format::Packed => Self {
                for_names: blake3::derive_key("groundswell 2027 packed copy names", &self.secret),
                for_keys: blake3::derive_key("groundswell 2027 packed copy keys", &self.secret),
                secret: self.secret,
                format,
            },
        }
    }

    /// Returns the name under which the piece with this digest is stored.
    pub(super) fn name(&self, digest: &Digest) -> Digest {
        Digest(blake3::keyed_hash(&self.for_names, &digest.0).into())
    }

    pub(super) fn encrypt(&self, name: &Digest, mut piece: Vec<u8>) -> io::Result<Vec<u8>> {
        if self.format == Format::Packed {
            piece = compress(&piece)?;
        }
        self.key(name)
            .seal_in_place_append_tag(nonce(), Aad::empty(), &mut piece)
            .map_err(io::Error::other)?;
        Ok(piece)
    }

    /// Returns the piece in an object, or `None` if it is damaged or belongs to another name.
    pub(super) fn decrypt(&self, name: &Digest, mut object: Vec<u8>) -> Option<Vec<u8>> {
        let length = self.key(name).open_in_place(nonce(), Aad::empty(), &mut object).ok()?.len();
        object.truncate(length);
        if self.format == Format::Packed {
            object = decompress(&object)?;
        }
        (self.name(&Digest::of(&object)) == *name).then_some(object)
    }

    fn key(&self, name: &Digest) -> LessSafeKey {
        let key = UnboundKey::new(&AES_256_GCM_SIV, blake3::keyed_hash(&self.for_keys, &name.0).as_bytes());
        LessSafeKey::new(key.expect("BUG: the key has 32 bytes"))
    }
}

fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}
