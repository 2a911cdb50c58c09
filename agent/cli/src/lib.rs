//! The operator's commands, one file or folder each. They reach an agent only by the control API.
//!
//! A command takes its parsed arguments, calls the crate that does the work, and returns a `CommandOutput` or a
//! [`CliError`].

mod agents;
mod busy;
mod catalog;
mod component;
mod component_notes;
mod console;
pub mod context;
mod copies;
pub mod daemon;
mod deploy;
mod doctor;
pub mod fleet;
mod following;
mod history;
mod identity;
mod incident;
mod init;
mod maintenance;
pub mod members;
pub mod new_file;
mod notifications;
mod operations;
mod operator;
mod options;
mod orders;
mod own_bundle;
pub mod picture;
mod pin;
mod publishing;
mod release;
mod reload;
mod remote;
mod replicas;
mod rollback;
mod rollout;
mod secrets_key;
mod settings;
mod snapshot;
pub mod status;
pub mod web;

use crate::context::Context;
use std::process::ExitCode;

use clap::Subcommand;

pub use groundswell_terminal::failure::{CliError, Code};

#[derive(Subcommand, Debug)]
pub enum Verb {
    Init(init::InitArgs),
    Deploy(Box<deploy::DeployArgs>),
    #[command(subcommand)]
    Fleet(fleet::FleetVerb),
    Identity(identity::IdentityArgs),
    #[command(subcommand)]
    Release(release::ReleaseVerb),
    Status(status::StatusArgs),
    Doctor(doctor::DoctorArgs),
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
    Busy(busy::BusyArgs),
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
    Console(console::ConsoleArgs),
    Web(web::WebArgs),
    History(history::HistoryArgs),
    Notifications(notifications::NotificationsArgs),
    Incident(incident::IncidentArgs),
    /// Serves `--agent ssh://`, whose ssh starts it
    #[command(hide = true)]
    ControlBridge,
}

pub fn run(verb: Verb, context: &Context) -> Result<ExitCode, CliError> {
    let answer = match verb {
        Verb::Init(args) => init::run(&args, context)?,
        Verb::Deploy(args) => return deploy::run(&args, context),
        Verb::Fleet(verb) => fleet::run(verb, context)?,
        Verb::Config(verb) => settings::config::run(verb, context)?,
        Verb::Secret(verb) => settings::secret::run(verb, context)?,
        Verb::Flag(verb) => settings::flag::run(verb, context)?,
        Verb::Identity(args) => identity::run(&args, context)?,
        Verb::Busy(args) => busy::run(&args, context)?,
        Verb::Reload(_) => reload::run(context)?,
        Verb::Maintenance(verb) => maintenance::run(verb, context)?,
        Verb::Release(verb) => release::run(verb, context)?,
        Verb::Status(args) => status::run(&args, context)?,
        Verb::Doctor(args) => doctor::run(&args, context)?,
        Verb::Rollout(verb) => return rollout::run(verb, context),
        Verb::Rollback(args) => rollback::run(&args, context)?,
        Verb::Pin(args) => pin::pin(&args, context)?,
        Verb::Unpin(args) => pin::unpin(&args, context)?,
        Verb::Pins(args) => pin::list::run(&args, context)?,
        Verb::Snapshot(verb) => snapshot::run(verb, context)?,
        Verb::Notifications(args) => notifications::run(&args, context)?,
        Verb::Incident(args) => incident::run(&args, context)?,
        Verb::Logs(args) => return component::logs::run(&args, context),
        Verb::ControlBridge => return remote::bridge::run(&context::local_socket(context)),
        Verb::Component(verb) => return component::run(verb, context),
        Verb::Web(args) => return web::run(&args, context),
        Verb::History(args) => return history::run(&args, context),
        Verb::Console(args) => return console::run(&args, context),
    };
    context.screen.print(&answer)
}
