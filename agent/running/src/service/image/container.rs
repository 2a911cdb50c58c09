//! `swell exec-service --container`: the foreground process that stands for one container.
//!
//! A container need not descend from the engine's client, so a runner's signals do not reliably reach it. This process
//! stops it through the engine. The container is named after this process, so that others can remove it after a kill.

use std::convert::Infallible;
use std::ffi::OsString;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::os::unix::process::ExitStatusExt;
use std::time::Duration;

use futures::FutureExt;
use rustix::process::set_parent_process_death_signal;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::sleep;

use super::engine::Engine;
use super::{PROGRAM_VARIABLE, options};
use crate::service::keeper::exit_code;
use crate::service::readiness::{NotifySocket, has_line};
use crate::service::runner::Program;
use crate::service::sandbox::secrets::{self, PrivateFolder};
use crate::service::{print_error, tool};

const POLL_PAUSE: Duration = Duration::from_millis(100);

struct Container {
    engine: Engine,
    name: String,
    program: Program,
    notify: NotifySocket,
    private: PrivateFolder,
}

/// `words` are engine, scope and image. Returns the container's exit code.
pub(crate) async fn run_container(words: &[OsString]) -> io::Result<u8> {
    let [engine, scope, image] = texts(words)?;
    let engine = Engine { program: engine, scope };
    let program = inherited_program()?;
    let mut terminate = signal(SignalKind::terminate())?;
    // If the keeper is killed, live long enough to stop the container.
    set_parent_process_death_signal(Some(rustix::process::Signal::TERM))?;
    warn(engine.remove_abandoned().await);

    let private = PrivateFolder::create()?;
    let notify = NotifySocket::open(private.path())?;
    let container = Container { name: engine.own_container()?, engine, program, notify, private };
    container.create(&image).await?;
    let code = container.run(&mut terminate).await;
    warn(container.engine.remove(&container.name).await);
    code
}

/// Removes what killed processes left. `words` are engine and scope.
pub(crate) async fn clean_up(words: &[OsString]) -> io::Result<()> {
    let [program, scope] = texts(words)?;
    secrets::remove_abandoned();
    Engine { program, scope }.remove_abandoned().await.map_err(io::Error::other)
}

fn texts<const N: usize>(words: &[OsString]) -> io::Result<[String; N]> {
    let texts: Vec<String> = words.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    texts.try_into().map_err(|_| io::Error::other(format!("exec-service: expected {N} arguments")))
}

fn inherited_program() -> io::Result<Program> {
    if std::env::var_os("LISTEN_FDS").is_some() {
        return Err(io::Error::other("a container cannot inherit sockets: let the program open its ports"));
    }
    serde_json::from_str(&std::env::var(PROGRAM_VARIABLE).unwrap_or_default()).map_err(|error| {
        io::Error::other(format!(
            "the container's settings cannot be read ({error}): its paths must be UTF-8"
        ))
    })
}

fn warn(removed: Result<(), String>) {
    if let Err(why) = removed {
        print_error(&format_args!("a container may be left until the next start: {why}"));
    }
}

impl Container {
    async fn create(&self, image: &str) -> io::Result<()> {
        let mut command = self.engine.command();
        command.arg("create").arg(format!("--name={}", self.name));
        command.args(options::prepare(&self.program, &self.private, self.notify.path())?);
        command.args(["--", image]).args(&self.program.command);
        tool::output(&mut command, tool::SLOW).await.map(drop).map_err(io::Error::other)
    }

    async fn run(&self, terminate: &mut Signal) -> io::Result<u8> {
        if terminate.recv().now_or_never().is_some() {
            return Ok(0);
        }
        // When memory runs out, podman leaves a file `oom` in its working directory.
        let folder = self.private.path();
        let mut client =
            self.engine.command().current_dir(folder).args(["start", "--attach", &self.name]).spawn()?;
        let status = tokio::select! {
            status = client.wait() => status?,
            never = self.relay_notifications() => match never {},
            never = self.stop_on(terminate) => match never {},
        };
        if !status.success() && (folder.join("oom").exists() || self.is("OOMKilled").await) {
            print_error(&"the container was killed: it ran out of memory");
        }
        Ok(exit_code(Some(status.into_raw())))
    }

    /// The engine sends the image's stop signal, and kills after the grace period.
    async fn stop_on(&self, terminate: &mut Signal) -> Infallible {
        terminate.recv().await;
        let seconds = self.program.grace.as_millis().div_ceil(1000).to_string();
        let limit = self.program.grace.saturating_add(tool::QUICK);
        // Repeated, because it does nothing to a container that is only about to start.
        loop {
            let _ =
                tool::output(self.engine.command().args(["stop", "-t", &seconds, &self.name]), limit).await;
            sleep(POLL_PAUSE).await;
        }
    }

    /// systemd listens only to processes of the unit, which the container's are not.
    async fn relay_notifications(&self) -> Infallible {
        if self.program.notify_within.is_none() {
            while !self.is("Running").await {
                sleep(POLL_PAUSE).await;
            }
            notify_runner("READY=1");
        }
        loop {
            let message = self.notify.receive().await;
            // Only these: others, such as MAINPID, would speak with this process's authority.
            ["READY=1", "WATCHDOG=1"]
                .into_iter()
                .filter(|line| has_line(&message, line))
                .for_each(notify_runner);
        }
    }

    async fn is(&self, state: &str) -> bool {
        let format = format!("--format={{{{.State.{state}}}}}");
        let answer = self.engine.ask(&["container", "inspect", &format, &self.name]).await;
        answer.is_ok_and(|answer| answer.trim() == "true")
    }
}

fn notify_runner(line: &str) {
    let Some(path) = std::env::var_os("NOTIFY_SOCKET") else { return };
    let address = match path.as_encoded_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name),
        None => SocketAddr::from_pathname(&path),
    };
    if let Err(error) = address.and_then(|to| UnixDatagram::unbound()?.send_to_addr(line.as_bytes(), &to)) {
        print_error(&format_args!("{line} could not be passed on: {error}"));
    }
}
