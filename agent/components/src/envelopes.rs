//! Finds the envelopes in a component's slots, and checks that a version may have them opened.

use std::path::Path;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::encryption::envelope::{Binding, Envelope, Header};
use groundswell_release::encryption::ownership::{Misuse, SEAL_ANEW};
use groundswell_release::encryption::release::KEYS_FILE;
use groundswell_settings::folder::Folder;
use groundswell_settings::secrets;
use groundswell_storage::slots::{Slot, Slots};

use crate::decryption::plain_files;
use crate::error::WorkError;
use crate::record::{ComponentRecord, VersionRecord};

/// Fails unless the version may use the envelope. `sealed` says what that holds, and begins the error.
pub(crate) fn check(
    sealed: &str,
    header: &Header,
    component: &ComponentName,
    version: Option<&VersionRecord>,
) -> Result<(), WorkError> {
    let checked = match version {
        Some(version) if version.is_limited && version.is_open_ended => header.check_limited(component, &[]),
        Some(version) if version.is_limited => {
            let environment = version.labels.as_ref().map(|labels| labels.ring.clone());
            header.check_limited(component, &[environment.unwrap_or_default()])
        }
        _ => header.check_owner(component),
    };
    checked.map_err(|misuse| match misuse {
        Misuse::OtherComponent(_) => WorkError::Failed(format!("{sealed} {misuse}")),
        _ => WorkError::Failed(format!("{sealed} {misuse}: sign with a key without limits, or {SEAL_ANEW}")),
    })
}

/// Returns the header of a release whose files are all encrypted.
pub(crate) fn of_encrypted(slot: &Slot) -> Option<Binding> {
    let keys = std::fs::read(slot.path.join(KEYS_FILE)).ok()?;
    Some(Envelope::parse(&keys)?.binding)
}

/// Returns the headers of all envelopes in a slot, as far as they can be read.
pub(crate) fn in_slot(slot: &Slot, record: &ComponentRecord) -> Vec<Binding> {
    let mut found = Vec::from_iter(of_encrypted(slot));
    let is_settings = record.released(slot.tree).is_some_and(|definition| definition.is_settings());
    if is_settings
        && let Some(files) = plain_files(slot)
        && let Ok(folder) = Folder::read(&files)
    {
        found.extend(secrets::bindings(&folder).map(|(_, binding)| binding));
    }
    found
}

/// Whether the component has this envelope in a version that a key without limits has signed.
pub fn is_shipped_by(component: &ComponentName, envelope: Digest, slots: &Slots, data: &Path) -> bool {
    let Ok(record) = ComponentRecord::read(data, component.as_str()) else { return false };
    let Ok(slots) = slots.component(component.as_str()) else { return false };
    let mut vouched_for = slots.slots();
    vouched_for.retain(|slot| record.version(slot.tree).is_some_and(|version| !version.is_limited));
    vouched_for.iter().flat_map(|slot| in_slot(slot, &record)).any(|binding| binding.id() == envelope)
}
