//! The operator's commands: their arguments, questions and output, in one file or folder each. The crate `operations`
//! does the work.
//!
//! [`run`] hands a [`Verb`] to its command. One that changes the fleet turns its arguments into an `Operation`, and gives
//! that to `operate::run`, which shows the plan, asks and applies it. The command's `operate::Command` says how its plan
//! and outcome look. One that only reads calls a function of `operations`, and renders the result. [`options`] has what
//! several commands take.
//!
//! # Invariants
//! - **Every command and option in `agent/src/released_commands.txt` must still parse.** Rename with a hidden `alias`.
//! - **This crate compiles for macOS.**
//!
//! # What is deliberately absent
//! No command decides what happens to a fleet, since the console and the web page could then decide otherwise.

mod access;
mod busy;
mod component;
mod console;
mod control_bridge;
mod definition_lines;
mod deploy;
mod doctor;
mod fleet;
mod following;
mod history;
mod identity;
mod incident;
mod init;
mod logs;
mod maintenance;
mod notifications;
mod operate;
pub mod options;
mod pin;
mod recovery_key;
mod release;
mod reload;
mod replicas;
mod rollback;
mod rollout;
mod saving;
mod settings;
mod snapshot;
pub mod status;
mod unattended;
mod web;

use std::process::ExitCode;

use clap::Subcommand;
use groundswell_operations::context::Context;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::Screen;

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
    #[command(subcommand)]
    Env(deploy::variables::EnvVerb),
    Logs(logs::LogsArgs),
    Run(access::run::RunCommandArgs),
    Forward(access::forward::ForwardArgs),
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

pub fn run(verb: Verb, context: &Context, screen: Screen) -> Result<ExitCode, Problem> {
    let outcome = dispatch(verb, context, screen);
    // Keys may have changed, by this command or by hand. `swell doctor` reports a failure.
    let _ = context.safeguard_keys();
    outcome.map_err(|error| context.with_way_to_deleted_keys(error))
}

fn dispatch(verb: Verb, context: &Context, screen: Screen) -> Result<ExitCode, Problem> {
    let answer = match verb {
        Verb::Init(args) => init::run(args, context, screen)?,
        Verb::Deploy(args) => deploy::run(&args, context, screen)?,
        Verb::Fleet(verb) => return fleet::run(verb, context, screen),
        Verb::Config(verb) => settings::config::run(verb, context, screen)?,
        Verb::Secret(verb) => settings::secret::run(verb, context, screen)?,
        Verb::Flag(verb) => settings::flag::run(verb, context, screen)?,
        Verb::Env(verb) => deploy::variables::run(&verb, context, screen)?,
        Verb::Identity(args) => identity::run(&args, context, screen)?,
        Verb::Busy(args) => busy::run(&args, context)?,
        Verb::Reload(_) => reload::run(context, screen)?,
        Verb::Maintenance(verb) => maintenance::run(verb, context, screen)?,
        Verb::Release(verb) => release::run(verb, context, screen)?,
        Verb::Status(args) => status::run(&args, context, screen)?,
        Verb::Doctor(args) => doctor::run(&args, context, screen)?,
        Verb::Rollout(verb) => rollout::run(verb, context, screen)?,
        Verb::Rollback(args) => rollback::run(args, context, screen)?,
        Verb::Pin(args) => pin::pin(args, context, screen)?,
        Verb::Unpin(args) => pin::unpin(args, context, screen)?,
        Verb::Pins(args) => pin::list::run(&args, context, screen)?,
        Verb::Snapshot(verb) => snapshot::run(verb, context, screen)?,
        Verb::Notifications(args) => notifications::run(&args, context, screen)?,
        Verb::Incident(args) => incident::run(args, context, screen)?,
        Verb::Logs(args) => return logs::run(args, context, screen),
        Verb::Run(args) => return access::run::run(&args, context),
        Verb::Forward(args) => return access::forward::run(&args, context, screen),
        Verb::ControlBridge => return control_bridge::run(context),
        Verb::Component(verb) => return component::run(verb, context, screen),
        Verb::Web(args) => return web::run(&args, context, screen),
        Verb::History(args) => return history::run(&args, context, screen),
        Verb::Console(args) => return console::run(&args, context),
    };
    screen.print(&answer)
}
