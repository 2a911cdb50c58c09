//! `swell fleet`: manages membership, keys and the signing policy.
//!
//! The *policy* says which keys may sign what, and the *census* who belongs to the fleet. The fleet directory keeps both in
//! its *bundle*. A command that changes one locks the directory, takes the agent's documents if they are newer, signs the
//! next version, writes it, and hands it to the agent.
//!
//! Each verb has a module of its name. Those for lost machines are in `recovery`, and `drain` and `rebalance` in
//! `crate::replicas`. `upgrade` and `reboot` are in `crate::deploy`. The others share these:
//!
//! | module | job |
//! |---|---|
//! | `handover` | exchanges documents with the agent |
//! | `editor` | lists the machines that wait, and signs them into the census |
//! | `census_change` | saves and reports a changed census |
//! | `min_agent` | decides which agents a new document may exclude |
//! | `ended_rollouts` | makes the signatures of removed keys void |
//! | `environments` | says what machines inherit, renames an environment, and has `confine` |
//! | `second_state` | refuses members that would start a second, empty database |
//! | `departures` | refuses to retire a machine that has current data |
//! | `namesakes` | notices a new member with the name of an old one |
//! | `renewal` | signs kills, pins, moves and other standing orders again for new operator keys |
//! | `notes` | warns of what a change entails |
//! | `arguments`, `questions` | read options about roles, and ask for those that are missing |

mod admit;
mod agent;
mod arguments;
mod census_change;
mod departures;
mod editor;
mod ended_rollouts;
mod enrol;
mod environments;
mod handover;
mod holder;
mod init;
mod key;
mod min_agent;
mod namesakes;
mod notes;
mod own_voters;
mod passphrase;
mod questions;
mod recovery;
mod renewal;
mod retire;
mod rotate;
mod second_state;
mod show;
mod sync;
mod token;

use std::process::ExitCode;

use clap::Subcommand;
use groundswell_release::problem::Problem;

use self::recovery::{backup, replace, restore};
use crate::context::Context;
use crate::deploy::upgrade;
use crate::replicas::{drain, rebalance};

/// Creates a fleet, and manages its machines, keys and backups
#[derive(Subcommand, Debug)]
pub enum FleetVerb {
    Init(init::InitArgs),
    Token(token::TokenArgs),
    Admit(admit::AdmitArgs),
    Agent(agent::AgentArgs),
    Enrol(enrol::EnrolArgs),
    Retire(retire::RetireArgs),
    Confine(environments::confine::ConfineArgs),
    Drain(drain::DrainArgs),
    Rebalance(rebalance::RebalanceArgs),
    Upgrade(upgrade::UpgradeArgs),
    Reboot(upgrade::RebootArgs),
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

pub fn run(verb: FleetVerb, context: &Context) -> Result<ExitCode, Problem> {
    let output = match verb {
        FleetVerb::Upgrade(args) => return upgrade::upgrade(&args, context),
        FleetVerb::Reboot(args) => return upgrade::reboot(&args, context),
        FleetVerb::Init(args) => init::run(&args, context),
        FleetVerb::Token(args) => token::run(&args, context),
        FleetVerb::Admit(args) => admit::run(&args, context),
        FleetVerb::Replace(args) => replace::run(&args, context),
        FleetVerb::Backup(args) => backup::run(&args, context),
        FleetVerb::Restore(args) => restore::run(&args, context),
        #[cfg(target_os = "linux")]
        FleetVerb::Drill(args) => recovery::drill::run(&args, context),
        FleetVerb::Agent(args) => agent::run(&args, context),
        FleetVerb::Enrol(args) => enrol::run(&args, context),
        FleetVerb::Retire(args) => retire::run(&args, context),
        FleetVerb::Confine(args) => environments::confine::run(&args, context),
        FleetVerb::Drain(args) => drain::run(&args, context),
        FleetVerb::Rebalance(args) => rebalance::run(&args, context),
        FleetVerb::Rotate(args) => rotate::run(&args, context),
        FleetVerb::Show(_) => show::run(context),
        FleetVerb::Sync(args) => sync::run(&args, context),
        FleetVerb::Key(args) => key::run(&args, context),
        FleetVerb::Passphrase(args) => passphrase::run(&args, context),
    };
    context.screen.print(&output?)
}
