//! Words for operators' orders about replicas.

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::directive::{Demand, Directive};
use groundswell_units::formatting::count;

/// These words are in the history, and never change.
pub(super) fn describe_directive(directive: &Directive) -> String {
    let what = match (&directive.demand, directive.is_lifted) {
        (Demand::Scale { component, replicas, .. }, false) => {
            format!("An operator wants {} of {component}", count(*replicas, "replica"))
        }
        (Demand::Scale { component, .. }, true) => {
            format!("The number of replicas of {component} is its release's again")
        }
        (Demand::Drain { node }, false) => format!("Machine {} is drained", node.short()),
        (Demand::Drain { node }, true) => format!("Machine {} takes replicas again", node.short()),
        (Demand::Move { component, machines, .. }, _) => {
            let machines: Vec<String> = machines.iter().map(NodeId::short).collect();
            format!("The replicas of {component} belong on {}", machines.join(", "))
        }
    };
    if directive.reason.is_empty() {
        format!("{what}.")
    } else {
        format!("{what}: \"{}\".", directive.reason)
    }
}
