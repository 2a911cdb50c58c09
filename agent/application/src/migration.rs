//! Decides whose data a release's migration may change, besides its own. Each gets a snapshot first.

use std::collections::BTreeSet;

use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Definition, Port, Protocol};

use crate::fleet::{Fleet, environment};
use crate::homes::volume_owners;
use crate::release::Release;

/// Where a migration can reach the data of a component.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reach {
    /// Only on the machine that runs the migration.
    SameMachine,
    AnyMachine,
}

/// Returns the other components with state that the migration of `migrating` can reach in an environment.
pub fn reached<'a>(fleet: &'a Fleet, migrating: &Release, ring: &str) -> Vec<(&'a Release, Reach)> {
    let audience = environment(ring);
    // An application's processes have one user, so a port that admits one admits the migration too.
    let application = fleet.application(migrating.component(), &audience);
    let mut names = BTreeSet::from([migrating.component()]);
    names.extend(application.running_processes());

    let mut found = Vec::new();
    for component in fleet.components().filter(|component| *component != migrating.component()) {
        // During a rollout, a machine may have either.
        let mut releases = fleet.installed(component, &audience);
        releases.extend(fleet.done(component, &audience));
        releases.dedup();
        for release in releases.into_iter().filter(|release| release.definition.state.is_some()) {
            found.extend(reach_of(release, migrating, &names).map(|reach| (release, reach)));
        }
    }
    found
}

/// `names` are those by which a `from` can admit the client.
fn reach_of(server: &Release, client: &Release, names: &BTreeSet<&ComponentName>) -> Option<Reach> {
    let definition = &server.definition;
    let is_own_process = definition.application.as_ref() == Some(client.component());
    if is_own_process || client.definition.used_components().contains(server.component()) {
        return Some(Reach::AnyMachine);
    }

    let mut ways = BTreeSet::new();
    if volume_owners(&client.definition).contains(&server.component())
        || share_a_network(definition, &client.definition)
    {
        ways.insert(Reach::SameMachine);
    }
    ways.extend(definition.ports.iter().filter_map(|port| reach_through(port, definition, names)));
    ways.pop_last()
}

fn reach_through(port: &Port, server: &Definition, names: &BTreeSet<&ComponentName>) -> Option<Reach> {
    let policy = server.policy_of(port);
    let is_named = policy.is_some_and(|policy| policy.applications.iter().any(|name| names.contains(name)));
    // A port that does not list its clients may be anybody's database, unless it serves the web.
    let is_open = policy.is_none_or(|policy| policy.environment || !policy.networks.is_empty());
    if !is_named && (!is_open || serves_web(port, server)) {
        return None;
    }
    if port.address.ip().is_loopback() || (!is_named && server.is_on_each_machine) {
        return Some(Reach::SameMachine);
    }
    Some(Reach::AnyMachine)
}

fn serves_web(port: &Port, server: &Definition) -> bool {
    let is_for_host = server.has_host() && server.host_port() == Some(port);
    is_for_host || server.proxied.get(&port.name).is_some_and(|passing| passing.protocol == Protocol::Http)
}

fn share_a_network(first: &Definition, second: &Definition) -> bool {
    let Some((first, second)) = first.container().zip(second.container()) else { return false };
    first.networks.iter().any(|network| second.networks.contains(network))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{fleet, release};

    fn reach(lines: &str, ring: &str) -> Option<Reach> {
        let mut fleet = fleet(&["production", "staging"]);
        fleet.insert(release("db", 1, &environment(ring), &format!("run = 'db'\n{lines}")));
        fleet.insert(release("web-jobs", 1, &environment("production"), "run = 'jobs'\napplication = 'web'"));
        let web = release("web", 1, &environment("production"), "run = 'web'\nhooks.migrate = ['up']");
        reached(&fleet, &web, "production").pop().map(|(_, reach)| reach)
    }

    #[test]
    fn a_migration_reaches_the_state_behind_each_port_that_admits_it() {
        for (port, wanted) in [
            ("{ address = 5432, from = 'web' }", Some(Reach::AnyMachine)),
            ("{ address = 5432, from = 'web-jobs' }", Some(Reach::AnyMachine)),
            ("{ address = 5432, from = 'blog' }", None),
            ("{ address = 5432, from = '10.0.0.0/8' }", Some(Reach::AnyMachine)),
            ("{ address = 5432, from = 'everyone' }", Some(Reach::AnyMachine)),
            ("{ address = 5432, from = 'environment' }", Some(Reach::AnyMachine)),
            ("'127.0.0.1:5432'", Some(Reach::SameMachine)),
            ("{ address = 80, opened_by = 'proxy', from = 'everyone' }", None),
            ("{ address = 80, opened_by = 'proxy', from = 'web' }", Some(Reach::AnyMachine)),
        ] {
            assert_eq!(reach(&format!("ports.a = {port}\n[state]"), "production"), wanted, "{port}");
        }
    }

    #[test]
    fn only_state_in_its_own_environment_counts() {
        let port = "ports.a = { address = 5432, from = 'web' }";
        assert_eq!(reach(port, "production"), None);
        assert_eq!(reach(&format!("{port}\n[state]"), "staging"), None);
        assert_eq!(reach("application = 'web'\n[state]", "production"), Some(Reach::AnyMachine));
    }
}
