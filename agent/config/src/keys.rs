//! The settings that hold public keys: `recovery_key` and `log_readers`.

use groundswell_protocol::identity::PublicKey;
use serde::Deserialize;

/// A public key, written in hexadecimal digits of either case.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct Key(pub(super) PublicKey);

impl TryFrom<String> for Key {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.trim()
            .to_lowercase()
            .parse()
            .map(Self)
            .map_err(|_| "a public key is 64 hexadecimal digits, as `swell fleet key FILE` prints them")
    }
}

/// Who may read the output of this machine's components through another agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub enum LogReader {
    /// Any one key of the operator role.
    Operator,
    Key(PublicKey),
}

impl TryFrom<String> for LogReader {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        if text.trim().eq_ignore_ascii_case("operator") {
            return Ok(Self::Operator);
        }
        Key::try_from(text)
            .map(|key| Self::Key(key.0))
            .map_err(|why| format!("a reader is \"operator\" or a public key, and {why}"))
    }
}
