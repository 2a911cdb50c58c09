//! The exec probe: runs a command in the release's tree, then kills everything it started.

use super::monitor::ProbeTarget;
use super::note::{ProbeFailure, last_line, shorten};
use crate::service::runner::Program;
use crate::service::{OneShotCommand, connect_address, sandbox};
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::time::Duration;
use tokio::net::unix::pipe::Receiver;
use tokio_util::sync::CancellationToken;

/// Trailing output bytes kept to find the last line.
const TAIL_MAX: usize = 1_024;
/// Bytes per read.
const READ_MAX: usize = 4 * 1024;
/// Bytes read after exit: a pipe's capacity.
const REST_MAX: usize = 64 * 1024;
/// Bytes of the command, and of its last line, shown in messages.
const COMMAND_MAX: usize = 60;
const LINE_MAX: usize = 120;

enum ExecOutcome {
    Ended,
    TimedOut,
    Stopped,
}

/// Passes if the command exits with 0 within `time`. All its descendants are killed before this returns. Cancelling
/// `stop` ends it early.
pub(super) async fn run(
    command: &[String],
    subject: &ProbeTarget,
    time: Duration,
    stop: &CancellationToken,
) -> Result<(), ProbeFailure> {
    let title = shorten(&command.join(" "), COMMAND_MAX);
    let (mut errand, mut output) =
        start(command, subject).map_err(|error| format!("`{title}` cannot be run: {error}"))?;
    let mut tail = Vec::new();
    let outcome = tokio::select! {
        biased;
        () = errand.wait() => ExecOutcome::Ended,
        () = stop.cancelled() => ExecOutcome::Stopped,
        () = tokio::time::sleep(time) => ExecOutcome::TimedOut,
        () = drain(&mut output, &mut tail) => ExecOutcome::Ended,
    };
    let status = errand.kill().await;
    read_rest(output, &mut tail);
    let why = match (outcome, status) {
        (ExecOutcome::Ended, Some(status)) if status.success() => return Ok(()),
        (ExecOutcome::Ended, Some(status)) => format!("`{title}` failed, {status}"),
        (ExecOutcome::Ended, None) => format!("`{title}` could not be ended"),
        (ExecOutcome::TimedOut, _) => format!("`{title}` did not end within {time:?}"),
        (ExecOutcome::Stopped, _) => return Err(format!("`{title}` was stopped").into()),
    };
    Err(ProbeFailure { why, output: last_line(&tail).map(|line| shorten(&line, LINE_MAX)) })
}

fn start(argv: &[String], subject: &ProbeTarget) -> io::Result<(OneShotCommand, Receiver)> {
    let mut program = Program { command: argv.to_vec(), ..subject.program.clone() };
    if let Some(name) = program.command.first_mut().filter(|name| name.contains('/')) {
        *name = program.slot.join(&name).display().to_string();
        // Report a missing program here: the shim's message is longer.
        std::fs::metadata(name)?;
    }
    if let Some(address) = subject.addresses.first().copied().map(connect_address) {
        program.environment.insert("SWELL_PORT".to_owned(), address.port().to_string());
        program.environment.insert("SWELL_ADDRESS".to_owned(), address.to_string());
    }
    let (reader, writer) = io::pipe()?;
    let mut command =
        sandbox::keeper_command(&subject.shim, &program, &subject.directory).map_err(io::Error::other)?;
    command.stderr(writer.try_clone()?).stdout(writer);
    let errand = OneShotCommand::start(command)?;
    Ok((errand, Receiver::from_owned_fd(OwnedFd::from(reader))?))
}

/// Drains the pipe so that the command never blocks on it. Never returns.
async fn drain(output: &mut Receiver, tail: &mut Vec<u8>) {
    loop {
        if output.readable().await.is_err() {
            break;
        }
        let mut buffer = [0; READ_MAX];
        match output.try_read(&mut buffer) {
            Ok(0) => break,
            Ok(length) => keep_tail(tail, &buffer[..length]),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(_) => break,
        }
    }
    // Closing its output does not mean that the command has exited.
    std::future::pending::<()>().await;
}

/// Reads what is left in the pipe, without waiting for the runtime to notice that there is something.
fn read_rest(output: Receiver, tail: &mut Vec<u8>) {
    let Ok(mut pipe) = output.into_nonblocking_fd().map(File::from) else { return };
    let mut buffer = [0; READ_MAX];
    for _ in 0..REST_MAX / READ_MAX {
        match pipe.read(&mut buffer) {
            Ok(length) if length > 0 => keep_tail(tail, &buffer[..length]),
            _ => break,
        }
    }
}

fn keep_tail(tail: &mut Vec<u8>, more: &[u8]) {
    tail.extend_from_slice(more);
    let surplus = tail.len().saturating_sub(TAIL_MAX);
    tail.drain(..surplus);
}
