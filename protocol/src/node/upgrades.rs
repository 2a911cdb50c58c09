//! A machine's part in an [upgrade](crate::trust::manifest::Manifest::is_upgrade), which is a rollout with no way back.
//!
//! - One machine that fails or does not come back stops it (`rollout/view.rs`).
//! - Its lease is [endless](crate::lease::Claim::is_endless), so a harmed machine keeps further upgrades from the others.
//! - Replicas start elsewhere too, but stay installed here to judge it (`replicas.rs`).
//! - A machine with nothing to do is no evidence, and takes neither a lease nor a place in a wave.

use wincode::{SchemaRead, SchemaWrite};

use super::Node;
use crate::identity::NodeId;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum UpgradePhase {
    #[default]
    None,
    /// The machine is being upgraded, or has not been healthy since.
    OutOfService,
    /// It has clients again.
    OnTrial,
}

impl Node {
    /// Returns the machines to which this grantor has given a place for an upgrade.
    pub fn upgrade_places(&self) -> Vec<NodeId> {
        self.book.holders().filter(|(_, entry)| entry.is_endless()).map(|(node, _)| *node).collect()
    }

    /// Tells the book from when on endless leases belong to an upgrade that is under way.
    pub(super) fn note_upgrades_in_book(&mut self) {
        let upgrades = self.rollouts.unfinished().filter(|rollout| rollout.manifest.is_upgrade());
        self.book.upgrading_since = upgrades.map(|rollout| rollout.timers.since).min();
    }
}
