//! Why a fetch or a build has failed.

use groundswell_protocol::node::DriverError;
use groundswell_storage::slots::{SlotError, StageError};
use groundswell_storage::store::blobs::StoreError;

use crate::retention::Shortage;

/// The error for the core, and what the clean-up must know about it.
#[derive(Clone, Debug)]
pub(crate) struct StagingError {
    cause: DriverError,
    /// What had no room. To the core, a full disk and a full store are both `NoSpace`.
    pub(crate) shortage: Option<Shortage>,
}

impl StagingError {
    pub(super) fn local(why: impl Into<String>) -> Self {
        DriverError::Local(why.into()).into()
    }

    pub(crate) fn words(&self) -> &str {
        self.cause.words()
    }
}

impl From<StoreError> for StagingError {
    fn from(error: StoreError) -> Self {
        match Shortage::of(&error) {
            Some(shortage) => {
                Self { cause: DriverError::NoSpace(error.to_string()), shortage: Some(shortage) }
            }
            None => Self::local(error.to_string()),
        }
    }
}

/// Only the store has a limit of its own, so any other lack of space is the disk's.
impl From<DriverError> for StagingError {
    fn from(cause: DriverError) -> Self {
        let shortage = matches!(cause, DriverError::NoSpace(_)).then_some(Shortage::Disk);
        Self { cause, shortage }
    }
}

impl From<SlotError> for StagingError {
    fn from(error: SlotError) -> Self {
        error.to_driver_error().into()
    }
}

impl From<StageError> for StagingError {
    fn from(error: StageError) -> Self {
        error.to_driver_error().into()
    }
}

impl From<StagingError> for DriverError {
    fn from(error: StagingError) -> Self {
        error.cause
    }
}
