//! The [`Signer`] trait, which hides where a secret key is stored.

use groundswell_protocol::facts::{Fact, KeySignature, Statement};
use groundswell_protocol::identity::{KeyPair, PublicKey, Signature};
use groundswell_protocol::trust::policy::FleetId;

use crate::problem::Problem;

/// Signs with one key. Access to the secret, such as a passphrase prompt, is deferred until signing.
pub trait Signer {
    fn public(&self) -> PublicKey;

    /// Fails if the secret key is unavailable.
    fn sign(&self, message: &[u8]) -> Result<Signature, Problem>;
}

pub type AnySigner = Box<dyn Signer>;

impl Signer for KeyPair {
    fn public(&self) -> PublicKey {
        Self::public(self)
    }

    fn sign(&self, message: &[u8]) -> Result<Signature, Problem> {
        Ok(Self::sign(self, message))
    }
}

impl Signer for &AnySigner {
    fn public(&self) -> PublicKey {
        (**self).public()
    }

    fn sign(&self, message: &[u8]) -> Result<Signature, Problem> {
        (**self).sign(message)
    }
}

impl<S: Signer + ?Sized> Signer for Box<S> {
    fn public(&self) -> PublicKey {
        self.as_ref().public()
    }

    fn sign(&self, message: &[u8]) -> Result<Signature, Problem> {
        self.as_ref().sign(message)
    }
}

/// Signs `message` with every signer, stopping at the first error.
pub fn signatures<S: Signer>(message: &[u8], signers: &[&S]) -> Result<Vec<KeySignature>, Problem> {
    let sign = |signer: &&S| Ok(KeySignature { key: signer.public(), signature: signer.sign(message)? });
    signers.iter().map(sign).collect()
}

/// Creates a fact for `fleet`, signed by all `signers`.
pub fn sign_statement(
    fleet: FleetId,
    statement: Statement,
    signers: &[&impl Signer],
) -> Result<Fact, Problem> {
    Fact::sign_elsewhere(fleet, statement, |message| signatures(message, signers))
}
