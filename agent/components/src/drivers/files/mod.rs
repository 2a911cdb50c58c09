//! The driver for files as they were released: it points the link `current` at the version's slot.
//!
//! All kinds have this, except settings, whose files each machine makes for itself.

use async_trait::async_trait;
use groundswell_release::definition::Definition;
use tokio_util::sync::CancellationToken;

use super::exports::Exports;
use super::settings::hand_files_to_models;
use super::{Driver, Observer, Site};
use crate::error::WorkError;
use crate::links::Links;
use crate::offer::{Change, KeptOffers};
use crate::record::{SwitchRecord, SwitchStep};
use crate::version::Version;

pub(super) struct Files {
    exports: Exports,
    shutdown: CancellationToken,
}

impl Files {
    pub(super) fn new(exports: Exports, shutdown: CancellationToken) -> Self {
        Self { exports, shutdown }
    }
}

#[async_trait]
impl Driver for Files {
    fn handles(&self, definition: &Definition) -> bool {
        !definition.is_settings()
    }

    async fn start(
        &mut self,
        site: &mut Site<'_>,
        version: &Version,
        switch: SwitchRecord,
    ) -> Result<(), WorkError> {
        let installed = site.installed();
        let links = Links::shared(installed.data());
        if let Err(error) = links.point(&installed.config().name, &version.base.slot, None) {
            // A full disk must not keep a service from running.
            tracing::warn!(component = installed.name(), "its link `current` cannot be made: {error}.");
        }
        self.exports.set(installed, None, KeptOffers::new());

        if switch.next == SwitchStep::Done || switch.from.is_none() || version.definition.is_removal() {
            return Ok(());
        }
        let taken = hand_files_to_models(installed, &self.shutdown, Change::of(switch)).await;
        site.tolerate(switch.purpose(), taken).await
    }

    async fn stop(&mut self, site: &mut Site<'_>) -> Result<(), WorkError> {
        let installed = site.installed();
        let links = Links::shared(installed.data());
        let name = &installed.config().name;
        for link in [links.files(name), links.secrets(name)] {
            // It may never have been made.
            let _ = std::fs::remove_file(link);
        }
        self.exports.set(installed, None, KeptOffers::new());
        Ok(())
    }
}

impl Observer for Files {}
