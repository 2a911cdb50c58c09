//! Properties that deltas of every format must have, tested through the public API.

mod formats;
#[cfg(feature = "all-formats")]
mod golden;
mod hostile;
mod modes;
#[path = "../support/pairs.rs"]
mod pairs;
mod round_trip;
