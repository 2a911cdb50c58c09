//! Backups in S3-compatible storage. The storage sees only times and sizes, and whether a backup has gaps.
//!
//! Each sender writes a *series* of its own, with its own key. So no new machine replaces or ages out what a lost one has
//! sent. No object of a backup is ever changed, and sending needs no right to delete.
//!
//! | object | holds |
//! |---|---|
//! | `SERIES/TIME-SIZE-HASH.pack` | a few megabytes of *items*: blobs of releases, and objects of copies of state |
//! | `SERIES/TIME-SIZE-HASH.index` | the names of that pack's items, written after it |
//! | `backups/TIME-SERIES-whole`, or `-gaps` | one backup's *record*, written last: a half-written backup has none |
//!
//! | module | job |
//! |---|---|
//! | `bucket` | makes the requests |
//! | `series` | names, encrypts and reads objects |
//! | `writer`, `reader` | send a backup; choose one, and read a copy or all of it |
//! | `retention` | removes old backups |

mod bucket;
mod reader;
mod retention;
mod series;
mod writer;

pub use self::bucket::Bucket;
pub use self::reader::{Extent, Reader, StoredBackup};
pub use self::retention::prune_all;
pub use self::series::{RecordName, Series};
pub use self::writer::Writer;
