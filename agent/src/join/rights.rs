//! Tells whoever joins a machine what the fleet's releases may do on it, and how to narrow that.

use std::path::Path;

use groundswell_config::{ComponentConfig, Config};
use groundswell_release::definition::{Definition, Runs};
use groundswell_running::service::image::Engine;

/// Returns the same rights as [`notes`] in one sentence, without the ways to narrow each.
pub(super) fn summary(config: &Config, path: &Path, user: &str) -> String {
    let mut rights = Vec::new();
    let unrestricted = unrestricted(config);
    if !unrestricted.is_empty() {
        rights.push(format!("run {} as {user}", unrestricted.join(", ")));
    }
    if let Some(allow) = &config.allow {
        let root = if allow.excludes_root() { "not as root" } else { "also as root" };
        rights.push(format!("run any release ({root})"));
    }
    if rights.is_empty() {
        rights.push("run the listed components".to_owned());
    }
    if !config.run_keys.is_empty() {
        rights.push("use `swell run`".to_owned());
    }
    if config.allows_upgrades() {
        rights.push("upgrade and reboot this machine".to_owned());
    }
    if config.components.iter().any(|component| component.agent) {
        rights.push(format!("replace the agent (as {user})"));
    }

    let mut text = format!("{} lets the fleet's keys {}", path.display(), rights.join(" and "));
    if has_unused_engine(config) {
        text += "; containers need `swell join --allow containers`";
    }
    text
}

/// Returns one sentence for each right that `config` gives or withholds. `path` is its file, and `user` names the
/// agent's user.
pub(super) fn notes(config: &Config, path: &Path, user: &str) -> Vec<String> {
    let path = path.display();
    let mut notes = Vec::new();

    let unrestricted = unrestricted(config);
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

    if has_unused_engine(config) {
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

fn unrestricted(config: &Config) -> Vec<&str> {
    let components = config.components.iter().filter(|component| may_run_as_agents_user(component));
    components.map(|component| component.name.as_str()).collect()
}

fn has_unused_engine(config: &Config) -> bool {
    !config.allows_containers() && Engine::of("", &config.data).is_installed()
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
