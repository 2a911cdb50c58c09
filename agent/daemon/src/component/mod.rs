//! One component on this machine.

pub mod api;
pub mod diff;
pub mod keep;
pub mod logs;
pub mod record;
pub mod versions;
