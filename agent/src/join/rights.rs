//! Tells whoever joins a machine what the fleet's releases may do on it, and how to narrow that.

use std::path::Path;

use groundswell_config::{Allow, ComponentConfig, Config};
use groundswell_release::definition::{Definition, Runs};
use groundswell_running::service::image::Engine;

/// Returns one sentence for each right that `config` gives or withholds. `path` is its file, and `user` names the
/// agent's user.
pub(super) fn notes(config: &Config, path: &Path, user: &str) -> Vec<String> {
    let path = path.display();
    let mut notes = Vec::new();

    let unrestricted = config.components.iter().filter(|component| may_run_as_agents_user(component));
    let unrestricted: Vec<&str> = unrestricted.map(|component| component.name.as_str()).collect();
    if !unrestricted.is_empty() {
        notes.push(format!(
            "any signed release of {} may run as {user} here; `allow.users = [\"www-data\"]` under its [[component]] in \
             {path} narrows it to that account, after `swell reload`",
            unrestricted.join(", ")
        ));
    }

    if let Some(allow) = &config.allow {
        let root = if allow.excludes_root() { "but none as root" } else { "also as root" };
        notes.push(format!(
            "it takes any signed release for its labels, {root}; [allow] in {path} changes that"
        ));
    }

    let mut sections = config.allow.iter().chain(config.components.iter().map(|component| &component.allow));
    if !sections.any(Allow::has_containers) && Engine::of("", &config.data).is_installed() {
        notes.push("it runs no containers; `swell join --allow containers` lets it".to_owned());
    }

    if !config.run_keys.is_empty() {
        notes.push(format!(
            "the keys of `run_keys` in {path} may run any command as its applications, with their secrets"
        ));
    }

    for component in config.components.iter().filter(|component| component.agent) {
        notes.push(format!(
            "any signed release of {} replaces this agent, and so runs as {user}; to forbid that, take the [[component]] \
             with `agent = true` out of {path}, and restart the agent",
            component.name
        ));
    }
    notes
}

/// Whether a release that names no user would be allowed, and so run as the agent's.
fn may_run_as_agents_user(component: &ComponentConfig) -> bool {
    if component.agent || component.user.is_some() || component.allow.excludes_root() {
        return false;
    }
    let without_user =
        Definition { runs: Runs::Program(vec!["./server".to_owned()]), ..Definition::default() };
    component.check_allowed(&without_user).is_ok()
}
