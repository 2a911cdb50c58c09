//! Finds out before the upload whether a release fits: on the agent that takes it, and on the machines that it is for.
//!
//! It counts only what a machine is certain to need.

use std::collections::BTreeSet;

use groundswell_api::calls::space::{Space, SpaceRequest};
use groundswell_delta::EntryKind;
use groundswell_protocol::digest::Digest;
use groundswell_release::directory::{NamedBlob, ReleaseDirectory};
use groundswell_release::problem::Problem;
use groundswell_storage::LARGE_BYTES;
use groundswell_storage::slots::SHARED_BYTES_MIN;
use groundswell_units::formatting::{bytes, truncated_join};

use super::checks::Checker;
use crate::catalog::Agent;
use crate::members::{describe_members, machines_to_ask};

const REMEDY: &str = "make room there, or use other machines; --force tries it anyway. If an upload was \
    interrupted, wait a minute and free its space with `swell component clean --versions 0`";
const MACHINES_NAMED_MAX: usize = 4;

/// Refuses a release if its upload does not fit, or no machine has room to install it. Warns if only some have none.
pub(super) fn check(release: &ReleaseDirectory, checker: &Checker<'_>) -> Result<Option<String>, Problem> {
    let Checker { agent, what, .. } = *checker;
    let manifest = release.manifest();
    if release.is_rollback() || manifest.bytes < SHARED_BYTES_MIN {
        return Ok(None);
    }
    let own = agent.node.node;
    let audience = machines_to_ask(agent.node, &manifest.select);
    let mut asked = vec![own];
    // Asking around would take longer than a small release does.
    if manifest.bytes >= LARGE_BYTES {
        asked.extend(audience.iter().filter(|machine| **machine != own));
    }

    let names = checker.context.names();
    let mut reasons = Vec::new();
    let mut fits_upload = true;
    for (machine, answer) in agent.daemon.ask_each(&asked, &request_for(release)?) {
        let Ok(space) = answer else { continue };
        let version_bytes = if audience.contains(&machine) { manifest.bytes } else { 0 };
        let mut transfer_bytes = manifest.deltas.iter().map(|delta| delta.bytes).min().unwrap_or(0);
        if machine == own {
            let blobs = release.blobs()?;
            transfer_bytes = blobs.iter().map(|blob| blob.bytes).sum();
            if shortage(space, transfer_bytes, version_bytes).is_some() {
                transfer_bytes = missing_bytes(&blobs, agent)?;
            }
            fits_upload = shortage(space, transfer_bytes, 0).is_none();
        }
        if let Some(why) = shortage(space, transfer_bytes, version_bytes) {
            reasons.push(format!("on {} {why}", describe_members(&[machine], &names)));
        }
    }
    if reasons.is_empty() {
        return Ok(None);
    }

    let why = format!(
        "there is no room for {}: {}",
        manifest.component,
        truncated_join(&reasons, "; ", MACHINES_NAMED_MAX)
    );
    let is_hopeless = !fits_upload || reasons.len() >= audience.len();
    if is_hopeless && !checker.force {
        return Err(Problem::local(what, why, REMEDY));
    }
    Ok(Some(why))
}

fn request_for(release: &ReleaseDirectory) -> Result<SpaceRequest, Problem> {
    let mut files = Vec::new();
    for entry in release.read_tree()?.entries() {
        if let EntryKind::File { digest, bytes, .. } = &entry.kind
            && *bytes >= SHARED_BYTES_MIN
        {
            files.push((Digest(*digest.as_bytes()), *bytes));
        }
    }
    let manifest = release.manifest();
    Ok(SpaceRequest {
        component: manifest.component.clone(),
        definition: manifest.definition.clone(),
        tree: manifest.tree,
        files,
    })
}

fn missing_bytes(blobs: &[NamedBlob], agent: Agent<'_>) -> Result<u64, Problem> {
    let digests: Vec<Digest> = blobs.iter().map(|blob| blob.digest).collect();
    let missing = BTreeSet::from_iter(agent.daemon.request(async |client| client.missing(&digests).await)?);
    Ok(blobs.iter().filter(|blob| missing.contains(&blob.digest)).map(|blob| blob.bytes).sum())
}

/// Says what a machine lacks to receive so many bytes, and to build a version of that size.
fn shortage(space: Space, transfer_bytes: u64, version_bytes: u64) -> Option<String> {
    let stored = transfer_bytes.saturating_sub(space.reserved_bytes);
    let built = version_bytes.saturating_sub(space.shared_bytes);
    let needed = if space.moves_files {
        stored.max(built.saturating_sub(space.reserved_bytes))
    } else {
        stored.saturating_add(built)
    };
    if needed > space.disk_bytes {
        return Some(format!(
            "it needs at least {} of disk space, and {} is free beyond the agent's reserve",
            bytes(needed),
            bytes(space.disk_bytes)
        ));
    }
    if stored > space.store_bytes {
        let allowed = bytes(space.store_bytes);
        return Some(format!(
            "it needs {}, and `store_bytes_max` in agent.toml leaves {allowed}",
            bytes(stored)
        ));
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_shared_moved_or_reserved_needs_no_further_space() {
        let space = Space { disk_bytes: 150, store_bytes: 120, ..Space::default() };
        assert!(shortage(space, 100, 100).unwrap().contains("disk"));
        assert!(shortage(space, 130, 0).unwrap().contains("store_bytes_max"));
        let space = Space { moves_files: true, ..space };
        assert_eq!(shortage(space, 100, 100), None);
        assert!(shortage(space, 1, 1_000).is_some());
        assert_eq!(shortage(Space { shared_bytes: 990, ..space }, 1, 1_000), None);
        assert_eq!(shortage(Space { reserved_bytes: 990, ..space }, 500, 1_000), None);
    }
}
