//! What an agent keeps on its disk.
//!
//! | module | job |
//! |---|---|
//! | [`access`] | the permissions of the data folder |
//! | [`store`] | content-addressed blobs, and the journal of the core's records |
//! | [`slots`] | a directory for each version, and the switch between them |
//! | [`archive`] | the signed manifests of past releases |
//! | [`snapshots`] | a component's state folders, as they were |
//! | [`copies`] | snapshots, encrypted, on other members |
//! | [`join_record`] | what `swell join` was told |
//! | [`leaving`] | the data folder of a machine that has left its fleet |

pub mod access;
pub mod archive;
pub mod copies;
pub mod join_record;
pub mod leaving;
mod listing;
pub mod slots;
pub mod snapshots;
pub mod store;
