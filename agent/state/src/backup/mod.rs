//! Backups: the fleet's documents, its releases and copies of its state, outside the fleet. All methods block.
//!
//! | module | job |
//! |---|---|
//! | `folder` | a backup on a disk |
//! | [`s3`] | backups in S3-compatible storage |
//! | [`freshness`] | whether a saved copy counts as a backup of its state |

mod error;
mod folder;
pub mod freshness;
pub mod s3;
#[cfg(test)]
mod tests;

pub use error::{AttemptError, BackupError, BucketFault, FolderFault};
pub use folder::{BackupFolder, Contents, SavedOrders, SavedRelease};
