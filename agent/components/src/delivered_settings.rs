//! Remembers which settings a service's processes have, so that `reload` can tell what has changed. It also notes in
//! the history which secrets they were given.

use std::collections::BTreeMap;
use std::sync::Arc;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_protocol::trust::names::ComponentName;

use crate::error::WorkError;
use crate::installation::Installation;
use crate::offer::Offer;
use crate::unfit::Unfit;
use crate::version::Version;

const SECRETS_PER_NOTE: usize = 8;

/// The settings that were delivered, by the service's version and the name of the settings.
#[derive(Default)]
pub(crate) struct DeliveredSettings(BTreeMap<(Digest, ComponentName), Arc<Offer>>);

impl DeliveredSettings {
    /// Records that this version has `offer` now. Returns what it had before.
    pub(crate) fn replace(&mut self, tree: Digest, offer: &Arc<Offer>) -> Option<Arc<Offer>> {
        self.0.insert((tree, offer.component.clone()), Arc::clone(offer))
    }

    /// Links, checks and records all settings of a version whose processes are about to start.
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
            check_readable(version, &offer)?;
            note_secrets(installed, version, &offer, None, &secrets_from(&offer, version)).await;
            self.replace(version.tree, &offer);
        }

        let Some(source) = &version.variables_source else { return Ok(()) };
        let Some(offer) = installed.as_reader().offer_for(version.tree, source) else { return Ok(()) };
        let names: Vec<&str> = version.application_variables.secrets.keys().map(String::as_str).collect();
        note_secrets(installed, version, &offer, None, &names).await;
        Ok(())
    }
}

/// Returns the names of a service's secrets that come from these settings.
pub(crate) fn secrets_from<'a>(offer: &Offer, version: &'a Version) -> Vec<&'a str> {
    let link = version.links.secrets(&offer.component);
    let linked = version.base.secrets.iter().filter(|(_, path)| path.starts_with(&link));
    linked.map(|(name, _)| name.as_str()).collect()
}

/// Notes in the history the secrets that were `delivered` by name, and those within files that have changed.
pub(crate) async fn note_secrets(
    installed: &mut Installation,
    version: &Version,
    offer: &Offer,
    previous: Option<&Offer>,
    delivered: &[&str],
) {
    let mut names = Vec::new();
    for (name, secret) in &offer.secrets {
        let old = previous.and_then(|previous| previous.secrets.get(name));
        let has_changed = old.is_none_or(|old| old.digest != secret.digest);
        if delivered.contains(&name.as_str()) || (secret.is_in_files && has_changed) {
            names.push(format!("{name} (value {:.8})", secret.about.id));
        }
    }

    for batch in names.chunks(SECRETS_PER_NOTE) {
        let what = format!("version {} was given {} from {offer:?}", version.name, batch.join(", "));
        installed.note(ServiceStep::Secret, what).await;
    }
}

/// Checks that the service's user may read those files of the settings that hold a secret.
pub(crate) fn check_readable(version: &Version, offer: &Offer) -> Result<(), Unfit> {
    let Some(account) = &version.base.account else { return Ok(()) };
    let Some(file) = &offer.private_file else { return Ok(()) };
    if account.can_read(&offer.files.join(file)) {
        return Ok(());
    }
    Err(Unfit::SecretUnreadable {
        user: account.name().to_owned(),
        file: file.clone(),
        settings: offer.component.clone(),
    })
}
