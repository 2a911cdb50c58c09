//! The operator's terminal and standard streams while a command runs elsewhere.
//!
//! The streams may be files, and are shared with other programs. So each is copied by a thread that blocks.

use std::fs::File;
use std::io::{self, IsTerminal as _, Read as _, Write as _};
use std::os::fd::OwnedFd;
use std::time::Duration;

use groundswell_api::access::{CHUNK_BYTES, PipeReader, PipeWriter, Terminal, WindowSize};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;

/// Leaves the second screen, shows the cursor, and turns colours, marked pastes and reports of the mouse off.
const RESET_SCREEN: &str = "\x1b[?1047l\x1b[?25h\x1b[0m\x1b[?2004l\x1b[?1000l\x1b[?1002l\x1b[?1006l\r\n";
const RETRY_AFTER: Duration = Duration::from_millis(2);

/// Describes the terminal, if both input and output are one. A terminal would alter the bytes of a pipe.
pub(super) fn describe() -> Option<Terminal> {
    if !io::stdin().is_terminal() || !io::stdout().is_terminal() {
        return None;
    }
    Some(Terminal { name: std::env::var("TERM").unwrap_or_else(|_| "dumb".to_owned()), size: size() })
}

pub(super) fn size() -> WindowSize {
    match tcgetwinsize(io::stdout()) {
        Ok(size) if size.ws_col > 0 => WindowSize { rows: size.ws_row, columns: size.ws_col },
        _ => WindowSize { rows: 24, columns: 80 },
    }
}

/// While this lives, every key goes to the command, Ctrl-C too.
pub(super) struct RawMode {
    before: Termios,
    /// The command has had its chance to put the screen in order.
    pub(super) has_ended: bool,
}

impl RawMode {
    pub(super) fn enter() -> io::Result<Self> {
        let before = tcgetattr(io::stdin())?;
        let mut raw = before.clone();
        raw.make_raw();
        tcsetattr(io::stdin(), OptionalActions::Now, &raw)?;
        Ok(Self { before, has_ended: false })
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        // These fail only if the terminal has gone.
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &self.before);
        if !self.has_ended {
            let _ = io::stdout().write_all(RESET_SCREEN.as_bytes());
        }
    }
}

/// Sends standard input. Fails only if that cannot be read, since a command need not take all of it.
pub(super) async fn send_input(to: PipeWriter) -> io::Result<()> {
    let runtime = Handle::current();
    let copy = move || -> io::Result<()> {
        let mut buffer = vec![0; CHUNK_BYTES];
        loop {
            let length = patiently(|| io::stdin().read(&mut buffer))?;
            if length == 0 {
                let _ = runtime.block_on(to.finish());
                return Ok(());
            }
            if runtime.block_on(to.write(&buffer[..length])).is_err() {
                return Ok(());
            }
        }
    };
    spawn_blocking(copy).await?
}

/// Writes a pipe to one of our streams, and returns whether it was complete. Fails only if it cannot be written.
pub(super) async fn show_output(mut from: PipeReader, to: OwnedFd) -> io::Result<bool> {
    let runtime = Handle::current();
    let mut to = File::from(to);
    let copy = move || -> io::Result<bool> {
        loop {
            let Ok(chunk) = runtime.block_on(from.read()) else { return Ok(false) };
            let Some(chunk) = chunk else { return Ok(true) };
            let mut rest = &chunk[..];
            while !rest.is_empty() {
                let written = patiently(|| to.write(rest))?;
                if written == 0 {
                    return Err(io::ErrorKind::WriteZero.into());
                }
                rest = &rest[written..];
            }
        }
    };
    spawn_blocking(copy).await?
}

/// Blocks even on a stream that another program has made non-blocking, as ssh does.
fn patiently(mut attempt: impl FnMut() -> io::Result<usize>) -> io::Result<usize> {
    loop {
        match attempt() {
            Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {
                std::thread::sleep(RETRY_AFTER);
            }
            outcome => return outcome,
        }
    }
}
