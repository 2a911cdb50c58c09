//! `swell fleet`: manages membership, keys and the signing policy.

mod arguments;
mod ended_rollouts;
mod enrol;
mod handover;
mod init;
mod key;
mod min_agent;
mod notes;
mod passphrase;
mod questions;
mod retire;
mod rotate;
mod show;
mod sync;

use clap::Subcommand;

use super::failure::CliError;
use super::screen::{CommandOutput, Screen};

/// Makes and changes the fleet's keys, policy and census
#[derive(Subcommand, Debug)]
pub(super) enum FleetVerb {
    Init(init::InitArgs),
    Enrol(enrol::EnrolArgs),
    Retire(retire::RetireArgs),
    Rotate(rotate::RotateArgs),
    Show(show::ShowArgs),
    Sync(sync::SyncArgs),
    Key(key::KeyArgs),
    Passphrase(passphrase::LockArgs),
}

pub(super) fn run(verb: FleetVerb, screen: Screen) -> Result<CommandOutput, CliError> {
    match verb {
        FleetVerb::Init(args) => init::run(&args, screen),
        FleetVerb::Enrol(args) => enrol::run(&args),
        FleetVerb::Retire(args) => retire::run(&args),
        FleetVerb::Rotate(args) => rotate::run(&args, screen),
        FleetVerb::Show(args) => show::run(&args, screen),
        FleetVerb::Sync(args) => sync::run(&args),
        FleetVerb::Key(args) => key::run(&args, screen),
        FleetVerb::Passphrase(args) => passphrase::run(&args),
    }
}
