//! `swell exec-service --container`: the foreground process that stands for one container.
//!
//! A container need not descend from the engine's client, so a runner's signals do not reliably reach it. This process
//! stops it through the engine. The container is named after the service's main process, so that others can remove it after
//! a kill.

use std::convert::Infallible;
use std::ffi::OsString;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitStatus, Stdio};
use std::sync::OnceLock;
use std::time::Duration;

use groundswell_release::definition::Completes;
use rustix::process::{Pid, getpid, getppid, set_parent_process_death_signal};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::engine::Engine;
use super::serving::{News, Proxy, Started, leave_killed_note};
use super::setup::Setup;
use super::steering::Steering;
use super::{inherited_program, network, options, volumes};
use crate::service::group::{wait_for_exit, watch_exit};
use crate::service::keeper::exit_code;
use crate::service::readiness::{NotifySocket, has_line};
use crate::service::runner::Program;
use crate::service::sandbox::secrets::{self, PrivateFolder, identity};
use crate::service::{print_error, tool};

const POLL_PAUSE: Duration = Duration::from_millis(50);
const ENGINE_PAUSE: Duration = Duration::from_secs(1);
const REPAIR_EVERY: Duration = Duration::from_secs(5);
const KILLED: u8 = 137;

struct Container {
    engine: Engine,
    name: String,
    program: Program,
    notify: NotifySocket,
    private: PrivateFolder,
    proxy: Proxy,
    steering: Mutex<Steering>,
    /// Cancelled when it is asked to end.
    ending: CancellationToken,
    /// Its first process.
    pid: OnceLock<Pid>,
    signalled_at: OnceLock<Instant>,
}

/// `words` are engine, scope and image. Returns the container's exit code.
pub(crate) async fn run_container(words: &[OsString]) -> io::Result<u8> {
    if std::env::var_os("LISTEN_FDS").is_some() {
        return Err(io::Error::other("a container cannot inherit sockets: let the program open its ports"));
    }
    let [engine, scope, image] = texts(words)?;
    let engine = Engine { program: engine, scope };
    let program = inherited_program()?;
    let mut terminate = signal(SignalKind::terminate())?;
    // If the keeper is killed, live long enough to stop the container.
    set_parent_process_death_signal(Some(rustix::process::Signal::TERM))?;
    let proxy = Proxy::inherited(program.container.as_ref().and_then(|setup| setup.serving()))?;
    let main = if proxy.is_there() { getppid() } else { Some(getpid()) };
    let name = engine.container_of(
        &main.and_then(identity).ok_or_else(|| io::Error::other("/proc shows no entry of its process"))?,
    );
    let private = PrivateFolder::create()?;
    let container = Container {
        notify: NotifySocket::open(private.path())?,
        steering: Mutex::new(Steering::new(&name)),
        ending: CancellationToken::new(),
        pid: OnceLock::new(),
        signalled_at: OnceLock::new(),
        engine,
        name,
        program,
        private,
        proxy,
    };
    let asked_to_end = async {
        tokio::select! { _ = terminate.recv() => {}, () = container.proxy.has_hung_up() => {} }
        container.ending.cancel();
        std::future::pending().await
    };
    tokio::select! { biased; never = asked_to_end => never, code = container.live(&image) => code }
}

/// Removes what killed processes left. `words` are engine and scope.
pub(crate) async fn clean_up(words: &[OsString]) -> io::Result<()> {
    let [program, scope] = texts(words)?;
    secrets::remove_abandoned();
    // An engine that is down must not hold the unit's restart up. The next start removes them too.
    let engine = Engine { program, scope };
    warn(tokio::time::timeout(super::STOP_ALLOWANCE / 2, engine.remove_abandoned()).await.unwrap_or(Ok(())));
    Ok(())
}

pub(super) fn texts<const N: usize>(words: &[OsString]) -> io::Result<[String; N]> {
    let texts: Vec<String> = words.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    texts.try_into().map_err(|_| io::Error::other(format!("exec-service: expected {N} arguments")))
}

pub(super) fn warn(removed: Result<(), String>) {
    if let Err(why) = removed {
        print_error(&format_args!("a container may be left until the next start: {why}"));
    }
}

impl Container {
    fn setup(&self) -> Option<&Setup> {
        self.program.container.as_deref()
    }

    fn completes(&self) -> Completes {
        self.setup()
            .filter(|setup| setup.serving().is_some())
            .map_or(Completes::Never, |setup| setup.own.completes)
    }

    async fn live(&self, image: &str) -> io::Result<u8> {
        if self.ending.run_until_cancelled(self.wait_for_engine()).await.is_none() {
            return Ok(0);
        }
        warn(self.engine.remove_abandoned().await);
        let code = match self.create(image).await {
            Ok(_) if self.ending.is_cancelled() => Ok(0),
            Ok(networks) => self.run(networks).await,
            Err(error) => Err(error),
        };
        self.proxy.hang_up();
        self.steering.lock().await.remove().await;
        let removed = self.engine.remove(&self.name).await;
        let code = code?;
        warn(removed);
        if code == 0 && self.completes() != Completes::Never && !self.ending.is_cancelled() {
            print_error(&"the container has completed");
            notify_runner("READY=1");
            self.ending.cancelled().await;
        }
        Ok(code)
    }

    /// That it is down is no fault of the release, so it must not use up the restarts.
    async fn wait_for_engine(&self) {
        let mut has_said = false;
        while let Err(why) = self.engine.check().await {
            if !std::mem::replace(&mut has_said, true) {
                print_error(&why);
                self.proxy.tell(&News::WaitsFor("the container engine is down".to_owned()));
            }
            notify_runner(&format!("EXTEND_TIMEOUT_USEC={}", super::START_ALLOWANCE.as_micros()));
            sleep(ENGINE_PAUSE).await;
        }
    }

    /// `image` is an id, or for a container of its own a path. Returns the lock that keeps its networks from being
    /// removed before it runs.
    async fn create(&self, image: &str) -> io::Result<Option<std::fs::File>> {
        let engine = &self.engine;
        let mut command = self.engine.command();
        let mut id = image.to_owned();
        let mut lock = None;
        command.arg("create").arg(format!("--name={}", self.name));
        if let Some(setup) = self.setup() {
            let files = self.program.slot.join(image);
            id = super::load(&files, &setup.component, &setup.data).await.map_err(io::Error::other)?;
            volumes::make_missing(engine, setup, (&id, &files), &self.name).await?;
            if !setup.own.networks.is_empty() {
                lock = Some(network::lock(&setup.data).await?);
                network::make_missing(engine, setup).await?;
            }
            command.args(network::options(setup)).args(self.steering.lock().await.add_links(setup).await);
        }
        options::add_all(&mut command, (engine, &id), &self.program, &self.private, self.notify.path())?;
        tool::output(&mut command, tool::SLOW).await.map_err(io::Error::other)?;
        if let Some(setup) = self.setup() {
            network::connect_others(engine, setup, &self.name).await?;
        }
        Ok(lock)
    }

    async fn run(&self, networks: Option<std::fs::File>) -> io::Result<u8> {
        let engine_started_at = self.engine.started_at();
        let status = tokio::select! {
            status = self.attach() => status?,
            failure = self.watch(networks) => return Err(failure),
            never = self.relay_notifications() => match never {},
            never = self.stop_when_asked() => match never {},
        };
        self.proxy.hang_up();
        let code = exit_code(Some(status.into_raw()));
        let has_ignored =
            code == KILLED && self.signalled_at.get().is_some_and(|at| at.elapsed() >= self.program.grace);
        if has_ignored {
            let Program { version, grace, .. } = &self.program;
            let note = format!(
                "version {version} ignored its stop signal for {grace:?}, and was killed: let it handle that, or give it the option --init, in Compose `init: true`"
            );
            print_error(&note);
            self.setup().into_iter().for_each(|setup| leave_killed_note(setup, &note));
        }
        if self.ending.is_cancelled() {
            return Ok(code);
        }
        let state = self.engine.inspect(&self.name).await;
        if state.is_err() || self.engine.started_at() != engine_started_at {
            print_error(&"the container has ended with its engine");
            // Whatever it answered to the signal, it has not completed.
            return Ok(code.max(1));
        }
        // When memory runs out, podman leaves a file `oom` in its working directory.
        if code != 0
            && (self.private.path().join("oom").exists()
                || state.is_ok_and(|state| state.ran_out_of_memory()))
        {
            print_error(&"the container was killed: it ran out of memory");
        }
        Ok(code)
    }

    /// Starts it, and passes its output on until it ends. With `live-restore` it outlives its engine.
    async fn attach(&self) -> io::Result<ExitStatus> {
        let mut words = ["start", "--attach"];
        loop {
            let mut client = self.engine.command();
            client.current_dir(self.private.path()).stdin(Stdio::null()).kill_on_drop(true);
            let status = client.args(words).arg(&self.name).status().await?;
            let Some(first) =
                self.pid.get().filter(|pid| identity(**pid).is_some()).and_then(|pid| watch_exit(*pid).ok())
            else {
                return Ok(status);
            };
            tokio::select! {
                () = wait_for_exit(&first) => return Ok(status),
                () = async { sleep(ENGINE_PAUSE).await; self.wait_for_engine().await; } => words = ["attach", "--no-stdin"],
            }
        }
    }

    /// Says when it runs and when it serves. Returns only if it cannot serve.
    async fn watch(&self, networks: Option<std::fs::File>) -> io::Error {
        let (state, pid) = loop {
            sleep(POLL_PAUSE).await;
            if let Ok(state) = self.engine.inspect(&self.name).await
                && let Some(pid) = state.pid()
            {
                break (state, *self.pid.get_or_init(|| pid));
            }
        };
        drop(networks);
        let serving = self.setup().and_then(|setup| Some((setup, setup.serving()?)));
        // Otherwise the agent has a way of its own to ask.
        let is_awaited =
            serving.is_some_and(|(_, serving)| serving.proxied.is_empty() && serving.check.is_none());
        let report_ready = |is_due: bool| {
            if is_due && self.program.notify_within.is_none() && self.completes() != Completes::Must {
                notify_runner("READY=1");
            }
        };
        report_ready(!is_awaited);
        let Some((setup, serving)) = serving else { return std::future::pending().await };
        let serve = async {
            if self.ending.run_until_cancelled(self.started(pid).until_ready(setup, serving)).await.is_some()
            {
                match Started::addresses(serving, &state) {
                    Ok(addresses) => self.proxy.tell(&News::Listens(addresses)),
                    Err(error) => return error,
                }
                self.steering.lock().await.lead_here(setup, &state).await;
                report_ready(is_awaited);
            }
            loop {
                sleep(REPAIR_EVERY).await;
                self.steering.lock().await.repair().await;
            }
        };
        // An engine that is going down says so late.
        let ended = async {
            match watch_exit(pid) {
                Ok(first) => wait_for_exit(&first).await,
                Err(_) => std::future::pending().await,
            }
        };
        tokio::select! { failure = serve => return failure, () = ended => {} }
        self.proxy.hang_up();
        self.steering.lock().await.remove().await;
        std::future::pending().await
    }

    fn started(&self, pid: Pid) -> Started<'_> {
        Started { engine: &self.engine, name: &self.name, program: &self.program, pid, proxy: &self.proxy }
    }

    /// The engine sends the image's stop signal, and kills after the grace period.
    async fn stop_when_asked(&self) -> Infallible {
        self.ending.cancelled().await;
        let had_links = self.steering.lock().await.lead_away().await;
        // Only where another version serves meanwhile.
        if let Some(pid) = self.pid.get().filter(|_| had_links && self.program.nonblocking) {
            self.started(*pid).until_unused().await;
        }
        let seconds = options::seconds(&self.program).to_string();
        let limit = self.program.grace.saturating_add(tool::QUICK);
        self.signalled_at.get_or_init(Instant::now);
        // Repeated, because it does nothing to a container that is only about to start.
        loop {
            let _ =
                tool::output(self.engine.command().args(["stop", "-t", &seconds, &self.name]), limit).await;
            sleep(POLL_PAUSE).await;
        }
    }

    /// systemd listens only to processes of the unit, which the container's are not.
    async fn relay_notifications(&self) -> Infallible {
        loop {
            let message = self.notify.receive().await;
            // Only these: others, such as MAINPID, would speak with this process's authority.
            ["READY=1", "WATCHDOG=1"]
                .into_iter()
                .filter(|line| has_line(&message, line))
                .for_each(notify_runner);
        }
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
