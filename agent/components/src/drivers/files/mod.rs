//! The driver for files as they were released: it points the link `current` at the version's slot.
//!
//! All kinds have this, except settings, whose files each machine makes for itself.

use async_trait::async_trait;
use groundswell_release::definition::Definition;

use super::exports::Exports;
use super::{Driver, Observer, Site};
use crate::error::WorkError;
use crate::links::Links;
use crate::offer::KeptOffers;
use crate::record::SwitchRecord;
use crate::version::Version;

pub(super) struct Files {
    exports: Exports,
}

impl Files {
    pub(super) fn new(exports: Exports) -> Self {
        Self { exports }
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
        _: SwitchRecord,
    ) -> Result<(), WorkError> {
        let installed = site.installed();
        let links = Links::shared(installed.data());
        if let Err(error) = links.point(&installed.config().name, &version.base.slot, None) {
            // A full disk must not keep a service from running.
            tracing::warn!(component = installed.name(), "its link `current` cannot be made: {error}.");
        }
        self.exports.set(installed, None, KeptOffers::new());
        Ok(())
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
