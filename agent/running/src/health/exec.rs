//! The exec probe: runs a command in the release's tree, then kills everything it started.

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::time::Duration;

use groundswell_api::output::WithOutput;
use tokio::net::unix::pipe::Receiver;
use tokio_util::sync::CancellationToken;

use super::monitor::ProbeTarget;
use super::note::{non_blank_lines, note, shorten};
use crate::service::runner::Program;
use crate::service::{OneShotCommand, connect_address, expand, image, sandbox};

/// Trailing output bytes kept to find the last lines.
const TAIL_MAX: usize = 1_024;
/// Bytes per read.
const READ_MAX: usize = 4 * 1024;
/// Bytes read after exit: a pipe's capacity.
const REST_MAX: usize = 64 * 1024;
/// Bytes of the command, and of each last line, shown in messages.
const COMMAND_MAX: usize = 60;
const LINE_MAX: usize = 120;

enum ExecOutcome {
    Ended,
    TimedOut,
    Stopped,
}

/// Why a probe's command did not succeed.
pub struct CommandFailure {
    /// The command ran into its timeout.
    pub is_late: bool,
    why: String,
    /// The end of its standard error, or else of its output. It may contain secrets, so it stays on this machine.
    last_lines: Vec<String>,
}

impl CommandFailure {
    /// Returns the reason, with at most this many of the last lines.
    pub fn describe(&self, lines: usize) -> WithOutput {
        WithOutput::new(self.why.clone(), &self.last_lines, lines)
    }
}

impl From<String> for CommandFailure {
    fn from(why: String) -> Self {
        Self { is_late: false, why, last_lines: Vec::new() }
    }
}

/// Passes if the command exits with 0 within `timeout`. All its descendants are killed before this returns. Cancelling
/// `stop` ends it early.
pub(super) async fn run(
    command: &[String],
    target: &ProbeTarget,
    timeout: Duration,
    stop: &CancellationToken,
) -> Result<(), WithOutput> {
    let outcome = read_output(command, target, timeout, stop).await;
    outcome.map(drop).map_err(|mut failure| WithOutput { output: failure.last_lines.pop(), why: failure.why })
}

/// Runs a command like a probe, and returns the end of its standard output.
pub async fn read_output(
    command: &[String],
    target: &ProbeTarget,
    timeout: Duration,
    stop: &CancellationToken,
) -> Result<Vec<u8>, CommandFailure> {
    let title = shorten(&groundswell_secrets::mask::mask(&command.join(" ")), COMMAND_MAX);
    let (mut process, [mut output, mut errors]) =
        start(command, target).map_err(|error| format!("`{title}` cannot be run: {error}"))?;

    let mut tail = Vec::new();
    let mut error_tail = Vec::new();
    let outcome = tokio::select! {
        biased;
        () = process.wait() => ExecOutcome::Ended,
        () = stop.cancelled() => ExecOutcome::Stopped,
        () = tokio::time::sleep(timeout) => ExecOutcome::TimedOut,
        () = drain(&mut output, &mut tail) => ExecOutcome::Ended,
        () = drain(&mut errors, &mut error_tail) => ExecOutcome::Ended,
    };
    let status = process.kill().await;
    read_rest(output, &mut tail);
    read_rest(errors, &mut error_tail);

    let why = match (&outcome, status) {
        (ExecOutcome::Ended, Some(status)) if status.success() => return Ok(tail),
        (ExecOutcome::Ended, Some(status)) => format!("`{title}` failed, {status}"),
        (ExecOutcome::Ended, None) => format!("`{title}` could not be killed"),
        (ExecOutcome::TimedOut, _) => format!("`{title}` did not finish within {timeout:?}"),
        (ExecOutcome::Stopped, _) => return Err(format!("`{title}` was stopped").into()),
    };
    let last_lines = [error_tail, tail].iter().map(|tail| shown_lines(tail)).find(|lines| !lines.is_empty());
    let is_late = matches!(outcome, ExecOutcome::TimedOut);
    Err(CommandFailure { is_late, why, last_lines: last_lines.unwrap_or_default() })
}

/// Splits the end of an output into lines that are safe to show.
fn shown_lines(tail: &[u8]) -> Vec<String> {
    let lines = non_blank_lines(tail, tail.len() == TAIL_MAX);
    // A first line that lost its start says little.
    let cut = usize::from(tail.len() == TAIL_MAX && lines.len() > 1);
    lines[cut..].iter().map(|line| shorten(&note(line), LINE_MAX)).collect()
}

/// Starts the command under a keeper. Also returns the pipes of its standard output and error.
fn start(argv: &[String], target: &ProbeTarget) -> io::Result<(OneShotCommand, [Receiver; 2])> {
    let mut program = Program { command: argv.to_vec(), ..target.program.clone() };
    if target.expands_variables {
        program.command = argv.iter().map(|word| expand(word, &program.environment)).collect();
    }
    let is_on_machine = program.container.is_none();
    if is_on_machine
        && let Some(name) = program.command.first_mut()
        && name.contains('/')
    {
        *name = program.slot.join(&name).display().to_string();
        // Report a missing program here: the shim's message is longer.
        std::fs::metadata(name)?;
    }
    if is_on_machine && let Some(first) = target.addresses.first() {
        let address = connect_address(*first);
        program.environment.insert("SWELL_PORT".to_owned(), address.port().to_string());
        program.environment.insert("SWELL_ADDRESS".to_owned(), address.to_string());
    }

    let (output, output_writer) = io::pipe()?;
    let (errors, error_writer) = io::pipe()?;
    let mut command = sandbox::keeper_command(&target.shim, &image::on_machine(program), &target.directory)
        .map_err(io::Error::other)?;
    command.stdout(output_writer).stderr(error_writer);
    let receiver = |reader| Receiver::from_owned_fd(OwnedFd::from(reader));
    let pipes = [receiver(output)?, receiver(errors)?];
    Ok((OneShotCommand::start(command)?, pipes))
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
