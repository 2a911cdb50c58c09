//! The times for which operators have silenced notifications.

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::directive::Demand;
use groundswell_protocol::trust::names::ComponentName;

use crate::Wording;

/// A time without notifications about a component and a machine. For both, `None` stands for all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Silence<'a> {
    pub component: Option<&'a ComponentName>,
    pub node: Option<NodeId>,
    /// When it ends, in Unix seconds.
    pub until: u64,
    pub reason: &'a str,
}

pub fn in_force(status: &Status, now: u64) -> Vec<Silence<'_>> {
    let directives = status.placement.directives.iter().filter(|directive| !directive.is_lifted);
    let silences = directives.filter_map(|directive| match &directive.demand {
        Demand::Silence { component, node, until } if *until > now => Some(Silence {
            component: component.as_ref(),
            node: *node,
            until: *until,
            reason: &directive.reason,
        }),
        _ => None,
    });
    silences.collect()
}

/// Returns when the last silence ends that covers this component on this machine.
pub fn until(
    silences: &[Silence<'_>],
    component: Option<&ComponentName>,
    node: Option<NodeId>,
) -> Option<u64> {
    let covers = |silence: &&Silence<'_>| {
        (silence.component.is_none() || silence.component == component)
            && (silence.node.is_none() || silence.node == node)
    };
    silences.iter().filter(covers).map(|silence| silence.until).max()
}

impl Silence<'_> {
    /// Says what is silenced, as in `web on web-3`.
    pub fn subject(&self, wording: &Wording) -> String {
        match (self.component, self.node.map(|node| wording.machine(&node))) {
            (Some(component), Some(machine)) => format!("{component} on {machine}"),
            (Some(component), None) => component.to_string(),
            (None, Some(machine)) => machine,
            (None, None) => "all components and machines".to_owned(),
        }
    }

    /// Says what is silenced, until when, and why.
    pub fn describe(&self, wording: &Wording) -> String {
        let reason = if self.reason.is_empty() { String::new() } else { format!(": \"{}\"", self.reason) };
        format!("{} until {}{reason}", self.subject(wording), wording.time(self.until))
    }
}
