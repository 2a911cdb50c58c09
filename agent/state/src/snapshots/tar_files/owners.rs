//! Decides who owns imported files.
//!
//! A service's own user has another number on each machine, so its files go to whoever owns its folder. Before its first
//! version that is the agent, which hands them over at the start. A container's numbers mean the same everywhere.

use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use groundswell_api::calls::tar::Owners;
use rustix::process::{getegid, geteuid};

use super::Place;
use super::reading::{Body, Tree};
use groundswell_storage::access::{VOLUMES, create_private};
use groundswell_storage::beneath::{Bounds, Handle};

pub(super) fn settle(tree: &mut Tree, place: &Place, owners: Owners, bounds: &Bounds) -> io::Result<()> {
    create_private(&place.state)?;
    let state = place.state.metadata()?;
    match owners {
        Owners::Fitting if geteuid().is_root() => fit(tree, place, &state, bounds)?,
        Owners::Fitting => give(tree, &place.top, geteuid().as_raw(), getegid().as_raw()),
        _ if !geteuid().is_root() => {
            return Err(io::Error::other("--owner needs an agent that runs as root"));
        }
        Owners::Kept => {}
        Owners::Given { user, group } => give(tree, &place.top, user, group),
    }

    // The mode of a folder on a laptop says nothing about who may enter here.
    if let Some(found) = present(&place.top, bounds)?
        && let Some(top) = tree.paths.get(&place.top)
    {
        let top = &mut tree.nodes[top];
        top.mode = found.mode();
        if place.top == place.state {
            top.user = found.uid();
            top.group = found.gid();
        }
    }
    Ok(())
}

fn fit(tree: &mut Tree, place: &Place, state: &Metadata, bounds: &Bounds) -> io::Result<()> {
    let volumes = place.state.join(VOLUMES);
    let has_own_user = state.uid() != 0;
    let mut mounted: Vec<PathBuf> = Vec::new();
    for (path, node) in tree.paths.all() {
        let node = &mut tree.nodes[node];
        let is_in_volume = !has_own_user && path.starts_with(&volumes) && path != volumes;
        if path.starts_with(&place.state) && !is_in_volume {
            node.user = state.uid();
            node.group = state.gid();
        } else if matches!(node.body, Body::Folder)
            && mounted.last().is_none_or(|last| !path.starts_with(last))
        {
            mounted.push(path);
        }
    }
    mounted.iter().try_for_each(|folder| fit_volume(tree, folder, bounds))
}

/// Keeps the numbers in a volume or a folder of the machine, unless its present user would own nothing in it.
fn fit_volume(tree: &mut Tree, folder: &Path, bounds: &Bounds) -> io::Result<()> {
    let nearest = folder.ancestors().find_map(|above| present(above, bounds).transpose());
    let Some(found) = nearest.transpose()? else { return Ok(()) };
    if found.uid() == 0 {
        return Ok(());
    }

    let owns_something = tree.paths.within(folder).any(|(_, node)| tree.nodes[node].user == found.uid());
    if !owns_something {
        give(tree, folder, found.uid(), found.gid());
    } else if let Some(top) = tree.paths.get(folder) {
        tree.nodes[top].user = found.uid();
    }
    Ok(())
}

fn give(tree: &mut Tree, folder: &Path, user: u32, group: u32) {
    for (_, node) in tree.paths.within(folder) {
        tree.nodes[node].user = user;
        tree.nodes[node].group = group;
    }
}

fn present(folder: &Path, bounds: &Bounds) -> io::Result<Option<Metadata>> {
    bounds.folder(folder)?.as_ref().map(Handle::metadata).transpose()
}
