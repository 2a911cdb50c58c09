//! `swell fleet`: manages membership, keys and the signing policy.

mod admit;
pub mod arguments;
mod editor;
mod ended_rollouts;
mod enrol;
mod handover;
mod init;
mod key;
mod min_agent;
mod notes;
mod passphrase;
mod questions;
mod recovery;
mod retire;
mod rotate;
mod show;
mod sync;
mod token;

use clap::Subcommand;

use self::recovery::{backup, replace, restore};
use crate::failure::CliError;
use crate::screen::{CommandOutput, Screen};

/// Founds a fleet, admits and replaces machines, changes keys, backs up and restores
#[derive(Subcommand, Debug)]
pub enum FleetVerb {
    Init(init::InitArgs),
    Token(token::TokenArgs),
    Admit(admit::AdmitArgs),
    Enrol(enrol::EnrolArgs),
    Retire(retire::RetireArgs),
    Replace(replace::ReplaceArgs),
    Backup(backup::BackupArgs),
    Restore(restore::RestoreArgs),
    #[cfg(target_os = "linux")]
    Drill(recovery::drill::DrillArgs),
    Rotate(rotate::RotateArgs),
    Show(show::ShowArgs),
    Sync(sync::SyncArgs),
    Key(key::KeyArgs),
    Passphrase(passphrase::LockArgs),
}

pub fn run(verb: FleetVerb, screen: Screen) -> Result<CommandOutput, CliError> {
    match verb {
        FleetVerb::Init(args) => init::run(&args, screen),
        FleetVerb::Token(args) => token::run(&args, screen),
        FleetVerb::Admit(args) => admit::run(&args, screen),
        FleetVerb::Replace(args) => replace::run(&args, screen),
        FleetVerb::Backup(args) => backup::run(&args, screen),
        FleetVerb::Restore(args) => restore::run(&args, screen),
        #[cfg(target_os = "linux")]
        FleetVerb::Drill(args) => recovery::drill::run(&args, screen),
        FleetVerb::Enrol(args) => enrol::run(&args),
        FleetVerb::Retire(args) => retire::run(&args),
        FleetVerb::Rotate(args) => rotate::run(&args, screen),
        FleetVerb::Show(args) => show::run(&args, screen),
        FleetVerb::Sync(args) => sync::run(&args),
        FleetVerb::Key(args) => key::run(&args, screen),
        FleetVerb::Passphrase(args) => passphrase::run(&args),
    }
}
