//! Agent versions, as required by documents and reported by peers.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use wincode::{SchemaRead, SchemaWrite};

/// The version of an agent, such as `0.2.0`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, SchemaRead, SchemaWrite)]
pub struct AgentVersion {
    pub major: u16,
    pub minor: u16,
    pub patch: u16,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("\"{0}\" is not the version of an agent: write three numbers, such as 0.2.0")]
pub struct BadVersion(String);

impl AgentVersion {
    /// The first release. A document that needs no more than this states no minimum.
    pub const FIRST: Self = Self::new(0, 1, 0);
    // Signed documents state these, as the first versions that read their extensions.
    pub(crate) const V0_2: Self = Self::new(0, 2, 0);
    pub(crate) const V0_3: Self = Self::new(0, 3, 0);
    pub(crate) const V0_4: Self = Self::new(0, 4, 0);
    pub(crate) const V0_5: Self = Self::new(0, 5, 0);
    /// The previous release: the only other version that shares a fleet with this one, while that is being upgraded.
    pub const PREVIOUS: Self = Self::V0_5;
    /// What everything needs that was added since [`Self::PREVIOUS`]. At a release, its uses are pinned to that version.
    pub const UNRELEASED: Self = Self::new(0, 6, 0);

    /// This build.
    pub const OWN: Self = Self::new(
        number(env!("CARGO_PKG_VERSION_MAJOR")),
        number(env!("CARGO_PKG_VERSION_MINOR")),
        number(env!("CARGO_PKG_VERSION_PATCH")),
    );

    pub const fn new(major: u16, minor: u16, patch: u16) -> Self {
        Self { major, minor, patch }
    }

    pub fn is_first(&self) -> bool {
        *self == Self::FIRST
    }
}

const fn number(text: &str) -> u16 {
    match u16::from_str_radix(text, 10) {
        Ok(number) => number,
        Err(_) => panic!("the package's version is not three small numbers"),
    }
}

impl Default for AgentVersion {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for AgentVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.major, self.minor, self.patch)
    }
}

impl fmt::Debug for AgentVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

impl FromStr for AgentVersion {
    type Err = BadVersion;

    /// Reads `0.2.0`, also as `v0.2.0`, `0.2`, or with a suffix of a build: `0.2.0-rc1`, `0.2.0+abc`.
    fn from_str(text: &str) -> Result<Self, BadVersion> {
        let bad = || BadVersion(text.chars().take(64).collect());
        let plain = text.trim().trim_start_matches(['v', 'V']);
        let plain = plain.split(['-', '+']).next().unwrap_or_default();
        let mut numbers = [0; 3];
        let parts: Vec<&str> = plain.split('.').collect();
        if parts.len() > numbers.len() {
            return Err(bad());
        }
        for (number, part) in numbers.iter_mut().zip(&parts) {
            let digits = !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
            *number = part.parse().ok().filter(|_| digits).ok_or_else(bad)?;
        }
        Ok(Self::new(numbers[0], numbers[1], numbers[2]))
    }
}

impl Serialize for AgentVersion {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for AgentVersion {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_read_as_people_write_them_and_compared_by_number() {
        for text in ["0.2.0", "v0.2.0", " 0.2 ", "0.2.0-rc1", "0.2.0+abc.5"] {
            assert_eq!(text.parse(), Ok(AgentVersion::new(0, 2, 0)), "{text}");
        }
        for text in ["", "v", "0..1", "1.2.3.4", "+1", "0.2.x", "70000.0.0", "-1.0"] {
            assert!(text.parse::<AgentVersion>().is_err(), "{text}");
        }
        assert!(AgentVersion::new(0, 10, 0) > AgentVersion::new(0, 9, 9));
        assert_eq!(AgentVersion::new(1, 2, 3).to_string(), "1.2.3");
    }

    #[test]
    fn this_build_is_later_than_the_last_release_and_reads_what_is_new() {
        assert!(AgentVersion::PREVIOUS < AgentVersion::UNRELEASED);
        assert_eq!(AgentVersion::UNRELEASED, AgentVersion::OWN);
    }
}
