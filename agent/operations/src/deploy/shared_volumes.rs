//! A volume that several containers mount is in the snapshots of its owner alone, which must therefore outlast the others.

use groundswell_application::compose::is_better_owner;
use groundswell_application::volumes::mounted;
use groundswell_project::compose::Service;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Definition, Source};

use super::session::Session;
use crate::catalog::definition_of;
use crate::catalog::predecessors::Predecessors;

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
        service.placement == first.placement && is_better_owner(other, definition, &shared)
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
