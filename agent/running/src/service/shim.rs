//! `swell exec-service`: does the set-up between fork and exec, without unsafe code.
//!
//! `LISTEN_PID` must hold the service's pid, which is unknown before the fork. So the keeper runs this shim, which sets
//! the variable, confines itself and execs the service under the same pid.
//!
//! With a flag, the subcommand is one of the other processes that a runner starts instead.

use super::account::{ACCOUNT_VARIABLE, Rights};
use super::keeper::run_keeper;
use super::record::record_self;
use super::sandbox::Confinement;
use super::{attached, freeze, image, lease, masking, package, watcher};
use groundswell_storage::access::OWN_COPY;
use rustix::process::{Signal, set_parent_process_death_signal};
use std::ffi::{CStr, OsStr, OsString};
use std::fmt::Display;
use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

/// The hidden subcommand of `swell` that must call [`exec_shim`].
pub const SHIM_COMMAND: &str = "exec-service";
/// Makes the subcommand run as a keeper.
pub(super) const KEEP_FLAG: &str = "--keep";
/// Runs a command until a deadline that the agent moves.
pub(super) const WATCH_FLAG: &str = "--watch";
/// Connects a command to an operator.
pub(super) const ATTEND_FLAG: &str = "--attend";
/// Becomes that command, in control of its terminal.
pub(super) const LEAD_FLAG: &str = "--lead";
/// Runs a service that must end with its lease.
pub(super) const LEASED_FLAG: &str = "--leased";
/// Watches that lease.
pub(super) const GUARD_FLAG: &str = "--guard";
/// Thaws what the agent has frozen, if that does not.
pub(super) const THAW_FLAG: &str = "--thaw";
/// Installs Debian packages.
pub(super) const INSTALL_FLAG: &str = "--install";
/// Runs a container.
pub(super) const CONTAINER_FLAG: &str = "--container";
/// Runs a command in a container that serves.
pub(super) const INSIDE_FLAG: &str = "--inside";
/// Removes the containers of killed processes.
pub(super) const CLEANUP_FLAG: &str = "--remove-containers";
/// Becomes a service whose output is masked.
pub(super) const MASKED_SERVICE_FLAG: &str = "--masked-service";
/// Runs a hook or a task whose output is masked.
pub(super) const MASKED_COMMAND_FLAG: &str = "--masked-command";
/// Masks that output.
pub(super) const FILTER_FLAG: &str = "--filter";
/// Passes the records directory to the keeper; hidden from the service.
pub(super) const RECORDS_VARIABLE: &str = "SWELL_PROCESS_RECORDS";
/// A keeper's name, as `top` shows it.
pub(super) const KEEPER_NAME: &CStr = c"swell-keeper";
/// Passes the directory for the sd_notify(3) socket to the keeper; hidden from the service.
pub(super) const NOTIFY_VARIABLE: &str = "SWELL_NOTIFY_DIRECTORY";
/// Retries of exec on ETXTBSY: a process forked while the program was being written holds it open until its own exec.
const BUSY_TRIES: u32 = 50;
const BUSY_PAUSE: Duration = Duration::from_millis(10);

/// The command that runs `program` under a keeper.
pub(super) fn keeper_command(shim: &Path, program: &OsStr, arguments: &[String]) -> Command {
    let mut command = Command::new(shim);
    command.arg0("swell").args([SHIM_COMMAND, KEEP_FLAG, "--"]).arg(program).args(arguments);
    command
}

/// A command line for the subcommand. It names the binary by its path, so that systemd can run it too.
pub(super) fn own_command(flag: &str, words: impl IntoIterator<Item = String>) -> Vec<String> {
    [own_path().as_str(), SHIM_COMMAND, flag].map(str::to_owned).into_iter().chain(words).collect()
}

pub(super) fn own_path() -> String {
    let binary = std::env::current_exe().unwrap_or_else(|_| "swell".into());
    // The kernel adds this once an upgrade has replaced the file.
    binary.to_string_lossy().trim_end_matches(" (deleted)").to_owned()
}

/// Execs the service, or does what a flag says. `args` follow `exec-service` on the command line: the flag, an optional
/// `--`, the program and its arguments. Returns only on failure; the caller prints the error and exits with 127.
pub fn exec_shim(args: impl IntoIterator<Item = OsString>) -> io::Error {
    let mut words = args.into_iter().peekable();
    let flags = [
        KEEP_FLAG,
        WATCH_FLAG,
        ATTEND_FLAG,
        LEAD_FLAG,
        LEASED_FLAG,
        GUARD_FLAG,
        THAW_FLAG,
        INSTALL_FLAG,
        CONTAINER_FLAG,
        INSIDE_FLAG,
        CLEANUP_FLAG,
        MASKED_SERVICE_FLAG,
        MASKED_COMMAND_FLAG,
        FILTER_FLAG,
    ];
    let flag = flags.into_iter().find(|flag| words.next_if(|word| word == flag).is_some());
    let argv: Vec<OsString> = words.skip_while(|word| word == "--").collect();
    let Some((program, arguments)) = argv.split_first() else {
        return io::Error::new(io::ErrorKind::InvalidInput, "exec-service: no program was named");
    };

    let ended = match flag {
        Some(KEEP_FLAG) => run_keeper(&argv),
        Some(WATCH_FLAG) => block_on(watcher::run(&argv)),
        Some(ATTEND_FLAG) => block_on(attached::attend(&argv)),
        Some(LEAD_FLAG) => attached::lead(program, arguments).map(|never| match never {}),
        Some(LEASED_FLAG) => Err(lease::run_leased(&argv)),
        Some(GUARD_FLAG) => block_on(lease::run_guard(&argv)),
        Some(THAW_FLAG) => freeze::run_guard(&argv),
        Some(INSTALL_FLAG) => Ok(install(&argv)),
        Some(CONTAINER_FLAG) => block_on(image::run_container(&argv)).inspect(|_| masking::drain_output()),
        Some(INSIDE_FLAG) => block_on(image::run_inside(&argv)),
        Some(CLEANUP_FLAG) => block_on(image::clean_up(&argv)).map(|()| 0),
        Some(MASKED_SERVICE_FLAG) => Err(masking::become_service(&argv)),
        Some(MASKED_COMMAND_FLAG) => block_on(masking::run_command(&argv)),
        Some(FILTER_FLAG) => block_on(masking::run_filter(&argv)),
        _ => become_service(program, arguments).map(|never| match never {}),
    };
    match ended {
        Ok(code) => std::process::exit(code.into()),
        Err(error) => error,
    }
}

pub(super) fn block_on<T>(work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work)
}

/// Installs packages, and returns the exit code. A failure gives 1, since 127 would suggest a missing program.
fn install(files: &[OsString]) -> u8 {
    let files: Vec<PathBuf> = files.iter().map(PathBuf::from).collect();
    match block_on(package::install(&files)) {
        Ok(()) => 0,
        Err(error) => {
            print_error(&error);
            1
        }
    }
}

/// Confines this process, and execs the program. Returns only on failure.
fn become_service(program: &OsStr, arguments: &[OsString]) -> io::Result<!> {
    let mut confinement = Confinement::inherited()?;
    confinement.fill_in_secrets()?;
    confinement.enter(Rights::inherited()?.as_ref(), agent_files(Path::new(program), arguments))?;
    match std::env::var_os(RECORDS_VARIABLE) {
        // Started without a keeper by a 0.1 agent whose binary has been replaced.
        Some(directory) => {
            if let Err(error) = record_self(Path::new(&directory)) {
                print_error(&format_args!("this process could not be recorded: {error}"));
            }
        }
        // Die with the keeper, as nothing else could stop the service. Set after the user switch, which would clear
        // it.
        None => drop(set_parent_process_death_signal(Some(Signal::KILL))),
    }

    let mut command = Command::new(program);
    // Replacing stdin closes the keeper's pipe, which signals that the program is starting.
    command.args(arguments).env_remove(RECORDS_VARIABLE).env_remove(ACCOUNT_VARIABLE).stdin(Stdio::null());
    confinement.set_environment(&mut command);
    if std::env::var_os("LISTEN_FDS").is_some() {
        command.env("LISTEN_PID", std::process::id().to_string());
    }
    let error = exec_with_retries(&mut command);
    Err(io::Error::new(error.kind(), format!("cannot run {}: {error}", Path::new(program).display())))
}

/// Returns the files of the data folder that a command needs if the agent has put its own copy before it. A private `/tmp`
/// or `/var/tmp` would hide them if the data folder is there.
fn agent_files(program: &Path, arguments: &[OsString]) -> Vec<PathBuf> {
    if !program.ends_with(OWN_COPY) {
        return Vec::new();
    }
    let mut files = vec![program.to_owned()];
    let mut rest = arguments;
    // An exclusive replica that shares files with a failover has two guards.
    while let [_, flag, file, _, inner @ ..] = rest
        && flag == LEASED_FLAG
        && lease::is_lease_file(Path::new(file))
    {
        files.push(file.into());
        rest = inner;
    }
    files
}

/// Writes to the service's standard error. Unlike `eprintln!`, does not panic if that is closed or full.
pub fn print_error(what: &dyn Display) {
    let _ = writeln!(io::stderr(), "swell: {what}");
}

fn exec_with_retries(command: &mut Command) -> io::Error {
    let mut error = command.exec();
    for _ in 0..BUSY_TRIES {
        if error.kind() != io::ErrorKind::ExecutableFileBusy {
            break;
        }
        std::thread::sleep(BUSY_PAUSE);
        error = command.exec();
    }
    error
}
