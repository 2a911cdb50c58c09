//! One component on this machine.

pub mod api;
pub mod keep;
pub mod record;
