//! The check of `swell doctor` on where the applications of one machine are not kept apart.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_api::messages::AgentStatus;
use groundswell_api::reports::Traits;
use groundswell_explain::Wording;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_units::formatting::truncated_list;

use super::{Findings, Level};

const CHECK: &str = "neighbours";
const COMPONENTS_SHOWN: usize = 12;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Exception {
    Root,
    SharedUser,
    ExistingUnit,
    OpenFiles,
    OldProxy,
    NoProxy,
    TrustedLoopback,
}

impl Exception {
    /// Returns what it means, and the remedy.
    fn wording(self) -> (&'static str, &'static str) {
        match self {
            Self::Root => (
                "root can read all other applications' data, and they can read its release and settings",
                "write `user = \"swell-NAME\"` in its component.toml and deploy that",
            ),
            Self::SharedUser => (
                "it has the same user as another application, or as a container's proxy",
                "give each its own `user = \"swell-NAME\"`, under an agent that runs as root",
            ),
            Self::ExistingUnit => (
                "every user can read the release and settings of an existing unit",
                "keep what is confidential in secrets, or replace `unit` with `run` and `user`",
            ),
            Self::OpenFiles => (
                "every user can read the release",
                "turn on ACLs for the data directory's file system and restart the agent; if it has them, wait for \
                 rollouts to end, and see to what `swell status` reports there",
            ),
            Self::OldProxy => (
                "a proxy that an earlier agent has started takes any local user for the ingress, and its program's port is not closed",
                "`swell component restart NAME`",
            ),
            Self::NoProxy => (
                "without the proxy, the program cannot tell the ingress from other local users",
                "give the port of its `host` opened_by = \"proxy\"",
            ),
            Self::TrustedLoopback => (
                "forwarded headers are believed from every local user",
                "take loopback out of `trusted_proxies`, which `host` does not need",
            ),
        }
    }
}

pub(super) fn check(findings: &mut Findings, agent: &AgentStatus, wording: &Wording) {
    let mut found = BTreeMap::<Exception, (BTreeSet<&ComponentName>, BTreeSet<NodeId>)>::new();
    for report in &agent.health.reports {
        let services = report.components.iter().filter(|installed| installed.traits.downtime.is_some());
        let services: Vec<_> = services.map(|installed| (&installed.component, &installed.traits)).collect();
        for (exception, component) in exceptions(&services) {
            let (components, nodes) = found.entry(exception).or_default();
            components.insert(component);
            nodes.insert(report.node);
        }
    }

    for (exception, (components, nodes)) in found {
        let (what, remedy) = exception.wording();
        let components = truncated_list(&Vec::from_iter(components), COMPONENTS_SHOWN);
        let machines = wording.machines(&Vec::from_iter(nodes));
        findings.add(CHECK, Level::Warning, format!("{components} on {machines}: {what}"), remedy);
    }
    findings.ok_unless_found(CHECK, "applications that share a machine have their own users and files; containers' rights were not checked");
}

/// Returns the exceptions among one machine's services. An application that has it to itself has none.
fn exceptions<'a>(services: &[(&'a ComponentName, &Traits)]) -> Vec<(Exception, &'a ComponentName)> {
    let mut found = Vec::new();
    for &(name, traits) in services {
        let application = traits.application.as_ref().unwrap_or(name);
        let mut neighbours = services.to_vec();
        neighbours.retain(|&(name, other)| other.application.as_ref().unwrap_or(name) != application);
        if neighbours.is_empty() {
            continue;
        }
        let has_user = traits.user.is_some();
        let shares_user =
            has_user && neighbours.iter().any(|(_, other)| user_on_machine(other) == traits.user.as_deref());
        for (applies, exception) in [
            (traits.runs_as_root, Exception::Root),
            (shares_user, Exception::SharedUser),
            (traits.is_existing_unit, Exception::ExistingUnit),
            (traits.has_open_files && has_user && !shares_user, Exception::OpenFiles),
            (traits.has_old_proxy, Exception::OldProxy),
            (traits.host_port.as_ref().is_some_and(|port| !port.has_proxy), Exception::NoProxy),
            (traits.trusts_loopback, Exception::TrustedLoopback),
        ] {
            if applies {
                found.push((exception, name));
            }
        }
    }
    found
}

/// A container has its image's users, but its proxy runs as `nobody`.
fn user_on_machine(traits: &Traits) -> Option<&str> {
    if traits.runs_as_root || traits.is_existing_unit {
        return None;
    }
    Some(traits.user.as_deref().unwrap_or("nobody"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_application_is_a_neighbour() {
        let [web, other] = ["web", "other"].map(|name| ComponentName::new(name).unwrap());
        let main = Traits { user: Some("www".to_owned()), ..Traits::default() };
        let worker = Traits { application: Some(web.clone()), ..main.clone() };
        let root = Traits { runs_as_root: true, has_open_files: true, ..Traits::default() };
        assert!(exceptions(&[(&web, &main), (&other, &worker)]).is_empty());
        assert_eq!(exceptions(&[(&web, &main), (&other, &root)]), [(Exception::Root, &other)]);
        let shared = [(Exception::SharedUser, &web), (Exception::SharedUser, &other)];
        assert_eq!(exceptions(&[(&web, &main), (&other, &main)]), shared);
    }
}
