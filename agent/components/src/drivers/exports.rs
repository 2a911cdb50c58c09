//! Publishes what others read of a component: its settings to the services, and its flags to the flag server.

use std::sync::Arc;

use crate::flags::{Flags, VersionedFlags};
use crate::installation::Installation;
use crate::offer::{KeptOffers, Offer};

pub(super) struct Exports {
    flags: Arc<Flags>,
}

impl Exports {
    pub(super) fn new(flags: Arc<Flags>) -> Self {
        Self { flags }
    }

    pub(super) fn serves_flags(&self) -> bool {
        self.flags.listen().is_some()
    }

    /// Publishes `offer`, and announces that the files are in place. Call it once the link `current` is right.
    pub(super) fn set(&self, installed: &Installation, offer: Option<Arc<Offer>>, kept: KeptOffers) {
        let component = &installed.config().name;
        if let Some(offer) = &offer
            && let Some(set) = &offer.flags
        {
            self.flags
                .insert(component, VersionedFlags { version: offer.version.clone(), set: Arc::clone(set) });
        } else {
            self.flags.remove(component);
        }

        installed.outbox().update(|status| {
            status.offer = offer;
            status.kept = kept;
            status.has_files = true;
        });
    }
}
