//! What is done to a component on its machines. Its replicas are in [`crate::replicas`].

pub mod actions;
pub mod as_is;
pub mod check;
pub mod clean;
pub(crate) mod effects;
pub mod logs;
pub mod task;
