//! What the releases of a limited key may ask for.
//!
//! The core checks a release's component and environments. It reads no definitions, so the rules for those are here. The
//! command line applies them before it signs, and each machine before it fetches a release or serves its hosts.

use std::path::PathBuf;

use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::Node;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::scope::Scope;
use groundswell_release::definition::{Container, Definition, FRONT_PORTS, Installs, Privilege, Source};
use groundswell_release::limits::{plan_has_commands, runs_programs};
use groundswell_release::users::own_user_of;

/// How a release goes beyond the scope of its key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Overreach {
    #[error("the release's definition cannot be read")]
    Unreadable,
    #[error("the release claims the host {0}")]
    Host(String),
    #[error("the release uses the settings or the state of {0}")]
    Component(ComponentName),
    #[error("the release joins the network {0}")]
    Network(String),
    #[error("the release does not run as {own}")]
    User { own: String },
    #[error("the release asks for the machine's path {}", .0.display())]
    Path(PathBuf),
    #[error("the release takes port {0}, which all hosts share")]
    Port(u16),
    #[error("the release's `{0}` reaches beyond the application")]
    Privilege(&'static str),
    #[error("{0} has the rights of root or of the agent on this machine")]
    Root(ComponentName),
}

/// Whether a release that the core tracks keeps to the scopes of its signers.
pub fn is_within_scope(node: &Node, rollout: RolloutId) -> bool {
    node.check_scopes(rollout, check_release).is_ok()
}

/// Checks what a release's definition and plan ask for.
pub fn check_release(scope: &Scope, manifest: &Manifest) -> Result<(), Overreach> {
    let definition = match &manifest.definition {
        Some(text) => Definition::parse(text).map_err(|_| Overreach::Unreadable)?,
        None => Definition::default(),
    };
    for site in definition.sites(&manifest.select) {
        if !scope.has_host(&site.host.name) {
            return Err(Overreach::Host(site.host.name));
        }
    }
    // The key of a whole environment may do there whatever the machines allow.
    if scope.applications.is_empty() {
        return Ok(());
    }

    if let Some(other) = used_components(&definition).into_iter().find(|used| !scope.has_component(used)) {
        return Err(Overreach::Component(other.clone()));
    }
    if let Some(key) = privileged_key(&definition) {
        return Err(Overreach::Privilege(key));
    }
    if let Some(path) = machine_path(&definition) {
        return Err(Overreach::Path(path.clone()));
    }
    if let Some(port) = FRONT_PORTS.into_iter().find(|port| opens_port(&definition, *port)) {
        return Err(Overreach::Port(port));
    }
    match definition.container() {
        Some(container) => check_container(scope, container),
        None => check_user(scope, manifest, &definition),
    }
}

/// Whether whoever steers its programs, if only by a variable, may become root. `definition` has a machine's overrides.
pub fn gives_root(definition: &Definition) -> bool {
    if privileged_key(definition).is_some() {
        return true;
    }
    if definition.container().is_some() {
        return false;
    }
    match &definition.user {
        Some(user) => user == "root" || user.parse() == Ok(0_u32),
        None => runs_programs(definition),
    }
}

fn used_components(definition: &Definition) -> Vec<&ComponentName> {
    let mut used: Vec<_> = definition.config.iter().chain(&definition.application).collect();
    if let Installs::Settings(settings) = &definition.installs {
        used.extend(&settings.judged_by);
    }
    for volume in definition.container().into_iter().flat_map(|container| &container.volumes) {
        if let Source::Shared(owner, _) = &volume.source {
            used.push(owner);
        }
    }
    used
}

/// Returns a key of the definition that gives more rights than a plain user has.
fn privileged_key(definition: &Definition) -> Option<&'static str> {
    for privilege in definition.privileges() {
        match privilege {
            Privilege::Images | Privilege::Gpus => {}
            Privilege::Packages => return Some("packages"),
            Privilege::Unit(_) => return Some("unit"),
            Privilege::Boot => return Some("boot"),
            Privilege::EngineSocket => return Some("container.volumes"),
            Privilege::Privileged | Privilege::HostNamespace(_) | Privilege::Device(_) => {
                return Some("container.options");
            }
        }
    }

    let capabilities = definition.sandbox.capabilities.as_deref().unwrap_or_default();
    if let Some(container) = definition.container() {
        let is_unusual = !container.unusual_capabilities(capabilities).is_empty();
        return is_unusual.then_some("capabilities");
    }
    if !capabilities.is_empty() {
        return Some("capabilities");
    }
    if definition.group.is_some() && definition.group != definition.user {
        return Some("group");
    }
    (definition.no_new_privileges == Some(false)).then_some("no_new_privileges")
}

/// A machine's `[allow]` opens its paths to all applications alike, so they may hold another's data.
fn machine_path(definition: &Definition) -> Option<&PathBuf> {
    let state = definition.state.iter().flat_map(|state| &state.folders);
    let mounted = definition.container().into_iter().flat_map(Container::machine_paths);
    definition.sandbox.writable.iter().chain(state).chain(mounted).find(|path| path.is_absolute())
}

fn opens_port(definition: &Definition, number: u16) -> bool {
    let published = definition.container().map(Container::published_ports).unwrap_or_default();
    definition.ports.iter().any(|port| port.address.port() == number)
        || published.iter().any(|range| range.contains(&number))
}

fn check_container(scope: &Scope, container: &Container) -> Result<(), Overreach> {
    // A member of a network can answer to the name of any other.
    if let Some(network) = container.networks.iter().find(|network| !has_network(scope, network)) {
        return Err(Overreach::Network(network.clone()));
    }
    Ok(())
}

/// The service `shop-web` of a Compose project is in networks such as `shop_default`.
fn has_network(scope: &Scope, network: &str) -> bool {
    let project = network.rsplit_once('_').map_or(network, |(project, _)| project);
    let of_service = format!("{project}-");
    let mut names = scope.listed_components().map(ComponentName::as_str);
    names.any(|name| name == network || name == project || name.starts_with(&of_service))
}

fn check_user(scope: &Scope, manifest: &Manifest, definition: &Definition) -> Result<(), Overreach> {
    let is_allowed = match &definition.user {
        Some(user) => scope.applications.iter().any(|application| own_user_of(application) == *user),
        None => !runs_programs(definition) && !plan_has_commands(&manifest.plan),
    };
    if is_allowed {
        return Ok(());
    }
    let named = definition.application.as_ref().unwrap_or(&manifest.component);
    let listed = scope.applications.iter().find(|application| *application == named);
    Err(Overreach::User { own: own_user_of(listed.or(scope.applications.first()).unwrap_or(named)) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::environment;
    use crate::testing::{name, release};

    const PROGRAM: &str = "run = ['web']\nuser = 'swell-shop'";
    const CONTAINER: &str = "image = 'nginx:1'\ncontainer.expose = [8080]";

    fn shop() -> Scope {
        Scope {
            environments: vec!["staging".to_owned()],
            applications: vec![name("shop")],
            ..Scope::default()
        }
    }

    fn check(scope: &Scope, definition: &str) -> Result<(), Overreach> {
        check_release(scope, &release("shop", 1, &environment("staging"), definition).manifest)
    }

    #[test]
    fn an_applications_key_gets_neither_root_nor_what_is_anothers() {
        let user = Overreach::User { own: "swell-shop".to_owned() };
        let blog = Overreach::Component(name("blog"));
        let path = Overreach::Path("/srv".into());
        for (base, more, expected) in [
            ("", "run = ['web']", user.clone()),
            ("", "hooks.after_switch = ['./x']", user.clone()),
            ("", "run = ['web']\nuser = 'swell-shop-db'", user),
            (PROGRAM, "group = 'docker'", Overreach::Privilege("group")),
            (PROGRAM, "no_new_privileges = false", Overreach::Privilege("no_new_privileges")),
            (PROGRAM, "capabilities = ['net_raw']", Overreach::Privilege("capabilities")),
            (PROGRAM, "packages = ['a.deb']", Overreach::Privilege("packages")),
            (PROGRAM, "config = ['blog']", blog.clone()),
            (PROGRAM, "application = 'blog'", blog.clone()),
            (PROGRAM, "state.folders = ['/srv']", path.clone()),
            (PROGRAM, "ports.http = 443", Overreach::Port(443)),
            (CONTAINER, "container.volumes = ['blog/data:/data']", blog),
            (CONTAINER, "container.volumes = ['/srv:/data']", path),
            (CONTAINER, "container.options = ['--pid=host']", Overreach::Privilege("container.options")),
            (
                CONTAINER,
                "container.networks = ['blog_default']",
                Overreach::Network("blog_default".to_owned()),
            ),
        ] {
            let definition = format!("{base}\n{more}");
            assert_eq!(check(&shop(), base), Ok(()));
            assert_eq!(check(&shop(), &definition), Err(expected));
            assert_eq!(check(&Scope { applications: Vec::new(), ..shop() }, &definition), Ok(()));
        }
    }

    #[test]
    fn only_listed_hosts_can_be_claimed() {
        let scope = Scope { applications: Vec::new(), hosts: vec!["*.staging.test".to_owned()], ..shop() };
        let claim = |host: &str| check(&scope, &format!("{PROGRAM}\nhost = {host}"));
        assert_eq!(claim("{ staging = 'a.staging.test', production = 'a.test' }"), Ok(()));
        assert_eq!(claim("'a.test/api'"), Err(Overreach::Host("a.test".to_owned())));
        assert!(claim("'notstaging.test'").is_err());
    }
}
