//! The call by which somebody who may deploy an application gets the key of one of its plain variables.

use groundswell_protocol::identity::PublicKey;
use groundswell_release::signed::{Message, Signed};
use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use super::{Call, Request};

/// Names the key that answers are sealed for. That lasts only for one command, so repeating this message gains nothing.
#[derive(Clone, Debug, SchemaRead, SchemaWrite)]
pub struct ReplyKey {
    pub public: PublicKey,
}

impl Message for ReplyKey {
    const KIND: &str = "key for plain values 1";
}

/// Asks for the key of an envelope, in base64. It is refused for a secret.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PlainKey {
    /// A [`ReplyKey`], signed by a key that may release the envelope's component in its environment.
    pub reply_to: Signed,
    pub header: String,
    /// The key as the envelope has it for the member that is called, in base64.
    pub sealed: Option<String>,
}

impl Request for PlainKey {
    type Answer = String;

    fn to_call(&self) -> Call {
        Call::PlainKey(self.clone())
    }
}
