//! Asks the machines that a release is for whether they would take it, before it is signed or published.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_api::calls::Call;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::builds::Builds;
use groundswell_protocol::trust::manifest::{Manifest, Select};
use groundswell_release::audiences;
use groundswell_release::definition::Definition;
use groundswell_release::joining::admitted::Admitted;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::screen::literal;

use crate::agents::describe_members;
use crate::daemon::Daemon;
use crate::members::is_heard;

const MACHINES_ASKED_MAX: usize = 48;

/// Those that are on. In a large fleet, a sample with some of each class.
pub(crate) fn machines_to_ask(node: &Status, audience: &Select) -> Vec<NodeId> {
    let members =
        node.members.iter().filter(|member| audience.selects(&member.enrolment) && is_heard(member, node));
    let mut classes = BTreeSet::new();
    let mut members: Vec<_> =
        members.map(|member| (!classes.insert(&member.enrolment.class), member.enrolment.node)).collect();
    members.sort();
    members.into_iter().take(MACHINES_ASKED_MAX).map(|(_, node)| node).collect()
}

/// For a container, and for builds of certain platforms. Refuses it if all that answer would, and warns if some would.
pub(crate) fn check(
    manifest: &Manifest,
    (daemon, node): (&Daemon, &Status),
    names: &Admitted,
    (what, force): (&str, bool),
) -> Result<Vec<String>, CliError> {
    let definition = manifest.definition.clone();
    let has_image =
        definition.iter().any(|text| Definition::parse(text).is_ok_and(|one| one.image().is_some()));
    if !has_image && manifest.builds.is_none() || manifest.rolls_back {
        return Ok(Vec::new());
    }
    let platforms = manifest.builds.iter().flat_map(Builds::platforms).cloned().collect();
    let call = Call::Accepts { component: manifest.component.clone(), definition, platforms };
    let asked = machines_to_ask(node, &manifest.select);
    let mut refusals: BTreeMap<String, Vec<NodeId>> = BTreeMap::new();
    for (machine, answer) in daemon.call_each::<Option<String>>(&asked, &call) {
        // An agent that does not answer may be one from before the question.
        if let Ok(Some(why)) = answer {
            refusals.entry(literal(&why)).or_default().push(machine);
        }
    }
    let name = &manifest.component;
    let reasons =
        refusals.iter().map(|(why, machines)| format!("on {} {why}", describe_members(machines, names)));
    let refusing = refusals.values().map(Vec::len).sum::<usize>();
    let all = audiences::members(node, &manifest.select).count();
    if refusing > 0 && refusing == asked.len() && !force {
        let which = if refusing == all { "no machine" } else { "no machine that was asked" };
        let why = format!("{which} would take {name}: {}", reasons.collect::<Vec<_>>().join("; "));
        return Err(CliError::new(
            Code::Refused,
            what,
            why,
            "change that, or choose other machines; with --force it waits for them",
        ));
    }
    Ok(reasons.map(|reason| format!("{name} will be refused: {reason}")).collect())
}
