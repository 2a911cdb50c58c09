//! Fleets and releases for this crate's tests.

use std::sync::{Arc, LazyLock};

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::manifest::{Manifest, ReleaseOrder, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::Definition;
use groundswell_release::rollback::PastRelease;
use groundswell_release::testing::{enrolment, released, small_fleet};

use crate::fleet::Fleet;
use crate::release::{Release, Stage};

pub(crate) static SAMPLE: LazyLock<PastRelease> = LazyLock::new(|| {
    let (keys, bundle) = small_fleet();
    PastRelease::of(released(&bundle, "web", &keys.release).1, &bundle).unwrap()
});

pub(crate) fn name(text: &str) -> ComponentName {
    ComponentName::new(text).unwrap()
}

/// Returns a fleet with one machine for each entry, in that environment.
pub(crate) fn fleet(environments: &[&str]) -> Fleet {
    let mut machines = Vec::new();
    for (number, ring) in (1..).zip(environments) {
        machines.push(Enrolment { ring: (*ring).to_owned(), ..enrolment(number) });
    }
    Fleet::new(machines, [])
}

/// Returns a release that is done.
pub(crate) fn release(component: &str, sequence: u64, audience: &Select, definition: &str) -> Release {
    let parsed = Definition::parse(definition).unwrap();
    let id = Digest::of(format!("{component} {sequence} {audience:?}").as_bytes());
    let manifest = Manifest {
        component: name(component),
        kind: parsed.kind.unwrap_or(SAMPLE.manifest.kind),
        version: sequence.to_string(),
        order: ReleaseOrder { epoch: 0, sequence },
        tree: id,
        select: audience.clone(),
        definition: Some(definition.to_owned()),
        removes: parsed.is_removal(),
        ..Manifest::clone(&SAMPLE.manifest)
    };
    Release::new(RolloutId(id), Arc::new(manifest), Stage::Done)
}
