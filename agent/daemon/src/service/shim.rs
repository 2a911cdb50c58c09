//! The moment between fork and exec, without unsafe code.
//!
//! `LISTEN_PID` must hold the service's own process id, which nobody knows before the fork. So the keeper starts its
//! own binary, which knows, sets the variable and becomes the service by exec: same process, same id.

use super::account::{ACCOUNT_VARIABLE, Rights};
use super::keeper::keep;
use super::record::record_self;
use rustix::process::{Signal, set_parent_process_death_signal};
use std::ffi::{OsStr, OsString};
use std::fmt::Display;
use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

/// The hidden subcommand of `swell` that must call [`exec_shim`].
pub const SHIM_COMMAND: &str = "exec-service";
/// Follows it where a keeper is wanted.
pub(super) const KEEP_FLAG: &str = "--keep";
/// Names the directory of records to the keeper; not passed on.
pub(super) const RECORDS_VARIABLE: &str = "SWELL_PROCESS_RECORDS";
/// Names the directory for the socket of sd_notify(3) to the keeper; not passed on.
pub(super) const NOTIFY_VARIABLE: &str = "SWELL_NOTIFY_DIRECTORY";
/// How often and how far apart exec is tried again while the program is "busy": a process forked at the
/// moment when the program was written holds it open for writing until its own exec.
const BUSY_TRIES: u32 = 50;
const BUSY_PAUSE: Duration = Duration::from_millis(10);

/// The command that starts a keeper, and that starts the program.
pub(super) fn keeper_of(shim: &Path, program: &OsStr, arguments: &[String]) -> Command {
    let mut command = Command::new(shim);
    command.arg0("swell").args([SHIM_COMMAND, KEEP_FLAG, "--"]).arg(program).args(arguments);
    command
}

/// Becomes the service, or with `--keep` first its keeper. `args` is what follows `exec-service` on the command line:
/// that flag, an optional `--`, the program and its arguments. Returns only if that failed; the caller prints the
/// error and exits with 127.
pub fn exec_shim(args: impl IntoIterator<Item = OsString>) -> io::Error {
    let mut words = args.into_iter().peekable();
    let keeps = words.next_if(|word| word == KEEP_FLAG).is_some();
    let words: Vec<OsString> = words.skip_while(|word| word == "--").collect();
    let Some((program, arguments)) = words.split_first() else {
        return io::Error::new(io::ErrorKind::InvalidInput, "exec-service: no program was named");
    };
    if keeps {
        match keep(&words) {
            Ok(code) => std::process::exit(code.into()),
            Err(error) => return error,
        }
    }
    if let Some(rights) = std::env::var_os(ACCOUNT_VARIABLE)
        && let Err(error) =
            Rights::parse(&rights).ok_or(io::ErrorKind::InvalidData.into()).and_then(|it| it.take_on())
    {
        let user = std::env::var("USER").unwrap_or_default();
        return io::Error::new(error.kind(), format!("cannot run anything as {user}: {error}"));
    }
    match std::env::var_os(RECORDS_VARIABLE) {
        // Started by an agent of version 0.1, whose program file was replaced: it knows no keepers.
        Some(directory) => {
            if let Err(error) = record_self(Path::new(&directory)) {
                complain(&format_args!("this process could not be recorded: {error}"));
            }
        }
        // Without its keeper nobody could end it. The kernel forgets this with a change of user.
        None => drop(set_parent_process_death_signal(Some(Signal::KILL))),
    }
    let mut command = Command::new(program);
    // The keeper's pipe, which this closes: the sign that the program begins.
    command.args(arguments).env_remove(RECORDS_VARIABLE).env_remove(ACCOUNT_VARIABLE).stdin(Stdio::null());
    if std::env::var_os("LISTEN_FDS").is_some() {
        command.env("LISTEN_PID", std::process::id().to_string());
    }
    let error = exec_patiently(&mut command);
    io::Error::new(error.kind(), format!("cannot run {}: {error}", Path::new(program).display()))
}

/// Says something on standard error, which is the service's own. Where that is closed or full nobody hears it, and that
/// is no reason to end.
pub fn complain(what: &dyn Display) {
    let _ = writeln!(io::stderr(), "swell: {what}");
}

fn exec_patiently(command: &mut Command) -> io::Error {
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
