//! The commands that run agents, and so exist only on Linux.

#![cfg(target_os = "linux")]

use std::process::ExitCode;

use clap::Subcommand;
use groundswell_operations::context::Context;
use groundswell_proxy::folder::FOLDER_COMMAND;
use groundswell_proxy::front::table::FRONT_COMMAND;
use groundswell_proxy::process::{MODEL_PROXY_COMMAND, PROXY_COMMAND};
use groundswell_release::problem::Problem;
use groundswell_running::service::SHIM_COMMAND;
use groundswell_running::service::systemd::PASS_SOCKETS_COMMAND;
use groundswell_terminal::screen::Screen;
use rustix::fs::Mode;
use rustix::process::umask;

use crate::{join, leave, run};

#[derive(Subcommand, Debug)]
pub(crate) enum MachineVerb {
    Join(join::JoinArgs),
    Leave(leave::LeaveArgs),
    Agent(run::AgentArgs),
    /// Prints the default agent.toml, as the packages and `swell join` install it
    #[command(after_help = "EXAMPLES:\n  swell default-config > agent.toml")]
    DefaultConfig,
    Demo(run::DemoArgs),
    #[command(hide = true)]
    ExecService(run::ExecServiceArgs),
    #[command(hide = true)]
    DemoService(run::DemoServiceArgs),
}

/// Runs one of the internal commands with which the agent starts a service's processes, if the first argument names
/// one. This comes before clap, since their arguments belong to another program.
pub(crate) fn run_shim() -> Option<ExitCode> {
    let mut args = std::env::args_os().skip(1);
    match args.next()? {
        verb if verb == SHIM_COMMAND => Some(run::exec_service(args)),
        verb if verb == FRONT_COMMAND => Some(run::front(args.next()?.as_ref())),
        verb if verb == PASS_SOCKETS_COMMAND => Some(run::pass_sockets(args)),
        verb if verb == PROXY_COMMAND || verb == MODEL_PROXY_COMMAND => Some(run::proxy(args)),
        verb if verb == FOLDER_COMMAND => Some(run::serve_folder(args.next()?.as_ref())),
        _ => None,
    }
}

pub(crate) fn run(verb: MachineVerb, context: &Context, screen: Screen) -> Result<ExitCode, Problem> {
    if matches!(verb, MachineVerb::Join(_) | MachineVerb::Leave(_) | MachineVerb::Agent(_)) {
        context.refuse_fleet_options()?;
        // Unlike operators, agents share no files with their group.
        umask(umask(Mode::WGRP) | Mode::WGRP);
    }
    match verb {
        MachineVerb::Join(args) => join::run(&args, screen),
        MachineVerb::Leave(args) => leave::run(&args, screen),
        MachineVerb::Agent(args) => run::agent(&args, screen),
        MachineVerb::DefaultConfig => screen.print(&join::default_config()),
        MachineVerb::Demo(args) => run::demo(&args, screen.json),
        MachineVerb::ExecService(args) => Ok(run::exec_service(args.program)),
        MachineVerb::DemoService(args) => run::demo_service(&args),
    }
}
