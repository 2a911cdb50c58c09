//! Removes the agent's table from nftables, and the files that would bring it back.

use std::fs;
use std::path::{Path, PathBuf};

use groundswell_release::problem::Problem;
use groundswell_running::firewall;

use super::unfinished;

const STEP: &str = "remove the network policies";

pub(super) async fn exist(data: &Path) -> bool {
    !files(data).is_empty() || firewall::exists(data).await
}

pub(super) async fn remove(data: &Path) -> Result<(), Problem> {
    if firewall::exists(data).await {
        firewall::remove(data).await.map_err(|error| unfinished(STEP, error))?;
    }
    for file in files(data) {
        fs::remove_file(file).map_err(|error| unfinished(STEP, error))?;
    }
    Ok(())
}

fn files(data: &Path) -> Vec<PathBuf> {
    ["firewall.nft", "firewall.json"]
        .iter()
        .map(|name| data.join(name))
        .filter(|file| file.exists())
        .collect()
}
