//! Entry points of the long-running subcommands: the agent, the demo, and the hidden service shim and demo
//! service.

#![cfg(target_os = "linux")]

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use groundswell_api::runtime::runtime;
use groundswell_config::{Config, ConfigError};
use groundswell_daemon::control::server::BindError;
use groundswell_daemon::event_loop::{self, AgentError, AgentOptions};
use groundswell_lab::demo::{self, DemoOptions, UserVersions};
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_running::self_update::Description;
use groundswell_running::self_update::launcher::Launcher;
use groundswell_running::service;
use groundswell_storage::store::journal::JournalError;
use groundswell_terminal::screen::{CommandOutput, Screen};

use crate::check;
use crate::data_lock::{is_in_use, wait_until_unlocked};

/// The shell's exit code for a program that cannot be executed.
const NOT_EXECUTED: u8 = 127;

/// Runs the agent of this machine
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell agent --check --config agent.toml          # can it start here?
  swell agent --config agent.toml
  swell agent --config agent.toml --record recordings/   # for swell-sim replay

SIGNALS:
  SIGTERM and SIGINT stop the agent and its services. SIGHUP leaves the services running for the next agent.

RECORDINGS:
  A recording contains all inputs and effects of the node, so that a developer can replay them. It contains no \
  secret key, but does include documents, addresses and the text of health reports. Each start makes one of at \
  most 256 MiB; a directory keeps a node's newest 8.")]
pub(crate) struct AgentArgs {
    /// The agent's configuration
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Only check the configuration and this machine, and list every problem
    #[arg(long, conflicts_with = "record")]
    check: bool,
    /// Record the node's inputs and effects in this new file, or in a new file in this directory
    #[arg(long, value_name = "FILE|DIR")]
    record: Option<PathBuf>,
    /// Started by a launcher
    #[arg(long, hide = true)]
    launched: bool,
    /// Started by the agent that it is to replace
    #[arg(long, hide = true)]
    describe: bool,
    /// Started by `swell fleet drill`
    #[arg(long, hide = true)]
    drill: bool,
}

/// Runs a demo fleet on this machine: a good release, a bad one, a killed leader
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell demo
  swell demo --machines 5 --json
  swell demo --old ./tool-1.0 --new ./tool-1.1 --trial './bin/tool --version'")]
pub(crate) struct DemoArgs {
    /// How many agents
    #[arg(long, visible_alias = "nodes", value_name = "N", default_value_t = 12)]
    machines: usize,
    /// Keep the demo's files in this directory, which must not exist
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Your own first version
    #[arg(long, value_name = "DIR", requires_all = ["new", "trial"])]
    old: Option<PathBuf>,
    /// Your own second version
    #[arg(long, value_name = "DIR", requires = "old")]
    new: Option<PathBuf>,
    /// Your own bad version, on which the check fails [default: the new one with a file damaged]
    #[arg(long, value_name = "DIR", requires = "new")]
    bad: Option<PathBuf>,
    /// The health check, run inside the tree by a shell
    #[arg(long, value_name = "COMMAND", requires = "new")]
    trial: Option<String>,
}

/// Executes a component's program (started by the agent)
#[derive(Args, Debug)]
pub(crate) struct ExecServiceArgs {
    /// The program and its arguments.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    pub(crate) program: Vec<OsString>,
}

/// The demo's small HTTP service (started by the agent)
#[derive(Args, Debug)]
pub(crate) struct DemoServiceArgs {
    /// The version's directory.
    #[arg(default_value = ".")]
    directory: PathBuf,
}

/// How long shutdown waits for blocking reads.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs the agent until it is signalled to stop, or performs `--check`.
pub(crate) fn agent(args: &AgentArgs, screen: Screen) -> Result<ExitCode, Problem> {
    if args.check {
        return screen.print(&check::run(&args.config, screen)?);
    }
    if args.describe {
        Config::read(&args.config).map_err(|error| agent_failure(&error.into(), &args.config))?;
        return Screen::new(true).print(&CommandOutput::new(String::new(), &Description::OWN));
    }

    crate::leave::refuse_if_left(&args.config)?;
    // Started through /proc/self/exe, it would be called "exe" in `top`.
    let _ = rustix::thread::set_name(c"swell");
    // An agent that can update itself runs as the child of a launcher, which starts it with `--launched`.
    if !args.launched
        && let Some(launcher) = Launcher::for_config(&args.config)
    {
        let code = groundswell_api::runtime::single_threaded("run the agent")?.block_on(launcher.run());
        return code.map(ExitCode::from).map_err(|source| {
            agent_failure(&AgentError::System { what: "cannot start its process", source }, &args.config)
        });
    }
    run_event_loop(args)
}

/// Runs the agent in this process, with its web page if it has one.
fn run_event_loop(args: &AgentArgs) -> Result<ExitCode, Problem> {
    let options = AgentOptions { record: args.record.as_deref(), launched: args.launched, drill: args.drill };
    let runtime = runtime("start the agent")?;
    // The event loop reports a configuration that cannot be read.
    if let Ok(config) = Config::read(&args.config) {
        wait_until_unlocked(&config.data);
        if let Some(web) = config.web {
            runtime.spawn(groundswell_operations::web::serve_for_agent(web, config.data, config.socket));
        }
    }
    let ended = runtime.block_on(event_loop::run(&args.config, options));
    // A thread stuck on disk I/O must not block the exit.
    runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
    ended.map(ExitCode::from).map_err(|error| agent_failure(&error, &args.config))
}

/// Gives an agent's error its exit code and a hint.
fn agent_failure(error: &AgentError, config: &Path) -> Problem {
    let what = "cannot run the agent";
    if let Some(folder) = used_folder(error, config) {
        let why = format!("another agent uses the data directory {}", folder.display());
        let todo = "stop that agent, or give this one a `data` directory of its own, and with it an identity of its own";
        return Problem::local(what, why, todo);
    }
    let (kind, todo) = match error {
        AgentError::Documents(problem) => return problem.clone(),
        AgentError::Config(ConfigError::Unreadable(problem)) => return problem.clone(),
        AgentError::Config(_) | AgentError::Logs(_) => (
            ProblemKind::BadInput,
            "correct it; `swell agent --check --config FILE` checks the machine as well",
        ),
        AgentError::OtherBundle { .. } => (
            ProblemKind::Refused,
            "get the bundle from the fleet's operator, and compare the id with `swell fleet show`",
        ),
        AgentError::OtherFleet { .. } => {
            (ProblemKind::Refused, "correct `data` or `fleet` in the configuration")
        }
        AgentError::Recording { .. } => (
            ProblemKind::Local,
            "name a new file with --record, or a directory, in which each start makes one",
        ),
        AgentError::Control(BindError::InUse(_)) => (
            ProblemKind::Local,
            "stop that agent, or give this one a `data` directory and a `socket` of its own",
        ),
        AgentError::Link(_) | AgentError::Control(_) => (
            ProblemKind::Local,
            "see what else uses the address or socket, or choose another in the configuration",
        ),
        _ => (ProblemKind::Local, "check the disk, its permissions and its free space, and start again"),
    };
    Problem::new(kind, what, error.to_string(), todo)
}

/// The data folder, if another agent is using it. A second agent fails on the port or socket first, which hides the
/// real cause.
fn used_folder(error: &AgentError, config: &Path) -> Option<PathBuf> {
    match error {
        AgentError::Control(_) => {
            let data = Config::read(config).ok()?.data;
            is_in_use(&data).then_some(data)
        }
        AgentError::Journal(JournalError::InUse { path }) => path.parent().map(Path::to_owned),
        _ => None,
    }
}

/// Runs the demo. The exit code says whether all of its checks passed.
pub(crate) fn demo(args: &DemoArgs, json: bool) -> Result<ExitCode, Problem> {
    let passed = runtime("run the demo")?.block_on(demo::run(args.options(json)))?;
    Ok(if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Replaces this process with the component's program. Returns only on failure.
pub(crate) fn exec_service(program: impl IntoIterator<Item = OsString>) -> ExitCode {
    let error = service::exec_shim(program);
    service::print_error(&error);
    service::drain_output();
    ExitCode::from(NOT_EXECUTED)
}

pub(crate) fn pass_sockets(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let Err(error) = service::systemd::pass_sockets(arguments) else { return ExitCode::SUCCESS };
    service::print_error(&error);
    ExitCode::from(NOT_EXECUTED)
}

/// Runs the machine's front, which serves by the table in `file`.
pub(crate) fn front(file: &Path) -> ExitCode {
    let Err(error) = groundswell_proxy::front::run(file) else { return ExitCode::SUCCESS };
    service::print_error(&error);
    ExitCode::FAILURE
}

/// Runs the proxy in front of a service. `server` is the service's own command line.
pub(crate) fn proxy(server: impl IntoIterator<Item = OsString>) -> ExitCode {
    let server: Vec<String> = server.into_iter().map(|word| word.to_string_lossy().into_owned()).collect();
    let ended = groundswell_proxy::process::run(&server).inspect_err(|error| service::print_error(error));
    service::drain_output();
    ExitCode::from(ended.unwrap_or(NOT_EXECUTED))
}

/// Serves a static site.
pub(crate) fn serve_folder(folder: &Path) -> ExitCode {
    let Err(error) = groundswell_proxy::folder::run(folder) else { return ExitCode::SUCCESS };
    service::print_error(&error);
    ExitCode::FAILURE
}

pub(crate) fn demo_service(args: &DemoServiceArgs) -> Result<ExitCode, Problem> {
    demo::service::run(&args.directory).map_err(|error| {
        Problem::local(
            "cannot run the demo's service",
            error.to_string(),
            "this is a part of `swell demo`: run that",
        )
    })?;
    Ok(ExitCode::SUCCESS)
}

impl DemoArgs {
    fn options(&self, json: bool) -> DemoOptions {
        let own = match (&self.old, &self.new, &self.trial) {
            (Some(old), Some(new), Some(trial)) => Some(UserVersions {
                old: old.clone(),
                new: new.clone(),
                bad: self.bad.clone(),
                trial: trial.clone(),
            }),
            _ => None,
        };
        DemoOptions { nodes: self.machines, json, keep: self.out.clone(), own }
    }
}

#[cfg(test)]
mod tests {
    use groundswell_storage::store::journal::Journal;

    use super::*;

    #[test]
    fn shared_data_folder_is_reported_whichever_error_comes_first() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let config = folder.path().join("agent.toml");
        let path = folder.path().join("journal");
        std::fs::write(&config, "data = '.'\nfleet = 'fleet.bundle'\n").expect("written");
        let by_socket = AgentError::Control(BindError::InUse(folder.path().join("agent.sock")));
        let error = std::io::ErrorKind::AddrInUse.into();
        let by_port = AgentError::Control(BindError::Metrics(([127, 0, 0, 1], 1).into(), error));
        let by_journal = AgentError::Journal(JournalError::InUse { path: path.clone() });
        let journal = Journal::open(&path).expect("a new journal");
        for error in [&by_socket, &by_port, &by_journal] {
            let failure = agent_failure(error, &config);
            assert!(failure.why.starts_with("another agent uses the data directory"), "{failure}");
        }
        drop(journal);
        assert!(agent_failure(&by_socket, &config).why.contains("answers on"), "an agent with other data");
    }
}
