//! Decides whether the proxy may retry a request on the old version when the version on trial fails it.

use std::collections::BTreeMap;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::lane::Lane;
use groundswell_protocol::trust::manifest::{ComponentKind, Manifest};

use crate::drivers::Site;
use crate::version::Version;

pub(super) fn is_urgent(manifest: &Manifest) -> bool {
    manifest.kind == ComponentKind::SecurityPatch || manifest.plan.lane == Lane::Critical
}

/// Whether retries are allowed. They are not if the point of the release may be that the old version answers nobody any
/// more: if it is urgent, or changes a secret.
pub(super) fn is_allowed(site: &Site<'_>, version: &Version, manifest: &Manifest) -> bool {
    if manifest.rolls_back || is_urgent(manifest) || !version.definition.retries_on_old {
        return false;
    }

    let installed = site.installed();
    let old = match installed.current() {
        Some(current) if current != version.tree => Some(current),
        _ => installed.version_before(version.tree),
    };
    old.is_some_and(|old| secrets_of(site, old) == secrets_of(site, version.tree))
}

/// Returns a version's secrets by name, with the digests of those that come from settings. The machine's own are the
/// same for every version.
fn secrets_of(site: &Site<'_>, tree: Digest) -> BTreeMap<String, Option<Digest>> {
    let installed = site.installed();
    let definition = installed.definition_of(tree);
    let mut secrets: BTreeMap<_, _> =
        definition.all_secrets().into_iter().map(|name| (name.to_owned(), None)).collect();

    for settings in &definition.config {
        let Some(offer) = installed.as_reader().offer_for(tree, settings) else { continue };
        for (name, secret) in &offer.secrets {
            secrets.insert(name.clone(), Some(secret.digest));
        }
    }
    secrets
}
