//! `swell config`, `swell secret` and `swell flag`: they edit a folder of settings, and publish it as a release.

pub mod config;
pub mod flag;
pub mod folder;
mod kill;
pub mod publish;
pub mod secret;
pub mod secret_value;
