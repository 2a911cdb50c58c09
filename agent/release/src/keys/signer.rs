//! Who can sign for a key, wherever its secret half lies.

use groundswell_protocol::facts::{Fact, KeySignature, Statement};
use groundswell_protocol::identity::{KeyPair, PublicKey, Signature};
use groundswell_protocol::trust::policy::FleetId;

use crate::problem::Problem;

/// Signs for one key. What it takes to reach the secret half, such as a passphrase, is done when something is signed.
pub trait Signer {
    /// The public half.
    fn public(&self) -> PublicKey;

    /// The key's signature over `message`.
    ///
    /// # Errors
    /// When the secret half cannot be reached.
    fn sign(&self, message: &[u8]) -> Result<Signature, Problem>;
}

/// A signer of any sort.
pub type AnySigner = Box<dyn Signer>;

impl Signer for KeyPair {
    fn public(&self) -> PublicKey {
        Self::public(self)
    }

    fn sign(&self, message: &[u8]) -> Result<Signature, Problem> {
        Ok(Self::sign(self, message))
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

/// All signers' signatures over a message.
///
/// # Errors
/// What the first says that cannot sign.
pub fn signatures<S: Signer>(message: &[u8], signers: &[&S]) -> Result<Vec<KeySignature>, Problem> {
    let sign = |signer: &&S| Ok(KeySignature { key: signer.public(), signature: signer.sign(message)? });
    signers.iter().map(sign).collect()
}

/// States `statement` in `fleet`, signed by all of `signers`.
///
/// # Errors
/// What the first says that cannot sign.
pub fn state(fleet: FleetId, statement: Statement, signers: &[&impl Signer]) -> Result<Fact, Problem> {
    Fact::sign_elsewhere(fleet, statement, |message| signatures(message, signers))
}
