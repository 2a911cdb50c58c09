//! Words for operators' lasting orders.

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::directive::{Demand, Directive};
use groundswell_units::formatting::count;

use super::gates::utc;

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
        (Demand::Silence { component, node, until }, is_lifted) => {
            let components = component.as_ref().map_or("all components", |name| name.as_str());
            let machines = node.map_or_else(|| "all machines".to_owned(), |node| node.short());
            if is_lifted {
                format!("Notifications about {components} on {machines} are sent again")
            } else {
                format!("Notifications about {components} on {machines} are silenced until {}", utc(*until))
            }
        }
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
