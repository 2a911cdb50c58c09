//! Whether the old version may answer the requests that a version on trial fails.

use std::collections::BTreeMap;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::lane::Lane;
use groundswell_protocol::trust::manifest::{ComponentKind, Manifest};

use crate::drivers::Site;
use crate::version::Version;

/// Not if the point of the release may be that the old version answers nobody any more.
pub(super) fn is_allowed(site: &Site<'_>, version: &Version, manifest: &Manifest) -> bool {
    let is_urgent = manifest.rolls_back
        || manifest.kind == ComponentKind::SecurityPatch
        || manifest.plan.lane == Lane::Critical;
    let installed = site.installed();
    let old =
        installed.current().filter(|tree| *tree != version.tree).or(installed.version_before(version.tree));
    version.definition.retries_on_old
        && !is_urgent
        && old.is_some_and(|old| secrets_of(site, old) == secrets_of(site, version.tree))
}

/// By name, with the digests of those that come from settings. The machine's own are the same for every version.
fn secrets_of(site: &Site<'_>, tree: Digest) -> BTreeMap<String, Option<Digest>> {
    let installed = site.installed();
    let definition = installed.definition_of(tree);
    let mut all: BTreeMap<_, _> =
        definition.all_secrets().into_iter().map(|name| (name.to_owned(), None)).collect();
    for offer in definition.config.iter().filter_map(|name| installed.as_reader().offer_for(tree, name)) {
        all.extend(offer.secrets.iter().map(|(name, secret)| (name.clone(), Some(secret.digest))));
    }
    all
}
