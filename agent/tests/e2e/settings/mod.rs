//! Settings, secrets, encrypted releases and feature flags, on fleets of real agents and with real servers.

mod commands;
mod encrypted;
mod flags;
mod going_back;
mod listeners;
mod nginx;
mod secrets;
pub(crate) mod steps;
