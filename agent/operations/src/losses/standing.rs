//! The operators' orders that hold until they are lifted, and that end with the keys which signed them.

use groundswell_api::command;
use groundswell_explain::Wording;
use groundswell_protocol::facts::{RolloutId, Statement};
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::command::Instruction;
use groundswell_protocol::trust::directive::{Demand, Directive};
use groundswell_protocol::trust::kill::Kill;
use groundswell_protocol::trust::pin::Pin;
use groundswell_protocol::trust::policy::{Policy, RoleName};
use groundswell_protocol::trust::scope::Subject;
use groundswell_release::bundle::FleetBundle;
use groundswell_units::clock::unix_seconds;

use super::{Loss, loses_commands, meets_threshold, title};
use crate::moves::{self, keeps_signatures};

#[derive(Clone, Debug)]
pub(crate) enum StandingOrder {
    Kill(Kill),
    Pin(Pin),
    Directive(Directive),
    /// `counter` outranks every pause and resume so far.
    Pause {
        rollout: RolloutId,
        title: String,
        counter: u32,
    },
}

impl StandingOrder {
    /// Returns the orders in force whose signatures may not count under the newest policy of the bundle.
    pub(crate) fn at_risk(status: &Status, bundle: &FleetBundle) -> Vec<Self> {
        let moves = moves::at_risk(status, bundle).into_iter();
        let mut orders: Vec<Self> = moves.map(|(_, directive)| Self::Directive(directive.clone())).collect();
        let newest = bundle.newest_policy();
        // Only a policy that lists the ended rollouts makes earlier signatures void.
        if newest.ended.is_none() || status.policy >= newest.version {
            return orders;
        }
        let Some(present) = bundle.policy(status.policy) else { return orders };

        orders.extend(kills(status, newest));
        orders.extend(pins(status, newest));
        orders.extend(pauses(status, present, newest));
        // Agents do not report who has signed a directive.
        if !keeps_signatures(&present.roles.operator, &newest.roles.operator) {
            let directives = status.placement.directives.iter().cloned().map(Self::Directive);
            orders.extend(directives.filter(|order| order.is_in_force() && !order.is_move()));
        }
        orders
    }

    pub(crate) fn is_move(&self) -> bool {
        matches!(self, Self::Directive(Directive { demand: Demand::Move { .. }, .. }))
    }

    pub(crate) fn is_in_force(&self) -> bool {
        match self {
            Self::Kill(kill) => !kill.is_lifted,
            Self::Pin(pin) => pin.is_in_force(unix_seconds()),
            Self::Directive(directive) => match directive.demand {
                Demand::Silence { until, .. } => !directive.is_lifted && until > unix_seconds(),
                _ => !directive.is_lifted,
            },
            Self::Pause { .. } => true,
        }
    }

    /// Returns the same order under `policy`, with a counter that is higher by `steps`.
    pub(crate) fn restated(&self, policy: u32, steps: u32) -> Statement {
        let raised = |counter: u32| counter.saturating_add(steps);
        match self.clone() {
            Self::Kill(kill) => {
                Statement::Kill(Kill { policy, counter: raised(kill.counter), ..kill }.into())
            }
            Self::Pin(pin) => Statement::Pin(Pin { policy, counter: raised(pin.counter), ..pin }.into()),
            Self::Directive(directive) => Statement::Directive(
                Directive { policy, counter: raised(directive.counter), ..directive }.into(),
            ),
            Self::Pause { rollout, counter, .. } => {
                let instruction = Instruction::Flow { counter: raised(counter), pause: true };
                command::statement(rollout, instruction, "it was paused before the keys changed", policy)
            }
        }
    }

    /// Returns words like `the kill of new-checkout`.
    pub(crate) fn describe(&self, wording: &Wording) -> String {
        match self {
            Self::Kill(kill) => format!("the kill of {}", kill.flag),
            Self::Pin(pin) => format!("the pin {:?}", pin.reason),
            Self::Pause { title, .. } => format!("the pause of {title}"),
            Self::Directive(directive) => match &directive.demand {
                Demand::Scale { component, replicas, .. } => {
                    format!("the scaling of {component} to {replicas}")
                }
                Demand::Drain { node } => format!("the drain of {}", wording.machine(node)),
                Demand::Silence { .. } => "a silence".to_owned(),
                Demand::Move { component, machines, .. } => {
                    format!("the move of {component} to {}", wording.machines(machines))
                }
            },
        }
    }

    /// Says that it ends, and how to give it again.
    pub(crate) fn loss(&self, wording: &Wording) -> Loss {
        let unless_kept = "ends unless a key that stays has signed it";
        let (effect, command) = match self {
            Self::Kill(_) => ("ends, so that flag is live again", "flag kill".to_owned()),
            Self::Pin(_) => ("ends, so releases may reach those machines", "pin".to_owned()),
            Self::Pause { rollout, .. } => (unless_kept, format!("rollout pause {}", rollout.0.short())),
            Self::Directive(directive) => match &directive.demand {
                Demand::Scale { component, .. } => (unless_kept, format!("component scale {component}")),
                Demand::Drain { .. } => (unless_kept, "fleet drain".to_owned()),
                Demand::Silence { .. } => (unless_kept, "notifications silence".to_owned()),
                Demand::Move { component, .. } => {
                    ("ends, which can take it down", format!("component move {component}"))
                }
            },
        };
        Loss {
            what: format!("{} {effect}", self.describe(wording)),
            remedy: format!("repeat `swell {command}`"),
        }
    }
}

fn kills(status: &Status, newest: &Policy) -> Vec<StandingOrder> {
    let mut orders = Vec::new();
    for signed in &status.kills {
        if !signed.kill.is_lifted && !meets_threshold(&newest.roles.operator, signed.keys.iter()) {
            orders.push(StandingOrder::Kill(signed.kill.clone()));
        }
    }
    orders
}

fn pins(status: &Status, newest: &Policy) -> Vec<StandingOrder> {
    let mut orders = Vec::new();
    for signed in &status.pins {
        let signers = signed.signed_by.iter().map(|signer| &signer.key);
        let operators = newest.role_for(RoleName::Operator, Subject::pin(&signed.pin));
        if signed.in_force && !meets_threshold(&operators, signers) {
            orders.push(StandingOrder::Pin(signed.pin.clone()));
        }
    }
    orders
}

fn pauses(status: &Status, present: &Policy, newest: &Policy) -> Vec<StandingOrder> {
    let mut orders = Vec::new();
    for rollout in &status.rollouts {
        if rollout.paused && rollout.ending.is_none() && loses_commands(rollout, present, newest) {
            orders.push(StandingOrder::Pause {
                rollout: rollout.rollout,
                title: title(rollout),
                counter: rollout.next_flow_counter,
            });
        }
    }
    orders
}
