//! The `[device]` section: how often a device checks in, and what it may spend.
//!
//! A device is a machine that may be off or away. It keeps no links, and contacts the fleet ("checks in") from time to
//! time.

use groundswell_protocol::bounds::CHECK_IN_EVERY_RANGE_S;
use groundswell_release::definition::values::Size;
use groundswell_units::parse;
use serde::Deserialize;

use crate::values::ValueError;

const DEFAULT_CHECK_IN_S: u32 = 5 * 60;
const DEFAULT_METERED_CHECK_IN_S: u32 = 30 * 60;
/// The smallest budget besides 0. Anything less is a number whose unit was forgotten.
const BUDGET_BYTES_MIN: u64 = 100_000;

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct DeviceConfig {
    /// The time between check-ins, from 1 s to 7 days. Default: 5 min, and 30 min on a metered connection.
    check_in: Option<Interval>,
    /// The device's monthly traffic limit on a metered connection, such as `"50 MB"`. Default: no limit.
    monthly_budget: Option<Budget>,
}

/// The seconds between check-ins.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(try_from = "String")]
struct Interval(u32);

/// The bytes of traffic in a month.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(try_from = "Size")]
struct Budget(u64);

impl DeviceConfig {
    /// Returns the seconds between check-ins.
    pub fn check_in_every_s(self, is_metered: bool) -> u32 {
        match self.check_in {
            Some(Interval(seconds)) => seconds,
            None if is_metered => DEFAULT_METERED_CHECK_IN_S,
            None => DEFAULT_CHECK_IN_S,
        }
    }

    /// Returns the monthly limit on traffic, which applies only on a metered line.
    pub fn budget_bytes(self) -> Option<u64> {
        self.monthly_budget.map(|size| size.0)
    }
}

impl TryFrom<String> for Interval {
    type Error = ValueError;

    fn try_from(text: String) -> Result<Self, ValueError> {
        let (least, most) = CHECK_IN_EVERY_RANGE_S;
        let seconds = parse::duration(&text).and_then(|time| u32::try_from(time.as_secs()).ok());
        match seconds {
            Some(seconds) if (least..=most).contains(&seconds) => Ok(Self(seconds)),
            _ => Err(ValueError::Interval(text)),
        }
    }
}

impl TryFrom<Size> for Budget {
    type Error = ValueError;

    fn try_from(Size(bytes): Size) -> Result<Self, ValueError> {
        match bytes {
            1..BUDGET_BYTES_MIN => Err(ValueError::LowBudget(bytes)),
            _ => Ok(Self(bytes)),
        }
    }
}
