//! The operator's commands, one file or folder each. They reach an agent only by the control API.
//!
//! [`run`] hands a [`Verb`] to its command. A command takes its parsed arguments and a [`Context`], calls the crate that
//! does the work, and returns a `CommandOutput` or a [`CliError`].
//!
//! # The way of `swell deploy`
//! It begins at `run` in `deploy/mod.rs`. A Compose project takes steps 1 to 4 from `run` in `deploy/compose.rs`.
//!
//! | step | file | function |
//! |---|---|---|
//! | 1. Find the fleet, an agent and the machines. | `deploy/session.rs` | `Session::open`, `Session::audience` |
//! | 2. Have the crate `project` make the files. | `deploy/mod.rs` | `DeployArgs::add_project` |
//! | 3. Leave out what the fleet has already. | `deploy/code.rs` | `Parts::add_project_output` |
//! | 4. Build an unsigned release of each part. | `release/build/mod.rs` | `build_release` |
//! | 5. Bundle the parts, and lead them through the rest. | `deploy/publication.rs` | `roll_out` |
//! | 6. Check them against the fleet. | `publishing/mod.rs` | `Publisher::check` |
//! | 7. Show what will change, before the operator agrees. | `deploy/overview.rs` | `describe` |
//! | 8. Sign the manifests. | `publishing/mod.rs` | `Publication::sign` |
//! | 9. Hand blobs and manifests to the agent. | `publishing/mod.rs` | `Publication::publish` |
//! | 10. Poll the agent until the rollout ends or waits. | `following/mod.rs` | `follow` |
//!
//! Step 9 ends in `Client::submit` of the crate `api`. From there the crate `daemon` carries the release on, with or
//! without this command. `release publish`, `config publish` and `rollback` go through `publishing` too, and
//! `publishing/procedure.rs` lists how the four differ.
//!
//! # Modules
//! | commands | what they are about |
//! |---|---|
//! | `init`, `deploy`, `release`, `rollback`, `settings` | releases of code, configuration, secrets and flags |
//! | `rollout`, `pin` | steering and holding rollouts |
//! | `component`, `replicas`, `snapshot` | what runs, where, and its state |
//! | `maintenance`, `busy`, `reload`, `identity` | one machine |
//! | [`fleet`] | members, keys, the policy, and recovery |
//! | [`status`], `doctor`, `history`, `incident`, `notifications` | what goes on, and what has happened |
//! | `console`, [`web`], `operations` | the interactive views, and the commands that they run |
//!
//! | shared by commands | contents |
//! |---|---|
//! | [`context`] | the options of every command; the fleet directory, the agent and the keys |
//! | [`daemon`], `remote` | blocking calls to an agent, on this machine or over ssh |
//! | `catalog` | the releases that exist already: their sequences, audiences and files |
//! | `publishing` | the one path of a release into the fleet: check, sign, publish, follow |
//! | `following` | a rollout's progress and outcome |
//! | [`members`], `agents` | machines by name, and by the version of their agent |
//! | `operator`, `orders` | what an operator signs besides releases |
//! | `options`, `local_bundle`, `secrets_key` | options that several commands take |
//!
//! # What is deliberately absent
//! Nothing here runs an agent or decides a rollout. Building a project is in the crate `project`, the formats of
//! releases in `release`, and output, questions and exit codes in `terminal`.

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
mod local_bundle;
mod maintenance;
pub mod members;
pub mod new_file;
mod notifications;
mod operations;
mod operator;
mod options;
mod orders;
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

use std::process::ExitCode;

use clap::Subcommand;

pub use groundswell_terminal::failure::CliError;

use crate::context::Context;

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
