//! The named volumes of containers. One that several mount is in the snapshots of its owner alone.

use std::collections::BTreeSet;

use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Definition, Source, Volume};

pub fn mounted(definition: &Definition) -> impl Iterator<Item = &Volume> {
    definition.container().into_iter().flat_map(|container| &container.volumes)
}

/// Returns the names of the volumes that it owns.
pub fn own(definition: &Definition) -> BTreeSet<&str> {
    let mut names = BTreeSet::new();
    for volume in mounted(definition) {
        if let Source::Own(name) = &volume.source {
            names.insert(name.as_str());
        }
    }
    names
}

/// Returns the owner and the name of each volume that it mounts from another component.
pub fn borrowed(definition: &Definition) -> Vec<(&ComponentName, &String)> {
    let mut found = Vec::new();
    for volume in mounted(definition) {
        if let Source::Shared(owner, name) = &volume.source {
            found.push((owner, name));
        }
    }
    found
}

/// Whether a machine lets `user` mount a volume of `owner`: their names must begin with the same word. That only catches
/// mistakes. A limited key is held to [its own components](crate::keys).
pub fn may_share(owner: &str, user: &str) -> bool {
    owner.split('-').next() == user.split('-').next()
}

pub fn how_to_move(owner: &ComponentName, volume: &str, user: &ComponentName) -> String {
    format!(
        "move the data: run `swell snapshot export {owner} {volume}.tar --volume {volume}`, deploy {user} with a volume of a NEW name \
         in its place, and run `swell snapshot import {user} {volume}.tar --volume NEW`"
    )
}
