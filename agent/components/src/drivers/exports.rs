//! What a component shows to those that read it: its offer of settings, if it has one, and the flags in that.

use std::sync::Arc;

use crate::flags::Flags;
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

    /// Call once the link `current` is right.
    pub(super) fn set(&self, installed: &Installation, offer: Option<Arc<Offer>>, kept: KeptOffers) {
        let flags = offer.as_ref().and_then(|offer| Some((offer.version.clone(), offer.flags.clone()?)));
        self.flags.set(&installed.config().name, flags);
        installed
            .outbox()
            .update(|status| (status.offer, status.kept, status.has_files) = (offer, kept, true));
    }
}
