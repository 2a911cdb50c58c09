//! The operator's commands, one file or folder each, and the [`console`]. They reach an agent only by the control API.
//!
//! A command takes its parsed arguments, calls the crate that does the work, and returns a [`screen::CommandOutput`] or a
//! [`CliError`].

mod agents;
pub mod clock;
mod component;
pub mod console;
mod copies;
pub mod daemon;
pub mod failure;
pub mod fleet;
mod history;
mod identity;
mod incident;
mod maintenance;
pub mod members;
mod names;
pub mod new_file;
mod notifications;
mod operator;
mod own_bundle;
pub mod picture;
mod pin;
pub mod progress;
pub mod prompt;
mod release;
mod reload;
mod remote;
mod rollback;
mod rollout;
pub mod runtime;
pub mod screen;
mod secrets_key;
mod settings;
mod signers;
mod snapshot;
pub mod status;
pub mod web;

use std::process::ExitCode;

use clap::Subcommand;

pub use failure::{CliError, Code};
use screen::Screen;

#[derive(Subcommand, Debug)]
pub enum Verb {
    #[command(subcommand)]
    Fleet(fleet::FleetVerb),
    Identity(identity::IdentityArgs),
    #[command(subcommand)]
    Release(release::ReleaseVerb),
    Status(status::StatusArgs),
    #[command(subcommand)]
    Component(component::ComponentVerb),
    #[command(subcommand)]
    Config(settings::config::ConfigVerb),
    #[command(subcommand)]
    Secret(settings::secret::SecretVerb),
    #[command(subcommand)]
    Flag(settings::flag::FlagVerb),
    Logs(component::logs::LogsArgs),
    Reload(reload::ReloadArgs),
    #[command(subcommand)]
    Maintenance(maintenance::MaintenanceVerb),
    #[command(subcommand)]
    Rollout(rollout::RolloutVerb),
    Rollback(rollback::RollbackArgs),
    Pin(pin::PinArgs),
    Unpin(pin::UnpinArgs),
    Pins(pin::list::PinsArgs),
    #[command(subcommand)]
    Snapshot(snapshot::SnapshotVerb),
    Console(console::command::ConsoleArgs),
    Web(web::WebArgs),
    History(history::HistoryArgs),
    Notifications(notifications::NotificationsArgs),
    Incident(incident::IncidentArgs),
    #[command(hide = true)]
    ControlBridge(remote::bridge::BridgeArgs),
}

pub fn run(verb: Verb, screen: Screen) -> Result<ExitCode, CliError> {
    let answer = match verb {
        Verb::Fleet(verb) => fleet::run(verb, screen)?,
        Verb::Config(verb) => settings::config::run(verb, screen)?,
        Verb::Secret(verb) => settings::secret::run(verb, screen)?,
        Verb::Flag(verb) => settings::flag::run(verb, screen)?,
        Verb::Identity(args) => identity::run(&args, screen)?,
        Verb::Reload(args) => reload::run(&args, screen)?,
        Verb::Maintenance(verb) => maintenance::run(verb, screen)?,
        Verb::Release(verb) => release::run(verb, screen)?,
        Verb::Status(args) => status::run(&args, screen)?,
        Verb::Rollout(verb) => rollout::run(verb, screen)?,
        Verb::Rollback(args) => rollback::run(&args, screen)?,
        Verb::Pin(args) => pin::pin(&args, screen)?,
        Verb::Unpin(args) => pin::unpin(&args, screen)?,
        Verb::Pins(args) => pin::list::run(&args, screen)?,
        Verb::Snapshot(verb) => snapshot::run(verb, screen)?,
        Verb::Notifications(args) => notifications::run(&args, screen)?,
        Verb::Incident(args) => incident::run(&args, screen)?,
        Verb::Logs(args) => return component::logs::run(&args, screen),
        Verb::ControlBridge(args) => return remote::bridge::run(&args),
        Verb::Component(verb) => return component::run(verb, screen),
        Verb::Web(args) => return web::run(&args, screen),
        Verb::History(args) => return history::run(&args, screen),
        Verb::Console(args) => return console::command::run(&args),
    };
    screen.print(&answer)
}
