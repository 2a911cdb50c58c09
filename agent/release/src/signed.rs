//! Signed messages that are not facts: they travel between two parties, and the core never sees them.

use groundswell_protocol::bounds::SIGNATURES_MAX;
use groundswell_protocol::facts::KeySignature;
use groundswell_protocol::identity::{KeyPair, PublicKey};
use groundswell_protocol::state::Claim;
use groundswell_protocol::trust::policy::Role;
use groundswell_protocol::wire::codec;
use serde::{Deserialize, Serialize};
use wincode::config::DefaultConfig;
use wincode::{SchemaRead, SchemaWrite};

use crate::keys::{Signer, signatures};
use crate::problem::Problem;

/// A type that can be sent as a [`Signed`] message.
pub trait Message:
    SchemaWrite<DefaultConfig, Src = Self> + for<'a> SchemaRead<'a, DefaultConfig, Dst = Self> + Sized
{
    /// The name of the message's kind. It is signed along with it, so that no signature fits another kind.
    const KIND: &str;
}

impl Message for Claim {
    const KIND: &str = "dataset claim 1";
}

/// A message with signatures that are not yet verified. In JSON it is one string.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Signed {
    body: Vec<u8>,
    signatures: Vec<KeySignature>,
}

/// The keys whose signatures are valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Signers(Vec<PublicKey>);

impl Signed {
    pub fn new<M: Message>(message: &M, signers: &[&impl Signer]) -> Result<Self, Problem> {
        let body = codec::encode(message);
        Ok(Self { signatures: signatures(&bytes_to_sign::<M>(&body), signers)?, body })
    }

    /// Signs with keys in memory, which cannot fail.
    pub fn by<M: Message>(message: &M, keys: &[&KeyPair]) -> Self {
        Self::new(message, keys).expect("BUG: a key in memory can always sign")
    }

    /// Decodes the message and verifies its signatures. Returns `None` if it is of another kind, or any signature is
    /// wrong.
    pub fn open<M: Message>(&self) -> Option<(M, Signers)> {
        let message = codec::decode(&self.body).ok()?;
        let signed = bytes_to_sign::<M>(&self.body);
        let is_valid = (1..=SIGNATURES_MAX).contains(&self.signatures.len())
            && self.signatures.iter().all(|entry| entry.key.verify(&signed, &entry.signature));
        is_valid.then(|| (message, Signers(self.signatures.iter().map(|entry| entry.key).collect())))
    }
}

/// Decodes a claim. Returns `None` unless the owner that it names has signed it.
pub fn open_claim(signed: &Signed) -> Option<Claim> {
    let (claim, signers) = signed.open::<Claim>()?;
    (signers.include(&claim.owner) && claim.is_valid()).then_some(claim)
}

impl Signers {
    pub fn keys(&self) -> &[PublicKey] {
        &self.0
    }

    pub fn include(&self, key: &PublicKey) -> bool {
        self.0.contains(key)
    }

    /// Whether enough of the role's keys are among them.
    pub fn satisfy(&self, role: &Role) -> bool {
        role.keys.iter().filter(|key| self.include(key)).count() >= usize::from(role.threshold.max(1))
    }
}

fn bytes_to_sign<M: Message>(body: &[u8]) -> Vec<u8> {
    [b"groundswell message\0", M::KIND.as_bytes(), b"\0", body].concat()
}

impl From<Signed> for String {
    fn from(signed: Signed) -> Self {
        data_encoding::BASE64.encode(&codec::encode(&signed))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a signed message")]
pub struct NotSigned;

impl TryFrom<String> for Signed {
    type Error = NotSigned;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let bytes = data_encoding::BASE64.decode(text.as_bytes()).ok();
        bytes.and_then(|bytes| codec::decode(&bytes).ok()).ok_or(NotSigned)
    }
}
