//! Tells whoever joins a machine what the fleet's releases may do on it, and how to narrow that.

use std::path::Path;

use groundswell_config::{Allow, Config};
use groundswell_release::definition::{Definition, Runs};
use groundswell_running::service::image::Engine;

/// `path` is that of `config`. `user` is the agent's, in words.
pub(super) fn notes(config: &Config, path: &Path, user: &str) -> Vec<String> {
    let path = path.display();
    let mut notes = Vec::new();
    let careless = Definition { runs: Runs::Program(vec!["./server".to_owned()]), ..Definition::default() };
    let open = config.components.iter().filter(|one| {
        !one.agent && one.user.is_none() && !one.allow.excludes_root() && one.check_allowed(&careless).is_ok()
    });
    let open: Vec<&str> = open.map(|one| one.name.as_str()).collect();
    if !open.is_empty() {
        notes.push(format!(
            "any signed release of {} may run as {user} here; `allow.users = [\"www-data\"]` under its [[component]] in \
             {path} narrows it to that account, after `swell reload`",
            open.join(", ")
        ));
    }
    notes.extend(config.allow.iter().map(|allow| {
        let root = if allow.excludes_root() { "but none as root" } else { "also as root" };
        format!("it takes any signed release for its labels, {root}; [allow] in {path} changes that")
    }));
    let mut sections = config.allow.iter().chain(config.components.iter().map(|one| &one.allow));
    if !sections.any(Allow::has_containers) && Engine::of("", &config.data).is_installed() {
        notes.push("it runs no containers; `swell join --allow containers` lets it".to_owned());
    }
    notes.extend(config.components.iter().filter(|one| one.agent).map(|one| {
        format!(
            "any signed release of {} replaces this agent, and so runs as {user}; to forbid that, take the [[component]] \
             with `agent = true` out of {path}, and restart the agent",
            one.name
        )
    }));
    notes
}
