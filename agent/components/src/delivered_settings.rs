//! Which settings and secrets a service's processes were given.

use std::collections::BTreeMap;
use std::sync::Arc;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_protocol::trust::names::ComponentName;

use crate::error::WorkError;
use crate::installation::Installation;
use crate::offer::Offer;
use crate::version::Version;

/// By the service's version and the name of the settings.
#[derive(Default)]
pub(crate) struct DeliveredSettings(BTreeMap<(Digest, ComponentName), Arc<Offer>>);

impl DeliveredSettings {
    /// Returns what that version had before.
    pub(crate) fn replace(&mut self, tree: Digest, offer: &Arc<Offer>) -> Option<Arc<Offer>> {
        self.0.insert((tree, offer.component.clone()), Arc::clone(offer))
    }

    /// Call before new processes start. Notes what they get.
    pub(crate) async fn record_start(
        &mut self,
        installed: &mut Installation,
        version: &Version,
    ) -> Result<(), WorkError> {
        let trees = installed.trees_in_use();
        self.0.retain(|(tree, _), _| trees.contains(tree));
        for name in &version.definition.config {
            installed.as_reader().keep_links_of(&trees, name);
            let Some(offer) = installed.as_reader().offer_for(version.tree, name) else { continue };
            check_readable(version, &offer).map_err(WorkError::Blocked)?;
            note_secrets(installed, version, &offer, None, &secrets_from(&offer, version)).await;
            self.replace(version.tree, &offer);
        }
        Ok(())
    }
}

/// The names of a service's secrets that come from these settings.
pub(crate) fn secrets_from<'a>(offer: &Offer, version: &'a Version) -> Vec<&'a str> {
    let link = version.links.secrets(&offer.component);
    let own = version.base.secrets.iter().filter(|(_, path)| path.starts_with(&link));
    own.map(|(name, _)| name.as_str()).collect()
}

/// Notes the `given` secrets, and those in files that have changed.
pub(crate) async fn note_secrets(
    installed: &mut Installation,
    version: &Version,
    offer: &Offer,
    had: Option<&Offer>,
    given: &[&str],
) {
    let is_new = |name: &str| {
        had.and_then(|had| had.secrets.get(name)).is_none_or(|old| old.digest != offer.secrets[name].digest)
    };
    let names: Vec<String> = offer
        .secrets
        .iter()
        .filter(|(name, secret)| given.contains(&name.as_str()) || secret.is_in_files && is_new(name))
        .map(|(name, secret)| format!("{name} (value {:.8})", secret.about.id))
        .collect();
    for some in names.chunks(8) {
        let what = format!("version {} was given {} from {offer:?}", version.name, some.join(", "));
        installed.note(ServiceStep::Secret, what).await;
    }
}

pub(crate) fn check_readable(version: &Version, offer: &Offer) -> Result<(), String> {
    let (Some(account), Some(file)) = (&version.base.account, &offer.private_file) else { return Ok(()) };
    if account.can_read(&offer.files.join(file)) {
        return Ok(());
    }
    Err(format!(
        "the user `{0}` may not read {file}, which holds a secret: write user = \"{0}\" in the component.toml of {1}",
        account.name(),
        offer.component
    ))
}
