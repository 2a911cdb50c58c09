//! The `[calendar]` and `[emergency]` tables of a scenario: its wall-clock time, and the policy for critical releases.

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::notation::{Seconds, Written};

/// The wall clock when a run begins, unless its scenario says otherwise: Tuesday, 2026-12-01, 00:00 UTC.
pub const WALL_START: u64 = 1_796_083_200;

/// Longer than any run.
pub const TEN_YEARS: u64 = 10 * 365 * 24 * 3600;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub struct Calendar {
    /// What a right clock shows when the run begins, in Unix seconds.
    #[serde(serialize_with = "write_moment", deserialize_with = "read_moment")]
    pub begins: u64,
    /// Seconds after that at which releases expire.
    #[serde(with = "Written::<Seconds>")]
    pub expires: u64,
    /// Whether all wall clocks jump over long waits for a window or a soak.
    pub skip_waits: bool,
}

impl Default for Calendar {
    fn default() -> Self {
        Self { begins: WALL_START, expires: TEN_YEARS, skip_waits: false }
    }
}

impl Calendar {
    pub(super) fn is_usual(&self) -> bool {
        *self == Self::default()
    }

    pub fn expires_at(&self) -> u64 {
        self.begins.saturating_add(self.expires)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("write a moment after 1970 with its offset, such as 2026-12-04T15:58:00Z")]
pub struct BadMoment;

/// Parses a moment such as `2026-12-04T15:58:00+01:00` into Unix seconds.
pub fn moment(text: &str) -> Result<u64, BadMoment> {
    let seconds = text.trim().parse::<jiff::Timestamp>().ok().and_then(|at| at.as_second().try_into().ok());
    seconds.ok_or(BadMoment)
}

/// In UTC.
pub fn moment_text(seconds: u64) -> String {
    let at = i64::try_from(seconds).ok().and_then(|seconds| jiff::Timestamp::from_second(seconds).ok());
    at.unwrap_or(jiff::Timestamp::MAX).to_string()
}

fn read_moment<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    let text = match toml::Value::deserialize(from)? {
        toml::Value::String(text) => text,
        other => other.to_string(),
    };
    moment(&text).map_err(D::Error::custom)
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde passes references")]
fn write_moment<S: Serializer>(seconds: &u64, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(&moment_text(*seconds))
}

/// The policy's emergency role, which has one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct EmergencyRole {
    /// Whether critical releases ignore the windows and blackout days of their plans.
    pub outside_windows: bool,
}
