//! The call by which the fronts of a name share its certificate.

use groundswell_protocol::digest::Digest;
use serde::{Deserialize, Serialize};

use super::{Call, Request};

/// Compares the records of two fronts. It is refused unless the callee knows both as fronts, with this authority.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Certificate {
    pub name: String,
    /// The URL of the authority's directory.
    pub directory: String,
    /// The digest of the caller's record.
    pub known: Digest,
    /// That record, signed by the caller and sealed for the callee.
    pub sealed: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CertificateAnswer {
    /// Whether the callee's front takes plain HTTP, and so can answer a challenge.
    pub is_listening: bool,
    /// The callee's record, if that differs.
    pub sealed: Option<String>,
}

impl Request for Certificate {
    type Answer = CertificateAnswer;
    const ANSWER_BYTES_MAX: u64 = 1 << 20;

    fn to_call(&self) -> Call {
        Call::Certificate(self.clone())
    }
}
