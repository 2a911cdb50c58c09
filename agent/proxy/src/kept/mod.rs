//! Keeps the hashed files of a service's versions for a day, for the pages that were loaded from them.
//!
//! **Nothing is served from a version's folder.** Only the program knows which of its files are public, and under which
//! paths. So the agent asks it for each, as a stranger would (`search`, `collecting`), and keeps the answers (`store`).
//! A proxy uses one when its own program says that it has no such file.

mod collecting;
mod search;
mod store;
#[cfg(test)]
mod tests;

pub use self::collecting::{Source, collect};
pub use self::search::Root;
pub(crate) use self::store::Reader;
pub use self::store::{RENEW_EVERY, Store};
