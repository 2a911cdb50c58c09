//! A token as people paste it: a prefix, then its secret and the signed invitation in base32.

use std::fmt;
use std::str::FromStr;

use data_encoding::BASE32_NOPAD;
use groundswell_protocol::identity::{KeyPair, PublicKey};
use groundswell_protocol::wire::codec;
use serde::{Deserialize, Serialize};

use super::{DeviceInvitation, DeviceRequestBody, Invitation, Machine, RequestBody};
use crate::keys::Signer;
use crate::problem::Problem;
use crate::signed::{Signed, Signers};

const PREFIX: &str = "swell1_";

/// A signed invitation with its secret key, which lets a machine ask to join.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Token {
    pub invitation: Invitation,
    pub(super) inviters: Signers,
    signed: Signed,
    secret: KeyPair,
}

impl Token {
    /// Has `signers` sign the invitation. `invitation` must name the public half of `secret`.
    pub fn new(invitation: &Invitation, secret: KeyPair, signers: &[&impl Signer]) -> Result<Self, Problem> {
        let signed = if invitation.device {
            Signed::new(&DeviceInvitation(invitation.clone()), signers)?
        } else {
            Signed::new(invitation, signers)?
        };
        Self::from_parts(signed, secret).ok_or_else(|| {
            Problem::bad_input("cannot make a token", "a signature is wrong", "check the signing program")
        })
    }

    fn from_parts(signed: Signed, secret: KeyPair) -> Option<Self> {
        let (invitation, inviters) = Invitation::open(&signed)?;
        (invitation.key == secret.public()).then_some(Self { invitation, inviters, signed, secret })
    }

    /// Decodes what follows the prefix, skipping everything but letters and digits.
    fn from_base32(text: &str) -> Option<Self> {
        let digits: String = text.chars().filter(char::is_ascii_alphanumeric).collect();
        let bytes = BASE32_NOPAD.decode(digits.to_uppercase().as_bytes()).ok()?;
        let (seed, signed) = codec::decode::<([u8; 32], Signed)>(&bytes).ok()?;
        Self::from_parts(signed, KeyPair::from_seed(&seed))
    }

    /// A request to send over a connection with the key `sender`.
    pub fn request(&self, machine: Machine, identity: &KeyPair, sender: PublicKey) -> Signed {
        let body = RequestBody { invitation: self.signed.clone(), machine, sender };
        let keys = [identity, &self.secret];
        if body.machine.device {
            Signed::by(&DeviceRequestBody(body), &keys)
        } else {
            Signed::by(&body, &keys)
        }
    }
}

impl PartialEq for Token {
    fn eq(&self, other: &Self) -> bool {
        self.signed == other.signed
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = codec::encode(&(self.secret.seed(), self.signed.clone()));
        write!(f, "{PREFIX}{}", BASE32_NOPAD.encode(&bytes).to_lowercase())
    }
}

/// Why a text is no token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnreadableToken {
    #[error("a token begins with swell1_")]
    NoPrefix,
    #[error("it is cut short or mistyped")]
    Damaged,
}

impl FromStr for Token {
    type Err = UnreadableToken;

    /// Ignores letter case, line breaks, quotes, and any text around the token.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.to_lowercase();
        let (_, rest) = text.split_once(PREFIX).ok_or(UnreadableToken::NoPrefix)?;
        // The token is either all the rest, perhaps wrapped over lines, or its first word.
        if let Some(token) = Self::from_base32(rest) {
            return Ok(token);
        }
        let first_word = rest.split_whitespace().next();
        first_word.and_then(Self::from_base32).ok_or(UnreadableToken::Damaged)
    }
}

impl From<Token> for String {
    fn from(token: Token) -> Self {
        token.to_string()
    }
}

impl TryFrom<String> for Token {
    type Error = UnreadableToken;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}
