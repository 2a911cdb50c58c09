//! Creates, joins and removes the engine's networks, in which the containers of one machine find each other by name.
//!
//! A definition lists them as `networks` in `[container]`. All components of an agent share them. Their names and
//! labels carry the agent's tag, which keeps two agents on one machine apart.

use std::fs::File;
use std::io;
use std::path::Path;

use groundswell_storage::access::open_lock;

use super::engine::{Engine, agent_tag};
use super::setup::Setup;

/// Returns the engine's name for a network that the definition names, such as `swell-shop-5f0c21aa`.
pub(super) fn name_in_engine(setup: &Setup, network: &str) -> String {
    format!("swell-{network}-{}", agent_tag(&setup.data))
}

/// Returns the label that marks a network as this agent's.
fn agent_label(data: &Path) -> String {
    format!("swell.agent={}", agent_tag(data))
}

/// Keeps other processes from creating or removing the agent's networks, until the returned file is dropped.
///
/// Without the lock, Docker before 25 could make two networks of one name.
pub(super) async fn lock(data: &Path) -> io::Result<File> {
    // No component can have this name.
    let file = open_lock(&data.join("services/_networks.lock"))?;
    tokio::task::spawn_blocking(move || file.lock().map(|()| file)).await?
}

/// Creates those of the container's networks that do not exist yet, and returns the ids of all. The caller holds the
/// [`lock`].
pub(super) async fn make_missing(engine: &Engine, setup: &Setup) -> io::Result<Vec<String>> {
    let mut ids = Vec::new();
    for network in &setup.container.networks {
        let name = name_in_engine(setup, network);
        let inspect = ["network", "inspect", "--format={{.ID}}", &name];
        let mut id = engine.run(&inspect).await;
        if id.is_err() {
            let label = format!("--label={}", agent_label(&setup.data));
            engine.run(&["network", "create", &label, &name]).await.map_err(io::Error::other)?;
            id = engine.run(&inspect).await;
        }
        ids.push(id.map_err(io::Error::other)?);
    }
    Ok(ids)
}

/// Returns the names by which other containers reach this one. Only the service has any, not its hooks and tasks.
fn aliases(setup: &Setup) -> &[String] {
    if setup.serving().is_some() { &setup.container.names } else { &[] }
}

/// Returns the options of `create` that put the container into its first network.
///
/// `create` takes only one network, so [`connect_remaining`] must follow.
pub(super) fn create_options(setup: &Setup) -> Vec<String> {
    let mut options = Vec::new();
    if let Some(first) = setup.container.networks.first() {
        options.push(format!("--network={}", name_in_engine(setup, first)));
    }
    for alias in aliases(setup) {
        options.push(format!("--network-alias={alias}"));
    }
    options
}

/// Connects a created container to all of its networks after the first.
pub(super) async fn connect_remaining(engine: &Engine, setup: &Setup, container: &str) -> io::Result<()> {
    let alias_options: Vec<String> = aliases(setup).iter().map(|name| format!("--alias={name}")).collect();
    for network in setup.container.networks.iter().skip(1) {
        let name = name_in_engine(setup, network);
        let mut arguments = vec!["network", "connect"];
        arguments.extend(alias_options.iter().map(String::as_str));
        arguments.extend([name.as_str(), container]);
        engine.run(&arguments).await.map_err(io::Error::other)?;
    }
    Ok(())
}

/// Removes the agent's networks that no container uses. Failures are ignored, since the next call tries again.
pub(super) async fn remove_unused(engine: &Engine, data: &Path) {
    let Ok(_lock) = lock(data).await else { return };
    let filter = format!("--filter=label={}", agent_label(data));
    let names = engine.run(&["network", "ls", "--format={{.Name}}", &filter]).await.unwrap_or_default();
    // Docker's `prune` would also take the network of a stopped container, which then could not start again.
    for name in names.lines() {
        let members = engine.run(&["ps", "--all", "--quiet", &format!("--filter=network={name}")]).await;
        if members.is_ok_and(|members| members.trim().is_empty()) {
            let _ = engine.run(&["network", "rm", name]).await;
        }
    }
}
