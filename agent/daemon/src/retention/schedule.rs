//! Schedules garbage collection: after a release ends, when one does not fit on the disk, and now and then.

use std::time::{Duration, Instant};

use groundswell_api::versions::CleanRequest;
use groundswell_protocol::node::Event;
use groundswell_protocol::node::event::Stage;
use groundswell_storage::store::blobs::StoreError;

/// Lets one clean-up cover related events, such as the votes and the revert after a failure.
const CLEAN_UP_DELAY: Duration = Duration::from_secs(1);
/// Versions grow too old without any event.
const CLEAN_UP_INTERVAL: Duration = Duration::from_secs(600);

/// What had no room for a release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shortage {
    Disk,
    /// The blob store has reached `store_bytes_max`.
    StoreLimit,
}

impl Shortage {
    pub(crate) fn of(error: &StoreError) -> Option<Self> {
        match error {
            StoreError::DiskFull { .. } => Some(Self::Disk),
            StoreError::Quota { .. } => Some(Self::StoreLimit),
            _ => None,
        }
    }

    /// Returns the clean-up that makes room.
    pub(crate) fn remedy(self) -> CleanRequest {
        match self {
            // Old versions give way to the new one.
            Self::Disk => CleanRequest { versions: Some(0), ..CleanRequest::default() },
            // Removing them would not help, since slots do not count towards the store's limit.
            Self::StoreLimit => CleanRequest::default(),
        }
    }
}

/// When to clean up next, and how much.
#[derive(Debug)]
pub(crate) struct Schedule {
    due: Instant,
    request: CleanRequest,
    has_shortage: bool,
}

impl Schedule {
    /// Starts out scheduled: a release may have ended while no agent ran.
    pub(crate) fn at_start() -> Self {
        Self { due: Instant::now() + CLEAN_UP_DELAY, request: CleanRequest::default(), has_shortage: false }
    }

    pub(crate) fn clean_soon(&mut self) {
        self.due = self.due.min(Instant::now() + CLEAN_UP_DELAY);
    }

    /// Makes room before the core retries a release that did not fit.
    pub(crate) fn make_room(&mut self, shortage: Shortage) {
        self.due = Instant::now();
        self.request = shortage.remedy();
        self.has_shortage = true;
    }

    /// Returns whether a release has found no room since the last call.
    pub(super) fn take_shortage(&mut self) -> bool {
        std::mem::take(&mut self.has_shortage)
    }

    /// Schedules a clean-up if the event may have left garbage.
    pub(crate) fn observe(&mut self, event: &Event) {
        // A clean-up also begins to fetch what this machine keeps of a done release, whose own machine may fail soon.
        if matches!(
            event,
            Event::Done { .. }
                | Event::Stopped { .. }
                | Event::Stage {
                    to: Stage::Failed | Stage::Reverted | Stage::Skipped | Stage::Confirmed,
                    ..
                }
        ) {
            self.clean_soon();
        }
    }

    /// Returns the clean-up that is due, and schedules the next.
    pub(crate) fn take_due(&mut self, now: Instant) -> Option<CleanRequest> {
        if now < self.due {
            return None;
        }
        self.due = now + CLEAN_UP_INTERVAL;
        Some(std::mem::take(&mut self.request))
    }
}

#[cfg(test)]
mod tests {

    use groundswell_protocol::node::DriverError;

    use super::*;
    use crate::staging::StagingError;

    #[test]
    fn only_a_full_disk_costs_old_versions_and_the_rule_applies_again_later() {
        for (error, versions) in [
            (StagingError::from(DriverError::NoSpace("the disk is full".to_owned())), Some(0)),
            (StoreError::Quota { needed: 1, total: 1, limit: 1 }.into(), None),
            (DriverError::Refused("it is stopped".to_owned()).into(), None),
        ] {
            let mut clean_up = Schedule::at_start();
            if let Some(shortage) = error.shortage {
                clean_up.make_room(shortage);
            }
            let soon = Instant::now() + CLEAN_UP_DELAY;
            assert_eq!(clean_up.take_due(soon).expect("due").versions, versions);
            assert_eq!(clean_up.take_due(soon), None);
            assert_eq!(clean_up.take_due(soon + CLEAN_UP_INTERVAL), Some(CleanRequest::default()));
        }
    }
}
