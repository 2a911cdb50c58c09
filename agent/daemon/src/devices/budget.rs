//! What a device may still fetch on a metered line. Fetching from a neighbour on the local network is always allowed.

use std::collections::BTreeMap;

use groundswell_config::{DeviceConfig, TransferConfig};
use groundswell_protocol::device::message::Line;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::DriverError;
use groundswell_units::formatting::bytes;

/// With its budget spent, a device checks in so many times more rarely, so that a stop still arrives.
const SPENT_SLOWER: u32 = 8;
const SPENT_EVERY_MAX_S: u32 = 24 * 3600;

#[derive(Default)]
pub(super) struct TrafficBudget {
    /// The line, as last told to the core.
    pub(super) line: Line,
    /// The members on the local network.
    pub(super) neighbours: Vec<NodeId>,
    /// The fetches that were ended for the budget, with the bytes that they still needed.
    pub(super) cancelled: BTreeMap<RolloutId, u64>,
}

impl TrafficBudget {
    /// Returns the bytes that are left in this month, or `None` if there is no limit.
    pub(super) fn bytes_left(&self) -> Option<u64> {
        if !self.line.metered {
            return None;
        }
        Some(self.line.budget_bytes?.saturating_sub(self.line.used_bytes))
    }

    /// Refuses a fetch that needs more than is left.
    pub(super) fn check(&self, needed: u64) -> Result<(), DriverError> {
        match self.bytes_left() {
            Some(left) if needed > left => Err(beyond_budget(needed, left)),
            _ => Ok(()),
        }
    }

    /// Returns whom a fetch of `needed` bytes may ask: all `holders`, or beyond the budget only neighbours.
    pub(super) fn restrict(&self, needed: u64, mut holders: Vec<NodeId>) -> Result<Vec<NodeId>, DriverError> {
        let Err(refusal) = self.check(needed) else { return Ok(holders) };
        holders.retain(|node| self.neighbours.contains(node));
        if holders.is_empty() { Err(refusal) } else { Ok(holders) }
    }
}

/// Describes the line for the core, with the time between check-ins that the budget allows.
pub(super) fn describe_line(config: DeviceConfig, transfer: &TransferConfig, used_bytes: u64) -> Line {
    let metered = transfer.is_metered();
    let budget_bytes = config.budget_bytes();
    let usual_s = config.check_in_every_s(metered);
    let is_spent = metered && budget_bytes.is_some_and(|budget| used_bytes >= budget);
    let every_s =
        if is_spent { (usual_s * SPENT_SLOWER).min(SPENT_EVERY_MAX_S).max(usual_s) } else { usual_s };
    Line { every_s, metered, used_bytes, budget_bytes }
}

fn beyond_budget(needs: u64, left: u64) -> DriverError {
    DriverError::Refused(format!(
        "it needs {}, and {} of the month's budget are left: raise `monthly_budget`, or wait for an unmetered \
         connection or the next month",
        bytes(needs),
        bytes(left)
    ))
}

#[cfg(test)]
mod tests {

    use std::assert_matches;

    use groundswell_release::sample::node;

    use super::*;

    fn line(is_metered: bool, used_bytes: u64) -> Line {
        let config = serde_json::from_str(r#"{ "check_in": "1 min", "monthly_budget": "50 MB" }"#).unwrap();
        describe_line(config, &TransferConfig::default().or_metered(is_metered), used_bytes)
    }

    #[test]
    fn a_spent_budget_slows_check_ins_only_on_a_metered_line() {
        assert_eq!(line(true, 0).every_s, 60);
        assert_eq!(line(true, 1 << 30).every_s, 60 * SPENT_SLOWER);
        assert_eq!(line(false, 1 << 30).every_s, 60);
    }

    #[test]
    fn beyond_the_budget_only_neighbours_are_asked() {
        let [hub, neighbour] = [1, 2].map(node);
        let mut budget = TrafficBudget {
            line: line(true, 1_000),
            neighbours: vec![neighbour],
            ..TrafficBudget::default()
        };
        let left = budget.bytes_left().unwrap();
        assert_eq!(budget.restrict(left, vec![hub, neighbour]), Ok(vec![hub, neighbour]));
        assert_eq!(budget.restrict(left + 1, vec![hub, neighbour]), Ok(vec![neighbour]));
        assert_matches!(budget.restrict(left + 1, vec![hub]), Err(DriverError::Refused(_)));

        budget.line = line(false, 1_000);
        assert_eq!(budget.restrict(left + 1, vec![hub]), Ok(vec![hub]));
    }
}
