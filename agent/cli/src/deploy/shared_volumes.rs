//! A volume that several containers mount is in the snapshots of its owner alone, which must therefore outlast the others.

use groundswell_project::compose::Service;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Completes, Definition, Source, SwitchMode, Volume};

use super::session::Session;
use crate::catalog::definition_of;
use crate::catalog::predecessors::Predecessors;

fn volumes(definition: &Definition) -> impl Iterator<Item = &Volume> {
    definition.container().into_iter().flat_map(|container| &container.volumes)
}

/// Returns the owner and the name of each volume that it mounts from another component.
pub(super) fn borrowed(definition: &Definition) -> Vec<(&ComponentName, &String)> {
    let mut found = Vec::new();
    for volume in volumes(definition) {
        if let Source::Shared(owner, name) = &volume.source {
            found.push((owner, name));
        }
    }
    found
}

pub(super) fn how_to_move(owner: &ComponentName, volume: &str, user: &ComponentName) -> String {
    format!(
        "move the data: run `swell snapshot export {owner} {volume}.tar --volume {volume}`, deploy {user} with a volume of a NEW name \
         in its place, and run `swell snapshot import {user} {volume}.tar --volume NEW`"
    )
}

fn lifetime_rank(definition: &Definition) -> u8 {
    match definition.container().map(|container| container.completes) {
        Some(Completes::Must) => 0,
        Some(Completes::May) => 1,
        _ => 2,
    }
}

/// Finds a service that outlasts `owner`, and can hold its new volume instead.
pub(super) fn lasting_owner<'a>(
    owner: &ComponentName,
    name: &str,
    services: &[(&'a Service, Definition)],
    session: &Session,
) -> Option<&'a Service> {
    let (first, definition) = services.iter().find(|(service, _)| service.component == *owner)?;
    let shared = Source::Shared(owner.clone(), name.to_owned());
    let (lasting, _) = services.iter().find(|(service, other)| {
        // State would cost the others their updates without downtime.
        let writes = volumes(other).any(|volume| volume.source == shared && !volume.is_read_only);
        let can_hold = writes && other.switch_mode() == SwitchMode::InTurn;
        can_hold && lifetime_rank(other) > lifetime_rank(definition) && service.placement == first.placement
    })?;

    // A project that was removed has left its data with the owner of that time.
    let own = Source::Own(name.to_owned());
    let known = Predecessors::all_known(session.agent(), owner, &session.fleet);
    let mut earlier = known.iter().filter_map(|release| definition_of(&release.manifest));
    if earlier.any(|before| volumes(&before).any(|volume| volume.source == own)) {
        return None;
    }
    Some(*lasting)
}
