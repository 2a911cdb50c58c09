//! The labels that a container of its own gets. Traefik makes its routes from those of all containers that run.

use std::collections::BTreeMap;

use groundswell_release::definition::Container;

use super::engine::RENAMED_LABEL;
use super::network::name_in_engine;
use super::setup::Setup;

/// Keeps Traefik from sending clients to a container, whatever the labels of its image say.
pub(super) const UNROUTED_OPTION: &str = "--label=traefik.enable=false";

/// Returns the options for the definition's labels, adapted to this machine and to what the container is run for.
pub(super) fn options(setup: &Setup) -> Vec<String> {
    let is_service = setup.serving().is_some();
    let mut options = Vec::new();
    for (name, value) in adapted(setup) {
        if is_service || !shapes_routes(name) {
            options.push(format!("--label={name}={value}"));
        }
    }
    if !is_service {
        options.push(UNROUTED_OPTION.to_owned());
    }
    options
}

/// Whether Traefik may find the two at odds. It drops a route for as long as two containers define it differently.
pub(super) fn routes_conflict(old: &Setup, new: &Setup) -> bool {
    if !old.container.is_behind_traefik() || !new.container.is_behind_traefik() {
        return false;
    }
    let old_labels = adapted(old).into_iter().filter(|(name, _)| shapes_routes(name));
    let new_labels = adapted(new).into_iter().filter(|(name, _)| shapes_routes(name));
    old_labels.ne(new_labels)
}

fn shapes_routes(label: &str) -> bool {
    label.starts_with("traefik.") || label == Container::PROJECT_LABEL || label == Container::SERVICE_LABEL
}

fn adapted(setup: &Setup) -> BTreeMap<&str, String> {
    let container = &setup.container;
    let mut labels = BTreeMap::new();
    // Without these, Traefik names its service after the container, and so differently for each version.
    if container.is_behind_traefik() {
        labels.insert(Container::PROJECT_LABEL, "swell".to_owned());
        labels.insert(Container::SERVICE_LABEL, setup.component.clone());
    }
    labels.extend(container.labels().map(|(name, value)| (name, value.to_owned())));
    labels.remove(RENAMED_LABEL);

    if let Some(network) = labels.get_mut("traefik.docker.network")
        && container.networks.contains(network)
    {
        *network = name_in_engine(setup, network);
    }
    labels
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use groundswell_release::definition::Definition;

    use super::super::setup::{Role, Serving};
    use super::*;

    fn service(labels: &[&str]) -> Setup {
        let options: Vec<String> = labels.iter().map(|label| format!("--label={label}")).collect();
        let text =
            format!("image = 'web:1@sha256:00'\n[container]\nnetworks = ['edge']\noptions = {options:?}");
        let definition = Definition::parse(&text).unwrap();
        let mut setup = Setup::of(&definition, "web", Path::new("/data")).unwrap();
        setup.role = Role::Service(Serving::of(&definition, &setup.container, String::clone));
        setup
    }

    #[test]
    fn traefik_finds_the_service_and_its_network_but_no_hook() {
        let mut setup = service(&["traefik.docker.network=edge", "team=a=b", "swell.renamed=x"]);
        let network = format!("--label=traefik.docker.network={}", name_in_engine(&setup, "edge"));
        let expected = [
            "--label=com.docker.compose.project=swell",
            "--label=com.docker.compose.service=web",
            "--label=team=a=b",
            network.as_str(),
        ];
        assert_eq!(options(&setup), expected);

        setup.role = Role::Once;
        assert_eq!(options(&setup), ["--label=team=a=b", UNROUTED_OPTION]);
    }

    #[test]
    fn versions_conflict_only_if_both_have_routes_and_those_differ() {
        let old = service(&["traefik.http.routers.a.rule=x"]);
        assert!(routes_conflict(&old, &service(&["traefik.http.routers.a.rule=y"])));
        assert!(!routes_conflict(&old, &service(&["version=2", "traefik.http.routers.a.rule=x"])));
        assert!(!routes_conflict(&old, &service(&["traefik.enable=false"])));
    }
}
