//! The settings that hold public keys: `recovery_key`, `log_readers` and `run_keys`.

use groundswell_protocol::identity::PublicKey;
use serde::Deserialize;

use crate::values::ValueError;

/// A public key, written in hexadecimal digits of either case.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct Key(pub(super) PublicKey);

impl TryFrom<String> for Key {
    type Error = ValueError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.trim().to_lowercase().parse().map(Self).map_err(|_| ValueError::Key)
    }
}

/// Somebody whom this machine gives a right.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub enum KeyHolder {
    /// The operator role. Any one of its keys reads output, and a command needs its threshold.
    Operator,
    Key(PublicKey),
}

impl TryFrom<String> for KeyHolder {
    type Error = ValueError;

    fn try_from(text: String) -> Result<Self, ValueError> {
        if text.trim().eq_ignore_ascii_case("operator") {
            return Ok(Self::Operator);
        }
        Key::try_from(text).map(|key| Self::Key(key.0)).map_err(|_| ValueError::KeyHolder)
    }
}
