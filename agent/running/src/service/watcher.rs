//! `swell exec-service --watch`: runs a command until a deadline that the agent keeps moving, and sends it the output.
//!
//! The deadline holds without the agent, so a migration ends before its lease does. The two talk over a Unix socket: the
//! agent sends deadlines as eight bytes each, and the watcher sends what the command prints.

use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rustix::process::{Pid, Signal, getpid, kill_process, set_child_subreaper};
use rustix::time::{ClockId, clock_gettime};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, watch};

use super::keeper::{exit_code, reap, signal_descendants};
use super::shim::{SHIM_COMMAND, WATCH_FLAG, print_error};

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long the last output may take to reach a slow reader.
const OUTPUT_WAIT: Duration = Duration::from_secs(10);
const LINE_BYTES_MAX: u64 = 8 * 1024;

/// A moment, in milliseconds since the boot. The time that the machine has slept counts too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Deadline(u64);

impl Deadline {
    pub const NEVER: Self = Self(u64::MAX);

    pub fn after(time: Duration) -> Self {
        let now = Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default();
        Self(u64::try_from((now + time).as_millis()).unwrap_or(u64::MAX))
    }

    pub fn at(milliseconds: u64) -> Self {
        Self(milliseconds)
    }

    pub fn milliseconds(self) -> u64 {
        self.0
    }

    pub fn has_passed(self) -> bool {
        Self::after(Duration::ZERO) >= self
    }
}

/// The agent's end of the socket.
pub struct Watch {
    name: String,
    listener: tokio::net::UnixListener,
}

impl Watch {
    pub fn open() -> io::Result<Self> {
        let name = format!(
            "swell-watch-{:016x}",
            getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?
        );
        let listener = UnixListener::bind_addr(&SocketAddr::from_abstract_name(&name)?)?;
        listener.set_nonblocking(true)?;
        Ok(Self { name, listener: tokio::net::UnixListener::from_std(listener)? })
    }

    /// Returns the words to put before a command so that it runs under a watcher. `swell` must be a copy that its user
    /// may run.
    pub fn words(&self, swell: &Path) -> [String; 4] {
        [&swell.display().to_string(), SHIM_COMMAND, WATCH_FLAG, &self.name].map(str::to_owned)
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Waits for a process of `user`. Anybody can connect to an abstract socket.
    pub(super) async fn accept(&self, user: u32) -> io::Result<tokio::net::UnixStream> {
        loop {
            let (stream, _) = self.listener.accept().await?;
            if stream.peer_cred()?.uid() == user {
                return Ok(stream);
            }
        }
    }

    /// Sends each `deadline` to the watcher that runs as `user`, and passes its output to `lines` until that ends.
    pub async fn serve(
        self,
        user: u32,
        mut deadline: watch::Receiver<Deadline>,
        lines: Option<mpsc::Sender<String>>,
    ) -> io::Result<()> {
        let (reader, mut writer) = self.accept(user).await?.into_split();

        let send = async {
            loop {
                let Deadline(at) = *deadline.borrow_and_update();
                if writer.write_u64_le(at).await.is_err() || deadline.changed().await.is_err() {
                    return std::future::pending().await;
                }
            }
        };
        let receive = async {
            let mut reader = BufReader::new(reader);
            let mut line = Vec::new();
            while (&mut reader).take(LINE_BYTES_MAX).read_until(b'\n', &mut line).await? > 0 {
                let text = String::from_utf8_lossy(&line).trim_end_matches(['\n', '\r']).to_owned();
                if let Some(lines) = &lines {
                    // The command goes on when its reader has gone.
                    let _ = lines
                        .send(groundswell_secrets::mask::mask_cut(&text, !line.ends_with(b"\n")).to_string())
                        .await;
                }
                line.clear();
            }
            Ok(())
        };
        tokio::select! { never = send => never, ended = receive => ended }
    }
}

/// Runs the command, and kills it at the deadline. `words` are the socket's name and the command. Returns the command's
/// exit code, once all its processes are gone.
pub(super) async fn run(words: &[OsString]) -> io::Result<u8> {
    let [name, program, arguments @ ..] = words else { return Err(io::ErrorKind::InvalidInput.into()) };
    set_child_subreaper(Some(getpid()))?;
    let mut terminate = signal(SignalKind::terminate())?;
    let agent = UnixStream::connect_addr(&SocketAddr::from_abstract_name(name.as_encoded_bytes())?)?;
    let deadline = follow_deadlines(agent.try_clone()?)?;
    let is_late = || Deadline(deadline.load(Ordering::Relaxed)).has_passed();
    if is_late() {
        return Err(io::Error::other("its lease has expired"));
    }

    let (output, input) = io::pipe()?;
    let child = Command::new(program).args(arguments).stdout(input.try_clone()?).stderr(input).spawn();
    let cannot_run = |error| {
        let why = format!("cannot run {}: {error}", Path::new(program).display());
        // Whoever asked for a task sees only what goes this way.
        let _ = writeln!(&agent, "{why}");
        io::Error::other(why)
    };
    let main = Pid::from_child(&child.map_err(cannot_run)?);
    let copying = std::thread::spawn(move || copy_output(output, agent));

    let mut status = None;
    let mut missed_deadline = false;
    loop {
        let reaped = reap(main);
        status = status.or(reaped.main);
        if reaped.childless {
            break;
        }
        missed_deadline |= status.is_none() && is_late();
        if missed_deadline || status.is_some() {
            signal_descendants(Signal::KILL);
        }
        let got_sigterm = tokio::time::timeout(POLL_INTERVAL, terminate.recv()).await.is_ok();
        if got_sigterm && status.is_none() {
            let _ = kill_process(main, Signal::TERM);
        }
    }

    if missed_deadline {
        let command: Vec<String> = words.iter().map(|word| word.to_string_lossy().into_owned()).collect();
        super::image::remove_after_kill(&command).await;
    }
    let give_up = Deadline::after(OUTPUT_WAIT);
    while !copying.is_finished() && !give_up.has_passed() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    if missed_deadline {
        print_error(&"it was killed, since its lease was not renewed");
    }
    Ok(exit_code(status))
}

/// Waits for the agent's first deadline, and returns a value that a thread keeps at the latest one.
fn follow_deadlines(mut agent: UnixStream) -> io::Result<Arc<AtomicU64>> {
    let mut next = move || {
        let mut bytes = [0; 8];
        agent.read_exact(&mut bytes).map(|()| u64::from_le_bytes(bytes))
    };
    let deadline = Arc::new(AtomicU64::new(next()?));
    let latest = Arc::clone(&deadline);
    std::thread::spawn(move || {
        while let Ok(at) = next() {
            latest.store(at, Ordering::Relaxed);
        }
    });
    Ok(deadline)
}

/// Copies the command's output to standard output and to the agent. It needs a thread, since either write may block.
fn copy_output(mut output: io::PipeReader, mut agent: UnixStream) {
    let mut buffer = [0; 8 * 1024];
    while let Ok(length @ 1..) = output.read(&mut buffer) {
        // Neither a full disk nor a dead agent ends the command.
        let _ = io::stdout().write_all(&buffer[..length]).and_then(|()| io::stdout().flush());
        let _ = agent.write_all(&buffer[..length]);
    }
}
