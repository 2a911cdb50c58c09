//! The `[load]` table of a scenario: the requests that machines serve, and how machines differ.
//!
//! It matters only under a plan with rules. `machine::load` turns it into measurements.

use std::fmt;
use std::str::FromStr;

use groundswell_protocol::measure::{ONE, Unit, read_amount};
use serde::{Deserialize, Serialize};

use super::notation::{Maybe, Micros, Milliseconds, Written};

pub const REQUESTS_MAX: u32 = 1_000_000;
/// In microseconds: one minute.
pub const LATENCY_MAX: u64 = 60_000_000;
/// 10,000 %.
const SHARE_MAX: u32 = 100_000_000;

/// Millionths, written as a percentage with decimals: `"0.5%"`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Share(pub u32);

impl Share {
    pub const ALL: Self = Self::per_cent(100);

    pub const fn per_cent(per_cent: u32) -> Self {
        Self(per_cent * 10_000)
    }

    /// 1 for 100 %.
    pub fn fraction(self) -> f64 {
        f64::from(self.0) / ONE as f64
    }

    #[allow(clippy::trivially_copy_pass_by_ref, reason = "serde passes references")]
    pub(super) fn is_zero(&self) -> bool {
        self.0 == 0
    }

    /// Parses a share that cannot exceed the whole.
    pub fn at_most_all(text: &str) -> Result<Self, BadShare> {
        let share: Self = text.parse()?;
        if share > Self::ALL { Err(BadShare::AboveAll) } else { Ok(share) }
    }
}

pub(super) const TOO_MUCH: &str = "this share cannot exceed 100%";

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadShare {
    #[error("not a percentage from 0% to {}: write 40% or 0.5%", Share(SHARE_MAX))]
    NoPercentage,
    #[error("{TOO_MUCH}")]
    AboveAll,
}

impl FromStr for Share {
    type Err = BadShare;

    fn from_str(text: &str) -> Result<Self, BadShare> {
        let millionths = match read_amount(text) {
            Some((value, Some(Unit::Share))) => u32::try_from(value).ok(),
            _ => None,
        };

        millionths.filter(|millionths| *millionths <= SHARE_MAX).map(Self).ok_or(BadShare::NoPercentage)
    }
}

impl fmt::Display for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let decimal = format!("{}.{:04}", self.0 / 10_000, self.0 % 10_000);
        write!(f, "{}%", decimal.trim_end_matches('0').trim_end_matches('.'))
    }
}

impl TryFrom<String> for Share {
    type Error = BadShare;

    fn try_from(text: String) -> Result<Self, BadShare> {
        text.parse()
    }
}

impl From<Share> for String {
    fn from(share: Share) -> Self {
        share.to_string()
    }
}

/// What a typical machine serves with a release that has no [`Regression`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub struct LoadSpec {
    /// Per second.
    pub requests: u32,
    pub errors: Share,
    /// The median, in microseconds.
    #[serde(with = "Written::<Micros>")]
    pub latency: u64,
    /// The standard deviation of lasting differences between machines. Zones differ by half as much, and so does one
    /// machine from one quarter of an hour to the next.
    pub spread: Share,
    /// Machines that take twice as long, which no label shows.
    pub slow_machines: Share,
    /// How far requests rise and fall within an hour, on all machines. Latency and errors follow by half.
    pub drift: Share,
    /// A version starts at twice its latency. The excess falls to a third within this many milliseconds.
    #[serde(with = "Written::<Milliseconds>")]
    pub warm_up: u64,
    /// The error ratio before the run, for the error budget; by default `errors`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub past_errors: Option<Share>,
    /// The agent's proxy counts the requests, and during a trial gives failed ones to the old version.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub proxy: bool,
    /// This share of the machines never has a client. They are the last by index.
    #[serde(skip_serializing_if = "Share::is_zero")]
    pub idle: Share,
    /// Manifests list the others, which then go first.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lists_clients: bool,
}

impl Default for LoadSpec {
    fn default() -> Self {
        Self {
            requests: 50,
            errors: Share(1_000),
            latency: 40_000,
            spread: Share::per_cent(10),
            slow_machines: Share(0),
            drift: Share::per_cent(30),
            warm_up: 5_000,
            past_errors: None,
            proxy: false,
            idle: Share(0),
            lists_clients: false,
        }
    }
}

impl LoadSpec {
    pub(super) fn is_usual(&self) -> bool {
        *self == Self::default()
    }

    /// How many of so many machines have clients.
    pub fn machines_with_clients(&self, nodes: u32) -> u32 {
        let idle = u64::from(nodes) * u64::from(self.idle.0) / u64::from(Share::ALL.0);
        nodes.saturating_sub(u32::try_from(idle).unwrap_or(nodes))
    }

    /// The first invalid field and its error message.
    pub(super) fn invalid_field(&self) -> Option<(&'static str, String)> {
        if self.requests > REQUESTS_MAX {
            return Some(("requests", format!("a machine serves at most {REQUESTS_MAX} requests a second")));
        }
        if !(1..=LATENCY_MAX).contains(&self.latency) {
            return Some(("latency", "the latency must lie between 1us and 1m".to_owned()));
        }
        let shares = [
            ("errors", self.errors),
            ("spread", self.spread),
            ("slow-machines", self.slow_machines),
            ("drift", self.drift),
            ("idle", self.idle),
            ("past-errors", self.past_errors.unwrap_or_default()),
        ];
        shares.into_iter().find(|(_, share)| *share > Share::ALL).map(|(word, _)| (word, TOO_MUCH.to_owned()))
    }
}

/// How a release that passes its probes is worse than the [`LoadSpec`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub struct Regression {
    #[serde(skip_serializing_if = "Share::is_zero")]
    pub slower: Share,
    /// Its error ratio.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub errors: Option<Share>,
    /// Milliseconds after its start at which a leak has filled a typical machine's memory.
    #[serde(with = "Maybe::<Milliseconds>", skip_serializing_if = "Option::is_none")]
    pub fills_memory: Option<u64>,
    /// Its endpoint no longer has the metrics of requests.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub loses_metrics: bool,
    /// It answers every request with a 4xx. Only a proxy notices this, and the next.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub refuses: bool,
    /// It answers no request.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub hangs: bool,
    /// Its own requests succeed, and those of the components that use it fail.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub breaks_callers: bool,
    /// Milliseconds after each start before any of this shows.
    #[serde(with = "Maybe::<Milliseconds>", skip_serializing_if = "Option::is_none")]
    pub after: Option<u64>,
}

impl Regression {
    pub fn is_none(&self) -> bool {
        *self == Self::default()
    }

    /// What shows of it so many milliseconds after a start.
    #[must_use]
    pub fn at(self, running: u64) -> Self {
        if self.after.is_some_and(|after| running < after) { Self::default() } else { self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_is_read_back_as_it_was_written() {
        for (text, millionths) in [("0%", 0), ("0.5%", 5_000), ("40%", 400_000), ("1000%", 10_000_000)] {
            assert_eq!(text.parse(), Ok(Share(millionths)));
            assert_eq!(Share(millionths).to_string(), text);
        }
        for text in ["", "40", "-1%", "5s", "20000%"] {
            assert!(text.parse::<Share>().is_err(), "{text}");
        }
        assert!(Share::at_most_all("101%").is_err());
    }
}
