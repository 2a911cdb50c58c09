//! `swell config`, `swell secret` and `swell flag`: they edit a folder of settings, and publish it as a release.

pub(crate) mod config;
pub(crate) mod flag;
pub(crate) mod folder;
mod kill;
pub(crate) mod publish;
pub(crate) mod secret;
pub(crate) mod secret_value;
