//! Compares the names in `from` with what an environment runs.
//!
//! A wrong list hurts the client, while the release that has it passes its trial. So it must be noticed before signing.

use std::collections::BTreeSet;

use groundswell_api::causes::used_components;
use groundswell_application::{Fleet, Release, environment};
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences::UNNAMED;
use groundswell_release::definition::{Definition, Network, NetworkPolicy};
use groundswell_release::nearest::nearest;

use super::Concern;

/// A component as one environment has it.
#[derive(Clone, Copy)]
struct Service<'a> {
    name: &'a ComponentName,
    definition: &'a Definition,
}

impl<'a> Service<'a> {
    fn of(release: &'a Release) -> Self {
        Self { name: release.component(), definition: &release.definition }
    }

    fn application(self) -> &'a ComponentName {
        self.definition.application.as_ref().unwrap_or(self.name)
    }

    fn policies(self) -> impl Iterator<Item = &'a NetworkPolicy> {
        self.definition.ports.iter().filter_map(move |port| self.definition.policy_of(port))
    }

    fn is_named_in(self, policy: &NetworkPolicy) -> bool {
        policy.applications.contains(self.name) || policy.applications.contains(self.application())
    }

    fn shares_network_with(self, other: Self) -> bool {
        let (Some(own), Some(other)) = (self.definition.container(), other.definition.container()) else {
            return false;
        };
        own.networks.iter().any(|network| other.networks.contains(network))
    }

    /// Whether all its ports are closed to `client`, unless a range has the address of that one's machine.
    fn refuses(self, client: Self) -> bool {
        if !self.definition.has_network_policy()
            || self.name == client.name
            || self.shares_network_with(client)
        {
            return false;
        }
        self.definition.ports.iter().all(|port| {
            let Some(policy) = self.definition.policy_of(port) else { return false };
            !policy.environment
                && !client.is_named_in(policy)
                && !policy.networks.iter().any(Network::is_everything)
        })
    }
}

fn releases_in<'a>(fleet: &'a Fleet, name: &str) -> Vec<&'a Release> {
    let audience = environment(name);
    let present = fleet.components().flat_map(|component| fleet.present(component, &audience));
    present.filter(|release| !release.is_removal()).collect()
}

fn place(environment: &str) -> String {
    if environment == UNNAMED { String::new() } else { format!(" in {environment}") }
}

/// Finds the names in these releases' `from` that their environments do not have.
pub(crate) fn unknown(releases: &[Release], fleet: &Fleet) -> BTreeSet<Concern> {
    let mut concerns = BTreeSet::new();
    for release in releases.iter().filter(|release| release.definition.has_network_policy()) {
        let server = Service::of(release);
        for environment in fleet.environments(release.audience()) {
            let mut known = BTreeSet::new();
            for other in releases_in(fleet, environment) {
                known.insert(other.component().clone());
                // An application that has only variables so far is about to be deployed.
                known.extend(other.application());
            }
            for name in server.policies().flat_map(|policy| policy.applications.difference(&known)) {
                let what =
                    format!("{} lets in {name}, which is not deployed{}", server.name, place(environment));
                let remedy = match likely_meant(name, server.name, &known) {
                    Some(near) => format!("if you meant {near}, write that in `from`"),
                    None => "deploy it next, or correct `from`, which takes no names of machines or hosts"
                        .to_owned(),
                };
                concerns.insert(Concern { what, remedy });
            }
        }
    }
    concerns
}

fn likely_meant<'a>(
    name: &ComponentName,
    server: &ComponentName,
    known: &'a BTreeSet<ComponentName>,
) -> Option<&'a str> {
    let others: Vec<&str> =
        known.iter().filter(|other| *other != server).map(ComponentName::as_str).collect();
    // Processes and Compose services are called like `shop-web`.
    let longer = others.iter().copied().find(|other| other.split('-').any(|word| word == name.as_str()));
    longer.or_else(|| nearest(name.as_str(), &others))
}

/// Finds the programs that get in only because they have the user of a named client.
pub(crate) fn sharing_a_user(fleet: &Fleet) -> BTreeSet<Concern> {
    let mut concerns = BTreeSet::new();
    for environment in fleet.environments(&Select::default()) {
        let services: Vec<_> = releases_in(fleet, environment).into_iter().map(Service::of).collect();
        for server in &services {
            let by_name = server.policies().filter(|policy| !policy.environment);
            for name in by_name.flat_map(|policy| also_admitted(*server, policy, &services)) {
                concerns.insert(Concern {
                    what: format!(
                        "{name} can connect to {}{}, since it has the user of a client in `from`",
                        server.name,
                        place(environment)
                    ),
                    remedy: "give each its own `user`, or name both".to_owned(),
                });
            }
        }
    }
    concerns
}

fn also_admitted<'a>(
    server: Service<'_>,
    policy: &NetworkPolicy,
    services: &[Service<'a>],
) -> Vec<&'a ComponentName> {
    let programs = services
        .iter()
        .filter(|service| service.definition.has_process() && service.definition.container().is_none());
    let (named, mut others): (Vec<Service<'a>>, Vec<_>) =
        programs.copied().partition(|service| service.is_named_in(policy));
    let users: Vec<&String> = named.iter().filter_map(|service| service.definition.user.as_ref()).collect();
    others.retain(|other| other.application() != server.application());
    others.retain(|other| other.definition.user.as_ref().is_some_and(|user| users.contains(&user)));
    others.iter().map(|other| other.name).collect()
}

/// Finds the clients that a deployment leaves without a service that they are known to use.
pub(crate) fn shut_out(before: &Fleet, after: &Fleet) -> BTreeSet<Concern> {
    let mut concerns = BTreeSet::new();
    for environment in after.environments(&Select::default()) {
        let old: Vec<_> = releases_in(before, environment).into_iter().map(Service::of).collect();
        let new: Vec<_> = releases_in(after, environment).into_iter().map(Service::of).collect();
        for (server, client) in refused(&new, &old).difference(&refused(&old, &old)) {
            concerns.insert(Concern {
                what: format!("{client} uses {server}{}, whose `from` does not name it", place(environment)),
                remedy: format!("add {client} there, unless a range covers it or it no longer connects"),
            });
        }
    }
    concerns
}

/// Returns each server with a client that it refuses. A client uses a server if its own definition says so, or if the
/// server's `earlier` one named it.
fn refused<'a>(services: &[Service<'a>], earlier: &[Service<'a>]) -> BTreeSet<(&'a str, &'a str)> {
    let mut pairs = BTreeSet::new();
    for server in services {
        for client in services.iter().filter(|client| server.refuses(**client)) {
            let versions = earlier.iter().filter(|old| old.name == server.name);
            let was_named = versions.copied().flat_map(Service::policies).any(|old| client.is_named_in(old));
            if was_named || used_components(client.definition).contains(server.name) {
                pairs.insert((server.name.as_str(), client.name.as_str()));
            }
        }
    }
    pairs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn naming_one_process_admits_those_with_its_user() {
        let names = ["db", "web-jobs", "web", "blog"].map(|name| ComponentName::new(name).unwrap());
        let lines =
            ["ports.db = { address = 1, from = 'web-jobs' }", "user = 'a'", "user = 'a'", "user = 'b'"];
        let definitions = lines.map(|line| Definition::parse(&format!("run = ['a']\n{line}")).unwrap());
        let all: Vec<_> =
            names.iter().zip(&definitions).map(|(name, definition)| Service { name, definition }).collect();
        assert_eq!(also_admitted(all[0], all[0].policies().next().unwrap(), &all), [&names[2]]);
    }

    #[test]
    fn a_client_is_missed_if_it_was_named_or_says_that_it_uses_the_server() {
        let [db, jobs] = ["db", "web-jobs"].map(|name| ComponentName::new(name).unwrap());
        let parse = |lines: String| Definition::parse(&format!("run = ['a']\n{lines}")).unwrap();
        let uses = "environment.URL = 'redis://db.swell.internal'";
        for (old, new, line, is_missed) in [
            ("web", "api", "", true),
            ("web", "web-jobs", uses, false),
            ("web", "everyone", uses, false),
            ("everyone", "api", "", false),
            ("everyone", "api", uses, true),
        ] {
            let [old, new] =
                [old, new].map(|from| parse(format!("ports.db = {{ address = 1, from = '{from}' }}")));
            let client = parse(format!("application = 'web'\n{line}"));
            let now = [Service { name: &db, definition: &new }, Service { name: &jobs, definition: &client }];
            let found = refused(&now, &[Service { name: &db, definition: &old }]);
            assert_eq!(found.contains(&("db", "web-jobs")), is_missed, "{:?} {line}", new.clients);
        }
    }

    #[test]
    fn a_database_that_comes_first_is_not_offered_as_its_own_client() {
        let name = |text: &str| ComponentName::new(text).unwrap();
        let known = ["db", "shop-admin", "worker"].map(name).into();
        for (written, meant) in [("web", None), ("admin", Some("shop-admin")), ("wroker", Some("worker"))] {
            assert_eq!(likely_meant(&name(written), &name("db"), &known), meant);
        }
    }
}
