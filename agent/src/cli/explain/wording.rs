//! Words times and machines for the reader: in the local time zone, and by the names that the fleet directory has.

use std::path::PathBuf;

use clap::Args;
use groundswell_agent::telemetry::describe::gates::describe_pin;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::status::Status;
use groundswell_protocol::trust::pin::Pin;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::joining::admitted::Admitted;
use jiff::Timestamp;
use jiff::tz::{Offset, TimeZone};

use super::NODES_SHOWN;
use crate::cli::clock;
use crate::cli::formatting::{truncated_list, when};
use crate::cli::members::Named;

/// Nearer times are shown with seconds.
const NEAR_S: u64 = 3600;

/// Where the names of machines are.
#[derive(Args, Debug)]
pub(in crate::cli) struct NamesArgs {
    /// The fleet directory, for the names of machines; it need not exist
    #[arg(long, value_name = "DIR", default_value = "fleet")]
    dir: PathBuf,
}

impl NamesArgs {
    pub(in crate::cli) fn wording(&self, status: &Status) -> Wording {
        Wording {
            names: Admitted::read(&FleetDirectory::at(&self.dir)).unwrap_or_default(),
            ..Wording::of(status)
        }
    }
}

pub(in crate::cli) struct Wording {
    /// Unix seconds.
    pub(in crate::cli) now: u64,
    pub(in crate::cli) zone: TimeZone,
    pub(in crate::cli) names: Admitted,
}

impl Wording {
    /// Goes by the fleet's time while the agent compares clocks.
    pub(in crate::cli) fn of(status: &Status) -> Self {
        let now = status.clock.now.unwrap_or_else(clock::now);
        Self { now, zone: TimeZone::system(), names: Admitted::default() }
    }

    /// `Mon 2027-01-04 09:00 CET`.
    pub(in crate::cli) fn date(&self, at: u64) -> String {
        let format = if at.abs_diff(self.now) < NEAR_S { "%a %F %T %Z" } else { "%a %F %R %Z" };
        let time = i64::try_from(at).ok().and_then(|at| Timestamp::from_second(at).ok());
        time.map_or_else(
            || "the far future".to_owned(),
            |time| time.to_zoned(self.zone.clone()).strftime(format).to_string(),
        )
    }

    /// `Mon 2027-01-04 09:00 CET (in 2 days)`.
    pub(in crate::cli) fn time(&self, at: u64) -> String {
        let from_now = if at == self.now { "now".to_owned() } else { when(at, self.now) };
        format!("{} ({from_now})", self.date(at))
    }

    /// The time of day at this offset from UTC; `None` if it is the reader's own.
    pub(super) fn time_elsewhere(&self, at: u64, offset_s: i32) -> Option<String> {
        let (time, offset) =
            (Timestamp::from_second(at.try_into().ok()?).ok()?, Offset::from_seconds(offset_s).ok()?);
        (self.zone.to_offset(time) != offset).then(|| offset.to_datetime(time).strftime("%a %R").to_string())
    }

    /// The moment that is `ms` away.
    pub(in crate::cli) fn after(&self, ms: u64) -> u64 {
        self.now.saturating_add(ms.div_ceil(1000))
    }

    pub(in crate::cli) fn machine(&self, node: &NodeId) -> String {
        Named::of(*node, &self.names).to_string()
    }

    pub(in crate::cli) fn machines(&self, nodes: &[NodeId]) -> String {
        truncated_list(&nodes.iter().map(|node| self.machine(node)).collect::<Vec<_>>(), NODES_SHOWN)
    }

    /// What a pin does, until when, and why.
    pub(in crate::cli) fn pin(&self, pin: &Pin) -> String {
        let what = describe_pin(pin, |node| self.machine(node));
        format!("{what} until {}: \"{}\"", self.time(pin.until), pin.reason)
    }

    /// At Friday 2027-01-15 08:00 UTC, an hour east of Greenwich.
    #[cfg(test)]
    pub(in crate::cli) fn sample() -> Self {
        Self { now: 1_800_000_000, zone: TimeZone::posix("CET-1").unwrap(), names: Admitted::default() }
    }
}
