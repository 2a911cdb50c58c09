//! The part of a plan that moves a machine's connections to a new version in steps. The agent performs it.

use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use wincode::{SchemaRead, SchemaWrite};

pub const SHARES_MAX: usize = 16;
/// The new version is tested without traffic, then gets all of it.
pub const BLUE_GREEN: [u8; 2] = [0, 100];
/// The default of `keep_old_s` with [`BLUE_GREEN`].
pub const BLUE_GREEN_KEEP_OLD_S: u32 = 300;

/// What decides which version gets a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TrafficBy {
    #[default]
    Random,
    /// The client's address: a client that has reached the new version stays with it.
    Client,
}

impl TrafficBy {
    pub(super) fn is_random(&self) -> bool {
        *self == Self::Random
    }
}

pub(super) fn are_valid_shares(shares: &[u8]) -> bool {
    shares.len() <= SHARES_MAX && shares.is_sorted_by(|one, next| one < next) && shares.last() == Some(&100)
}

/// Reads a list of percentages, or `"blue-green"`.
pub(super) fn read_shares<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<u8>, D::Error> {
    struct Shares;
    impl<'de> Visitor<'de> for Shares {
        type Value = Vec<u8>;

        fn expecting(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            out.write_str("percentages like [5, 25, 100], or \"blue-green\"")
        }

        fn visit_str<E: Error>(self, text: &str) -> Result<Vec<u8>, E> {
            match text.replace(['-', '_', ' ', '/'], "").eq_ignore_ascii_case("bluegreen") {
                true => Ok(BLUE_GREEN.to_vec()),
                false => Err(E::invalid_value(serde::de::Unexpected::Str(text), &self)),
            }
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Vec<u8>, A::Error> {
            std::iter::from_fn(|| items.next_element().transpose()).collect()
        }
    }
    from.deserialize_any(Shares)
}
