//! Saves the kills, pins and other standing orders in a backup, and gives them again in a restored fleet.

use groundswell_protocol::node::Status;
use groundswell_protocol::trust::directive::{Demand, Directive};
use groundswell_protocol::trust::pin::{Machines, Pin};
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::keys::{AnySigner, sign_statement};
use groundswell_release::problem::Problem;
use groundswell_release::signers::choose_signers;
use groundswell_state::backup::SavedOrders;

use crate::context::Context;
use crate::fleet::editor::Editor;
use crate::losses::StandingOrder;
use crate::risks::Risk;

/// Returns the agent's orders. It builds on the backup `before`, so that an agent that has lost its data cannot empty it.
pub(super) fn save(status: &Status, before: SavedOrders) -> SavedOrders {
    let mut orders = SavedOrders {
        policy: status.policy,
        kills: status.kills.iter().map(|signed| signed.kill.clone()).collect(),
        pins: status.pins.iter().map(|signed| signed.pin.clone()).collect(),
        directives: status.placement.directives.clone(),
    };
    // Only a new policy empties a register.
    if before.policy >= status.policy {
        let missing = unknown_to(status, before);
        orders.kills.extend(missing.kills);
        orders.pins.extend(missing.pins);
        orders.directives.extend(missing.directives);
    }
    orders
}

/// Leaves out the orders in whose register the agent has one already, which may be their lifting.
fn unknown_to(status: &Status, mut saved: SavedOrders) -> SavedOrders {
    saved.kills.retain(|kill| status.kills.iter().all(|known| known.kill.register != kill.register));
    saved.pins.retain(|pin| status.pins.iter().all(|known| known.pin.register != pin.register));
    let directives = &status.placement.directives;
    saved.directives.retain(|directive| directives.iter().all(|known| known.register != directive.register));
    saved
}

/// The orders of a backup that a fleet lacks, with the keys that give them again.
#[derive(Default)]
pub(super) struct MissingOrders {
    pub(super) orders: Vec<StandingOrder>,
    keys: Vec<AnySigner>,
}

impl MissingOrders {
    /// Fails if there are some, and too few operator keys are here. Moves are left out, since `heirs` signs those.
    pub(super) fn find(
        saved: &SavedOrders,
        status: Option<&Status>,
        bundle: &FleetBundle,
        context: &Context,
    ) -> Result<Self, Problem> {
        let mut saved = saved.clone();
        if let Some(status) = status {
            saved = unknown_to(status, saved);
        }
        let mut orders: Vec<_> = saved.kills.into_iter().map(StandingOrder::Kill).collect();
        orders.extend(saved.pins.into_iter().map(StandingOrder::Pin));
        orders.extend(saved.directives.into_iter().map(StandingOrder::Directive));
        orders.retain(|order| order.is_in_force() && !order.is_move());
        if orders.is_empty() || context.accepts(Risk::LostOrders) {
            return Ok(Self::default());
        }

        let keys = context.keys(RoleName::Operator).unwrap_or_default();
        if let Err(problem) = choose_signers(bundle.newest_policy(), RoleName::Operator, &keys, "") {
            let why = format!(
                "the backup's kills, pins and other orders must be signed again, but {}",
                problem.why
            );
            let todo =
                format!("add operator keys with --key, or do without the orders with {}", Risk::LostOrders);
            return Err(Problem::refused("nothing was restored", why, todo));
        }
        Ok(Self { orders, keys })
    }

    /// Signs the orders, and hands them to the agent. One for a single machine ends with that machine.
    pub(super) fn submit(&self, editor: &Editor) -> Result<(), Problem> {
        let policy = editor.bundle.newest_policy();
        for order in &self.orders {
            if let StandingOrder::Pin(Pin { machines: Machines::One(node), .. })
            | StandingOrder::Directive(Directive { demand: Demand::Drain { node }, .. }) = order
                && !editor.is_member(node)
            {
                continue;
            }
            let signers =
                choose_signers(policy, RoleName::Operator, &self.keys, "cannot restore the orders")?;
            // The counter stays, so that a lifting which a lost machine brings back still outranks it.
            let fact = sign_statement(editor.bundle.fleet(), order.restated(policy.version, 0), &signers)?;
            editor.daemon.submit_fact(&fact.signed)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::node::status::KillStatus;
    use groundswell_protocol::trust::kill::Kill;
    use groundswell_release::sample;

    use super::*;

    #[test]
    fn a_backup_keeps_a_kill_until_it_is_lifted_or_a_policy_ends_it() {
        let kill = Kill {
            register: 7,
            policy: 1,
            counter: 1,
            flag: "new".to_owned(),
            variant: None,
            reason: String::new(),
            is_lifted: false,
        };
        let mut status = sample::status(Vec::new());
        let before =
            SavedOrders { policy: status.policy, kills: vec![kill.clone()], ..SavedOrders::default() };
        assert_eq!(save(&status, before.clone()).kills, before.kills);

        let lifted = Kill { counter: 2, is_lifted: true, ..kill };
        status.kills.push(KillStatus { kill: lifted.clone(), keys: Vec::new() });
        assert_eq!(save(&status, before.clone()).kills, [lifted]);

        status.kills.clear();
        status.policy += 1;
        assert_eq!(save(&status, before).kills, []);
    }
}
