//! Parses a transfer benchmark case: node count, blob size, upload caps and injected faults.

use std::fmt;
use std::str::FromStr;

use anyhow::{Context as _, bail};
use groundswell_units::parse::size;
use serde::{Serialize, Serializer};

/// Each receiver costs a process and a network namespace.
pub(super) const RECEIVERS_MAX: usize = 200;
/// Maximum blob size.
pub(super) const BYTES_MAX: u64 = 4 << 30;
/// Default upload cap per node, in bytes/s.
pub(crate) const CAP: u64 = 4 << 20;

/// A case, written `8x64MiB`, `8x64MiB:publisher=1MiB`, `8x64MiB:kill=2`, `8x64MiB:slow=1` or `1x1GiB:cap=none`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Case {
    text: String,
    /// How many nodes download the blob.
    pub receivers: usize,
    /// Size of the blob.
    pub bytes: u64,
    /// Kernel-enforced upload cap of each receiver, in bytes/s. `None` is unlimited.
    pub cap: Option<u64>,
    /// The publisher's upload cap, in bytes/s.
    pub publisher_cap: Option<u64>,
    /// How many receivers (the last ones) are killed at half of `bound_seconds`.
    pub killed: usize,
    /// How many receivers (just before the killed ones) upload at 1 % of the cap. The run does not wait for them.
    pub slowed: usize,
}

impl Case {
    /// Nodes that must finish: neither killed nor slowed.
    #[must_use]
    pub(crate) fn healthy_receivers(&self) -> usize {
        self.receivers - self.killed - self.slowed
    }

    /// Upload cap of node `number`; 0 is the publisher.
    #[must_use]
    pub(crate) fn cap_of(&self, number: usize) -> Option<u64> {
        match number {
            0 => self.publisher_cap,
            _ if number > self.healthy_receivers() && number <= self.healthy_receivers() + self.slowed => {
                self.cap.map(|cap| (cap / 100).max(1))
            }
            _ => self.cap,
        }
    }

    /// Lower bound on transfer time: the publisher must send every byte once, and the swarm once per receiver. `None`
    /// without caps. Killed and slowed nodes count as healthy.
    #[must_use]
    #[expect(clippy::cast_precision_loss, reason = "only displayed")]
    pub(crate) fn bound_seconds(&self) -> Option<f64> {
        let publisher = self.publisher_cap? as f64;
        let total_rate = publisher + self.cap? as f64 * self.receivers as f64;
        let bytes = self.bytes as f64;
        Some((bytes / publisher).max(self.receivers as f64 * bytes / total_rate))
    }
}

impl FromStr for Case {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let mut parts = text.split(':');
        let head = parts.next().unwrap_or_default();
        let (receivers, bytes) = head
            .split_once(['x', '×'])
            .with_context(|| format!("`{head}` is not receivers and a size, as in 8x64MiB"))?;
        let receivers = parse_number(receivers, 1, RECEIVERS_MAX)?;
        let bytes = size(bytes).filter(|bytes| (1..=BYTES_MAX).contains(bytes));
        let bytes = bytes.with_context(|| format!("`{head}` needs a size from 1B to 4GiB"))?;

        let mut cap = Some(CAP);
        let mut publisher = None;
        let mut killed = 0;
        let mut slowed = 0;
        for part in parts {
            match part.split_once('=') {
                Some(("cap", rate)) => cap = parse_rate(rate)?,
                Some(("publisher", rate)) => publisher = Some(parse_rate(rate)?),
                Some(("kill", count)) => killed = parse_number(count, 0, receivers - 1)?,
                Some(("slow", count)) => slowed = parse_number(count, 0, receivers - 1)?,
                _ => {
                    bail!("`{part}` is not one of cap=RATE, publisher=RATE, kill=COUNT, slow=COUNT");
                }
            }
        }

        if killed + slowed >= receivers {
            bail!("at least one receiver must be neither killed nor slowed");
        }
        let publisher_cap = publisher.unwrap_or(cap);
        Ok(Self { text: text.to_owned(), receivers, bytes, cap, publisher_cap, killed, slowed })
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Serialize for Case {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.text)
    }
}

fn parse_number(text: &str, min: usize, max: usize) -> anyhow::Result<usize> {
    let number = text.parse().ok().filter(|number| (min..=max).contains(number));
    number.with_context(|| format!("`{text}` is not a number from {min} to {max}"))
}

fn parse_rate(text: &str) -> anyhow::Result<Option<u64>> {
    if text == "none" {
        return Ok(None);
    }
    let rate = size(text).filter(|rate| *rate >= 1024);
    rate.map(Some).with_context(|| format!("`{text}` is neither `none` nor at least 1KiB a second"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn case(text: &str) -> Case {
        text.parse().unwrap()
    }

    #[test]
    fn case_assigns_each_node_its_upload_cap() {
        let case = case("8x64MiB:publisher=1MiB:kill=1:slow=2");
        assert_eq!((case.receivers, case.bytes, case.healthy_receivers()), (8, 64 << 20, 5));
        let caps: Vec<_> = [0, 5, 6, 7, 8].iter().map(|number| case.cap_of(*number).unwrap()).collect();
        assert_eq!(caps, [1 << 20, CAP, CAP / 100, CAP / 100, CAP]);
        assert_eq!(case.to_string(), "8x64MiB:publisher=1MiB:kill=1:slow=2");
    }

    #[test]
    fn lower_bound_is_set_by_publisher_or_total_bandwidth() {
        assert_eq!(case("8x64MiB").bound_seconds(), Some(16.0));
        assert_eq!(case("8x64MiB:publisher=1MiB").bound_seconds(), Some(64.0));
        assert_eq!(case("3x12MiB:publisher=16MiB:cap=2MiB").bound_seconds(), Some(36.0 / 22.0));
        assert_eq!(case("1x1GiB:cap=none").bound_seconds(), None);
    }

    #[test]
    fn malformed_cases_are_rejected() {
        for bad in [
            "",
            "8",
            "0x1MiB",
            "8x",
            "8x5GiB",
            "8x1MiB:slow=8",
            "8x1MiB:kill=4:slow=4",
            "8x1MiB:cap=1",
            "8x1MiB:z=1",
        ] {
            assert!(bad.parse::<Case>().is_err(), "{bad}");
        }
    }
}
