//! Finds the moves that a new policy would undo. A move is a directive, and ends with the keys that signed it.

use groundswell_protocol::node::Status;
use groundswell_protocol::placement::status::PlacementStatus;
use groundswell_protocol::trust::directive::{Demand, Directive};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::Role;
use groundswell_release::bundle::FleetBundle;

/// Returns the moves in force. One that a later release or a failover has replaced is not among them.
pub fn in_force(placement: &PlacementStatus) -> impl Iterator<Item = (&ComponentName, &Directive)> {
    placement.directives.iter().filter_map(|directive| {
        let Demand::Move { group, order, component, machines } = &directive.demand else { return None };
        let placed = placement.groups.iter().find(|placed| placed.id == *group && placed.order == *order)?;
        let applies = placed.fixed.as_ref() == Some(machines);
        (applies && !directive.is_lifted).then_some((component, directive))
    })
}

/// Returns the moves whose signatures may not count under the newest policy, whichever policy they were signed under.
pub(crate) fn at_risk<'a>(
    status: &'a Status,
    bundle: &FleetBundle,
) -> Vec<(&'a ComponentName, &'a Directive)> {
    let operators = &bundle.newest_policy().roles.operator;
    let is_safe = |directive: &Directive| {
        let signed_under = bundle.policy(directive.policy);
        signed_under.is_some_and(|policy| keeps_signatures(&policy.roles.operator, operators))
    };
    in_force(&status.placement).filter(|(_, directive)| !is_safe(directive)).collect()
}

/// Whether all that met the role `before` also meets it `after`.
pub(crate) fn keeps_signatures(before: &Role, after: &Role) -> bool {
    after.threshold <= before.threshold && before.keys.iter().all(|key| after.keys.contains(key))
}

#[cfg(test)]
mod tests {
    use groundswell_release::sample::node;

    use super::*;

    #[test]
    fn signatures_outlast_a_new_key_but_neither_a_removal_nor_a_higher_threshold() {
        let role =
            |keys: &[u8], threshold| Role { keys: keys.iter().copied().map(node).collect(), threshold };
        assert!(keeps_signatures(&role(&[1], 1), &role(&[1, 2], 1)));
        assert!(!keeps_signatures(&role(&[1, 2], 1), &role(&[2], 1)));
        assert!(!keeps_signatures(&role(&[1], 1), &role(&[1, 2], 2)));
    }
}
