//! A volume that several containers mount is in the snapshots of its owner alone, which must therefore outlast the others.

use groundswell_application::volumes::mounted;
use groundswell_project::compose::Service;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Completes, Definition, Source, SwitchMode};

use super::session::Session;
use crate::catalog::definition_of;
use crate::catalog::predecessors::Predecessors;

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
        let writes = mounted(other).any(|volume| volume.source == shared && !volume.is_read_only);
        let can_hold = writes && other.switch_mode() == SwitchMode::InTurn;
        can_hold && lifetime_rank(other) > lifetime_rank(definition) && service.placement == first.placement
    })?;

    // A project that was removed has left its data with the owner of that time.
    let own = Source::Own(name.to_owned());
    let known = Predecessors::all_known(session.agent(), owner, &session.fleet);
    let mut earlier = known.iter().filter_map(|release| definition_of(&release.manifest));
    if earlier.any(|before| mounted(&before).any(|volume| volume.source == own)) {
        return None;
    }
    Some(*lasting)
}
