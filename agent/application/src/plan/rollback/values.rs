//! Takes the values that a Compose file spells out back together with their service.

use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::rollback::PastRelease;

use super::history::{Archive, History, Step, definition_of};
use crate::fleet::Fleet;
use crate::release::WRITTEN_VALUES_MARK;

/// Returns the settings that hold values from the Compose file of this release.
pub(super) fn written_values_of(release: &PastRelease) -> Option<ComponentName> {
    if !release.manifest.definition.as_deref()?.contains(WRITTEN_VALUES_MARK) {
        return None;
    }
    definition_of(release).config.into_iter().next()
}

/// Returns the step to the values that the service's target has run with, unless its machines have those.
pub(super) fn step_for(service: &Step, fleet: &Fleet, archive: &Archive) -> Option<Step> {
    let values = written_values_of(&service.target)?;
    let history = History::of(&values, fleet, archive).ok()?;

    // Changed values come in one bundle with their service, so the last such bundle has them.
    let brings_values = |release: &&PastRelease| {
        let manifest = &release.manifest;
        let mut parts = manifest.bundle.iter().flat_map(|bundle| &bundle.parts);
        manifest.order <= service.target.manifest.order
            && release.completed
            && manifest.select.overlaps(&service.audience)
            && parts.any(|part| part.component == values)
    };
    let earlier = archive.get(service.component())?.releases.iter().filter(brings_values);
    let target = earlier.max_by_key(|release| release.manifest.order)?.clone();
    let step = history.step_with(&Step { target, audience: service.audience.clone() }).ok()?;
    if history.already_at(&step.target, &step.audience).is_some() {
        return None;
    }
    Some(step)
}
