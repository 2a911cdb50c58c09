//! Lists the components and hosts that belong to a limited key.

pub mod stale;

use std::collections::BTreeSet;

use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::scope::Scope;
use groundswell_release::definition::Installs;
use groundswell_settings::{certificates, variables};

use crate::fleet::Fleet;
use crate::release::Release;

/// The components and host names that some releases use.
#[derive(Default)]
struct Used {
    components: BTreeSet<ComponentName>,
    hosts: BTreeSet<String>,
}

impl Used {
    fn add_components(&mut self, release: &Release) {
        self.components.insert(release.component().clone());
        self.components.extend(release.definition.config.iter().cloned());
    }
}

/// Adds the processes, settings and hosts that its applications have today, unless something outside it uses them too.
pub fn add_deployed(scope: &mut Scope, fleet: &Fleet) {
    let mut inside = Used::default();
    let mut outside = Used::default();
    for environment in fleet.environments(&Select::default()) {
        let has_environment =
            scope.environments.is_empty() || scope.environments.iter().any(|listed| listed == environment);
        for (name, application) in fleet.applications(&crate::environment(environment)) {
            let has_application = scope.applications.is_empty() || scope.applications.contains(&name);
            let used = if has_environment && has_application { &mut inside } else { &mut outside };
            used.hosts.extend(application.sites().into_iter().map(|site| site.host.name));
            if !has_environment {
                continue;
            }
            // Settings belong to their readers.
            for release in application
                .running()
                .filter(|release| !matches!(release.definition.installs, Installs::Settings(_)))
            {
                used.add_components(release);
            }
        }
    }

    scope.hosts.extend(&inside.hosts - &outside.hosts);
    if !scope.applications.is_empty() {
        scope.components.extend(&inside.components - &outside.components);
    }
}

/// Adds the variables of its applications and the certificates of its hosts, and lists everything once.
pub fn add_implied(scope: &mut Scope) {
    if !scope.applications.is_empty() {
        let with_variables = scope.applications.iter().filter(|name| !name.is_os());
        scope.components.extend(with_variables.filter_map(variables::component_of));
        let names = scope.hosts.iter().filter(|host| !host.starts_with('*'));
        scope.components.extend(names.map(|name| certificates::component_of(name)));
    }
    scope.components.retain(|component| !scope.applications.contains(component));
    make_set(&mut scope.environments);
    make_set(&mut scope.applications);
    make_set(&mut scope.components);
    make_set(&mut scope.hosts);
}

fn make_set<T: Ord>(list: &mut Vec<T>) {
    list.sort();
    list.dedup();
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::environment;
    use crate::keys::check_release;
    use crate::testing::{fleet, name, release};

    const PROGRAM: &str = "run = ['web']\nuser = 'swell-shop'";

    proptest! {
        #[test]
        fn a_scope_gets_only_what_nothing_else_uses(is_process: bool, shares_host: bool, shares_settings: bool) {
            let mut fleet = fleet(&["production", "staging"]);
            let staging = environment("staging");
            let web = format!("{PROGRAM}\nhost = 'a.test'\nconfig = ['tuning']");
            fleet.insert(release("shop", 1, &staging, &web));
            fleet.insert(release("tuning", 1, &staging, "kind = 'config'"));
            let owner = if is_process { "application = 'shop'" } else { "" };
            fleet.insert(release("shop-db", 1, &staging, &format!("{PROGRAM}\n{owner}")));
            if shares_host {
                fleet.insert(release("shop", 2, &environment("production"), &web));
            }
            if shares_settings {
                fleet.insert(release("blog", 1, &staging, "run = ['blog']\nconfig = ['tuning']"));
            }

            let mut scope = Scope {
                environments: vec!["staging".to_owned()],
                applications: vec![name("shop")],
                ..Scope::default()
            };
            add_deployed(&mut scope, &fleet);
            add_implied(&mut scope);
            prop_assert!(scope.has_component(&name("shop.variables")));
            prop_assert_eq!(scope.has_component(&name("shop-db")), is_process);
            prop_assert_eq!(scope.has_component(&name("a.test.certificate")), !shares_host);
            let next = release("shop", 3, &staging, &web);
            prop_assert_eq!(check_release(&scope, &next.manifest).is_ok(), !shares_host && !shares_settings);
        }
    }
}
