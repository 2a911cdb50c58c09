//! Says where a service with `failover` would have no standby: for a new release, and for a new member list.

use groundswell_application::homes::standbys::{NoStandby, possible_standbys};
use groundswell_explain::Wording;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::census::{Census, Member};
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::placement::Placement;
use groundswell_release::problem::Problem;

/// Refuses a release in a fleet that could not carry its failover out. An environment of one machine gets a warning,
/// so that it can share its definition with a larger one.
pub(super) fn check(
    component: &ComponentName,
    placement: Option<&Placement>,
    audience: &Select,
    census: &Census,
) -> Result<Option<String>, Problem> {
    let unbound = || refusal("it is not bound to exactly one machine", "write replicas = 1").in_definition();
    let placement = placement.ok_or_else(unbound)?;
    let home = home_of(placement, census).ok_or_else(unbound)?;
    let Err(why) = possible_standbys(home, audience, &placement.replicas, census) else { return Ok(None) };
    let todo = match why {
        NoStandby::TooFewVoters(_) => {
            "add machines, or remove `failover`; the third may be a small one in any environment"
        }
        NoStandby::NoOtherMachine => {
            "deploy it to labels that a second machine there has too, or remove `failover`"
        }
        NoStandby::Alone => {
            let environment = census.ring_of(&home.node).unwrap_or_default();
            return Ok(Some(format!(
                "{component} has no standby in {environment}, and so no failover, until a second machine joins there"
            )));
        }
    };
    Err(refusal(&why.to_string(), todo))
}

/// Returns the machine of a release that is bound to exactly one.
pub(crate) fn home_of<'a>(placement: &Placement, census: &'a Census) -> Option<&'a Member> {
    let is_home =
        |node: &NodeId| census.index_of(node).is_some_and(|index| placement.members.contains(index));
    let homes = Vec::from_iter(census.members.iter().filter(|member| is_home(&member.node)));
    let [home] = homes[..] else { return None };
    Some(home)
}

/// Names the services that have standbys, and whose failover the new `census` ends.
pub(crate) fn lost_under(census: &Census, status: &Status, wording: &Wording) -> Vec<String> {
    let mut notes = Vec::new();
    for group in &status.placement.groups {
        let Some(record) = &group.failover else { continue };
        let Some(home) = census.member(&record.owner.node) else { continue };
        // An owner that gets other labels also gets another release.
        if record.group != group.id || record.standbys.is_empty() || !group.audience.includes(census, home) {
            continue;
        }
        if let Err(why) = possible_standbys(home, &group.audience, &group.rules, census) {
            let machine = wording.machine(&home.node);
            notes.push(format!(
                "{} on {machine} has no failover until you add a machine: {why}",
                group.component
            ));
        }
    }
    notes
}

fn refusal(why: &str, todo: &str) -> Problem {
    Problem::refused("it cannot have failover", why, todo)
}
