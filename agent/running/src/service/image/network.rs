//! The engine's networks, in which containers of one machine find each other by name.

use std::fs::File;
use std::io;
use std::path::Path;

use super::engine::{Engine, digits_for};
use super::setup::Setup;

pub(super) fn name_of(setup: &Setup, network: &str) -> String {
    format!("swell-{network}-{}", digits_for(&setup.data, ""))
}

fn label(data: &Path) -> String {
    format!("swell.agent={}", digits_for(data, ""))
}

/// Whoever holds it has the agent's networks to itself. Docker before 25 would make two of one name.
pub(super) async fn lock(data: &Path) -> io::Result<File> {
    let folder = File::open(data.join("services"))?;
    tokio::task::spawn_blocking(move || folder.lock().map(|()| folder)).await?
}

pub(super) async fn make_missing(engine: &Engine, setup: &Setup) -> io::Result<()> {
    for name in setup.own.networks.iter().map(|network| name_of(setup, network)) {
        if engine.ask(&["network", "inspect", &name]).await.is_err() {
            let label = format!("--label={}", label(&setup.data));
            engine.ask(&["network", "create", &label, &name]).await.map_err(io::Error::other)?;
        }
    }
    Ok(())
}

/// Hooks and tasks do not answer to the service's names.
fn names(setup: &Setup) -> &[String] {
    setup.serving().map_or(&[], |_| &setup.own.names)
}

/// For `create`, which takes only one network.
pub(super) fn options(setup: &Setup) -> Vec<String> {
    let first = setup.own.networks.first().map(|network| format!("--network={}", name_of(setup, network)));
    first.into_iter().chain(names(setup).iter().map(|name| format!("--network-alias={name}"))).collect()
}

pub(super) async fn connect_others(engine: &Engine, setup: &Setup, container: &str) -> io::Result<()> {
    let aliases: Vec<String> = names(setup).iter().map(|name| format!("--alias={name}")).collect();
    for network in setup.own.networks.iter().skip(1).map(|network| name_of(setup, network)) {
        let words = ["network", "connect"].into_iter().chain(aliases.iter().map(String::as_str));
        engine
            .ask(&words.chain([network.as_str(), container]).collect::<Vec<_>>())
            .await
            .map_err(io::Error::other)?;
    }
    Ok(())
}

/// What fails is tried again next time.
pub(super) async fn remove_unused(engine: &Engine, data: &Path) {
    if let Ok(_turn) = lock(data).await {
        let _ =
            engine.ask(&["network", "prune", "--force", &format!("--filter=label={}", label(data))]).await;
    }
}
