//! Masks a unit's secrets before its output reaches the journal, from where it may be shipped anywhere.
//!
//! `swell exec-service --masked` starts a *filter*, and becomes the service under the same pid, with a pipe to that filter
//! as its output. Neither needs the agent. Their standard input is the list of what to mask, which systemd has opened
//! for them: a secret on each line, as a JSON array of bytes. The agent appends to it when settings change.

use std::borrow::Cow;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, PipeWriter, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::FileTypeExt;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use groundswell_secrets::mask;
use rustix::process::{DumpableBehavior, Pid, Signal, getpid, kill_process, set_dumpable_behavior};
use tokio::signal::unix::{SignalKind, signal};

use super::OWN_BINARY;
use super::keeper::exit_code;
use super::shim::{FILTER_FLAG, SHIM_COMMAND};

/// Tells the filter to start itself again and return, so that the service has no child that it does not know.
const DETACH: &str = "detach";
const FILTER: &str = "filter";
/// journald splits a longer line too.
const LINE_MAX: usize = 48 << 10;
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
const DRAIN_PAUSE: Duration = Duration::from_millis(2);

/// Starts the filter, and execs the service. Returns only on failure.
pub(super) fn become_service(words: &[OsString]) -> io::Error {
    match start_filter().and_then(|output| writing_to(&output, words)) {
        Ok(mut command) => command.exec(),
        Err(error) => error,
    }
}

/// Runs a hook or a task, and ends as that does once the filter has its last words. systemd would kill it before.
pub(super) async fn run_command(words: &[OsString]) -> io::Result<u8> {
    let mut terminate = signal(SignalKind::terminate())?;
    let output = start_filter()?;
    let mut child = tokio::process::Command::from(writing_to(&output, words)?).spawn()?;
    let status = loop {
        tokio::select! {
            status = child.wait() => break status?,
            _ = terminate.recv() => {}
        }
        if let Some(pid) = child.id().and_then(|pid| Pid::from_raw(pid.cast_signed())) {
            let _ = kill_process(pid, Signal::TERM);
        }
    };

    drain(&output);
    // A kill has a meaning of its own, such as a lack of memory.
    if status.signal() == Some(Signal::KILL.as_raw()) {
        let _ = kill_process(getpid(), Signal::KILL);
    }
    Ok(exit_code(Some(status.into_raw())))
}

/// Waits until a filter, if there is one, has passed on what was written to it. The proxy and a container's wrapper call
/// this last, since systemd kills the rest of their units at once.
pub fn drain_output() {
    let Ok(output) = io::stdout().as_fd().try_clone_to_owned().map(File::from) else { return };
    let is_in_unit = std::env::var_os("JOURNAL_STREAM").is_some();
    if is_in_unit && output.metadata().is_ok_and(|found| found.file_type().is_fifo()) {
        drain(&output);
    }
}

/// The filter writes what it has read before it reads again, so a second round proves the first. journald drops empty
/// lines.
fn drain(mut pipe: impl AsFd + Write) {
    let began = Instant::now();
    for _ in 0..2 {
        let _ = pipe.write_all(b"\n");
        while rustix::io::ioctl_fionread(&pipe).is_ok_and(|waiting| waiting > 0)
            && began.elapsed() < DRAIN_TIMEOUT
        {
            std::thread::sleep(DRAIN_PAUSE);
        }
    }
}

fn writing_to(output: &PipeWriter, words: &[OsString]) -> io::Result<Command> {
    let (program, arguments) = words.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output.try_clone()?);
    Ok(command)
}

/// Returns the pipe to a new filter.
fn start_filter() -> io::Result<PipeWriter> {
    let (reader, writer) = io::pipe()?;
    // Only the three standard descriptors can be taken up without unsafe code, so the list goes as standard error.
    let list = io::stdin().as_fd().try_clone_to_owned()?;
    if !filter_command(DETACH).stdin(reader).stderr(list).status()?.success() {
        return Err(io::Error::other("the filter that masks its secrets did not start"));
    }
    Ok(writer)
}

fn filter_command(step: &str) -> Command {
    let mut command = Command::new(OWN_BINARY);
    command.arg0("swell").args([SHIM_COMMAND, FILTER_FLAG, step]).env_clear();
    command
}

/// Runs the filter until nothing writes to it any more.
pub(super) async fn run_filter(words: &[OsString]) -> io::Result<u8> {
    if words == [DETACH] {
        return filter_command(FILTER).spawn().map(|_| 0);
    }
    // These may go to all processes of the unit, and the service still has something to say then.
    let kinds = [
        SignalKind::terminate(),
        SignalKind::hangup(),
        SignalKind::user_defined1(),
        SignalKind::user_defined2(),
    ];
    let _ignored = kinds.map(signal);
    // A core dump would hold the secrets.
    set_dumpable_behavior(DumpableBehavior::NotDumpable)?;

    let list = File::from(io::stderr().as_fd().try_clone_to_owned()?);
    let input = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    let journal = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    tokio::task::spawn_blocking(move || filter(input, list, journal)).await??;
    Ok(0)
}

/// Copies `input` to `output` in whole lines, since a program may write a secret in pieces.
fn filter(mut input: impl Read, mut list: impl Read, mut output: impl Write) -> io::Result<()> {
    let mut buffer = vec![0; LINE_MAX];
    let mut waiting = Vec::new();
    let mut unread_list = Vec::new();
    let mut begins_in_line = false;
    loop {
        let length = match input.read(&mut buffer) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            read => read?,
        };
        waiting.extend_from_slice(&buffer[..length]);
        list.read_to_end(&mut unread_list)?;
        learn(&take_lines(&mut unread_list));

        let mut text = take_lines(&mut waiting);
        let ends_in_line = waiting.len() >= LINE_MAX;
        if ends_in_line || length == 0 {
            text.append(&mut waiting);
        }
        if !text.is_empty() {
            // Without a journal the service goes on without its log.
            let _ = output.write_all(&masked(&text, begins_in_line || ends_in_line));
            begins_in_line = ends_in_line;
        }
        if length == 0 {
            return Ok(());
        }
    }
}

/// Takes the complete lines out of `bytes`.
fn take_lines(bytes: &mut Vec<u8>) -> Vec<u8> {
    let end = bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
    let rest = bytes.split_off(end);
    std::mem::replace(bytes, rest)
}

fn learn(lines: &[u8]) {
    for line in lines.split(|byte| *byte == b'\n') {
        if let Ok(secret) = serde_json::from_slice::<Vec<u8>>(line) {
            mask::learn_until_restart(&secret);
        }
    }
}

/// Returns the line of the list that stands for a secret.
pub(super) fn list_line(secret: &[u8]) -> String {
    format!("{secret:?}\n")
}

/// Output without a secret stays as it is, even if it is no text.
fn masked(bytes: &[u8], is_cut: bool) -> Cow<'_, [u8]> {
    match mask::mask_cut(&String::from_utf8_lossy(bytes), is_cut) {
        Cow::Borrowed(_) => bytes.into(),
        Cow::Owned(text) => text.into_bytes().into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_masked_though_it_comes_in_pieces_and_the_rest_stays() {
        let input = b"\xff one\n".chain(&b"two Vb8-in-"[..]).chain(&b"pieces\nlast Vb8-in-pieces"[..]);
        let mut output = Vec::new();
        filter(input, list_line(b"Vb8-in-pieces").as_bytes(), &mut output).unwrap();
        assert_eq!(output, b"\xff one\ntwo [secret]\nlast [secret]");
    }

    #[test]
    fn an_endless_line_is_passed_on_without_the_secret_at_its_cut() {
        let input = format!("{}Hn4-at-the-cut.", " ".repeat(LINE_MAX - 7));
        let mut output = Vec::new();
        filter(input.as_bytes(), list_line(b"Hn4-at-the-cut").as_bytes(), &mut output).unwrap();
        assert_eq!(output.trim_ascii(), b"[secret][secret].");
    }
}
