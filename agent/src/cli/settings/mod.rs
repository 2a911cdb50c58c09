//! `swell config`, `swell secret` and `swell flag`: they edit a folder of settings, and publish it as a release.

pub(super) mod config;
pub(super) mod flag;
pub(super) mod folder;
mod kill;
mod publish;
pub(super) mod secret;
mod waiting;
