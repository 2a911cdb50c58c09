//! Notices a new member with the name of an existing one, as a machine has that was reinstalled.
//!
//! The old member would go on counting as a voter, and as the machine that has its data.

use std::collections::BTreeSet;

use groundswell_explain::health::member;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::problem::Problem;

use crate::catalog::model::present_releases;
use crate::catalog::{Agent, is_removal};
use crate::daemon::Daemon;
use crate::datasets::Datasets;
use crate::replicas::homes::all_holders;

/// A member whose name a new machine has.
pub(super) struct Namesake {
    name: String,
    node: NodeId,
    /// A component whose data it has, as far as an agent says.
    data: Option<ComponentName>,
}

pub(super) fn gather(
    coming: &[Enrolment],
    members: &[Enrolment],
    names: &Admitted,
    daemon: Option<&Daemon>,
) -> Result<Vec<Namesake>, Problem> {
    let mut namesakes = Vec::new();
    for (name, node) in find(coming, members, names) {
        let data = daemon.map(|daemon| data_on(node, daemon)).transpose()?.flatten();
        namesakes.push(Namesake { name, node, data });
    }
    Ok(namesakes)
}

/// Returns a note for each. Fails if one has data.
pub(super) fn check(namesakes: &[Namesake]) -> Result<Vec<String>, Problem> {
    let mut notes = Vec::new();
    for Namesake { name, node, data } in namesakes {
        let id = node.short();
        let rename = format!("if they are two machines, run `swell fleet enrol {id} --name NAME`");
        if let Some(component) = data {
            let why = format!("the member {id} is called {name} too, and has the data of {component}");
            let todo = format!(
                "if it was reinstalled, `swell fleet replace {id}` admits the new machine and brings that data; \
                 {rename} first"
            );
            return Err(Problem::refused("the members were not changed", why, todo));
        }
        notes.push(format!(
            "the member {id} is called {name} too. If it was reinstalled, that member must go, or votes and \
             schedules may wait for it: run `swell fleet retire {id}`. Next time, `swell fleet replace {name}` \
             admits the machine in its place, with its state. Or, {rename}"
        ));
    }
    Ok(notes)
}

/// Returns the members whose names new machines have, each with that name.
fn find(coming: &[Enrolment], members: &[Enrolment], names: &Admitted) -> Vec<(String, NodeId)> {
    let name_of = |machine: &Enrolment| {
        machine.description.name.clone().or_else(|| names.name(&machine.node).map(str::to_owned))
    };
    let known: BTreeSet<NodeId> = members.iter().map(|member| member.node).collect();
    let new = coming.iter().filter(|machine| !known.contains(&machine.node));
    let new_names: BTreeSet<String> = new.filter_map(name_of).map(|name| name.to_lowercase()).collect();

    let mut found = Vec::new();
    for member in members {
        if let Some(name) = name_of(member)
            && new_names.contains(&name.to_lowercase())
        {
            found.push((name, member.node));
        }
    }
    found
}

/// Returns a component that is bound to the machine, or whose data it owns.
fn data_on(node: NodeId, daemon: &Daemon) -> Result<Option<ComponentName>, Problem> {
    let status = &daemon.status()?.node;
    let agent = Agent { daemon, node: status };
    let components: BTreeSet<&ComponentName> =
        status.rollouts.iter().map(|rollout| &rollout.component).collect();
    let rings = Vec::from_iter(member(status, &node).map(|member| member.enrolment.ring.clone()));
    for component in components {
        let holders = all_holders(status, component);
        if holders.iter().any(|(holder, _)| *holder == node) {
            return Ok(Some(component.clone()));
        }
        let releases = present_releases(component, &Select::default(), agent)?;
        let may_have_data =
            !holders.is_empty() || releases.iter().any(|release| is_removal(&release.manifest));
        if may_have_data && Datasets::ask(agent, component, &rings, &BTreeSet::new())?.is_owner(&node) {
            return Ok(Some(component.clone()));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use groundswell_release::sample::{node, status};

    use super::*;

    fn machine(number: u8, name: &str) -> Enrolment {
        let mut machine = status(Vec::new()).members.remove(0).enrolment;
        machine.node = node(number);
        machine.description.name = Some(name.to_owned());
        machine
    }

    #[test]
    fn only_a_new_machine_can_be_a_namesake() {
        let members = [machine(1, "db"), machine(2, "web")];
        let namesakes = |coming| find(&[coming], &members, &Admitted::default());
        assert_eq!(namesakes(machine(3, "DB")), [("db".to_owned(), node(1))]);
        assert!(namesakes(machine(3, "mail")).is_empty());
        assert!(namesakes(machine(1, "db")).is_empty());
    }
}
