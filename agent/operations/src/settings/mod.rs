//! Edits a folder of settings, secrets and flags, and publishes it as a release.

pub mod config;
pub mod flag;
pub mod folder;
pub mod kill;
pub mod publish;
pub mod secret;
