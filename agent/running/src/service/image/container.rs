//! `swell exec-service --container`: the wrapper, a foreground process that runs one container and ends with it.
//!
//! A container need not descend from the engine's client, so a runner's signals do not reliably reach it. This process
//! stops it through the engine. The container is created under the name of the service's main process, so that others
//! can remove it after a kill.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitStatus, Stdio};
use std::sync::OnceLock;
use std::time::Duration;

use groundswell_release::definition::Completes;
use rustix::process::{Pid, getpid, getppid, set_parent_process_death_signal};
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::engine::{ContainerInfo, Engine, RENAMED_LABEL};
use super::error::EngineError;
use super::gate::Gate;
use super::kept::{Kept, Place};
use super::links::LinkTable;
use super::naming::Naming;
use super::note::leave_note;
use super::proxy_channel::{News, ProxyChannel};
use super::readiness::{RunningContainer, addresses_for_proxy};
use super::setup::{Serving, Setup};
use super::{inherited_program, network, options, volumes};
use crate::service::group::{wait_for_exit, watch_exit};
use crate::service::identity::identity;
use crate::service::keeper::exit_code;
use crate::service::readiness::{NotifySocket, has_line};
use crate::service::runner::Program;
use crate::service::sandbox::secrets::{self, PrivateFolder};
use crate::service::{print_error, tool};

const POLL_PAUSE: Duration = Duration::from_millis(50);
const ENGINE_RETRY_PAUSE: Duration = Duration::from_secs(1);
const LINK_REPAIR_INTERVAL: Duration = Duration::from_secs(5);
/// The exit code after SIGKILL: 128 plus the signal's number.
const KILLED_EXIT_CODE: u8 = 137;

/// The state of the wrapper.
struct Container {
    engine: Engine,
    /// The identity of the service's main process.
    owner: String,
    /// The name under which a new container is created.
    name: String,
    /// The container, once it exists.
    created: OnceLock<Kept>,
    gate: OnceLock<Gate>,
    program: Program,
    /// Receives the container's sd_notify(3) messages.
    notify: NotifySocket,
    /// Holds the container's secrets and its file of variables.
    private: PrivateFolder,
    proxy: ProxyChannel,
    links: Mutex<LinkTable>,
    /// Cancelled when the runner or the proxy asks the wrapper to end.
    ending: CancellationToken,
    /// The container's first process.
    pid: OnceLock<Pid>,
    /// When the engine was first told to stop the container.
    signalled_at: OnceLock<Instant>,
}

/// Runs the inherited program in a new container, and returns its exit code. `words` are engine, scope and image.
pub(crate) async fn run_container(words: &[OsString]) -> io::Result<u8> {
    if std::env::var_os("LISTEN_FDS").is_some() {
        return Err(io::Error::other("a container cannot inherit sockets: let the program open its ports"));
    }
    let [engine, scope, image] = exact_arguments(words)?;
    let engine = Engine { program: engine, scope };
    let program = inherited_program()?;
    let mut terminate = signal(SignalKind::terminate())?;
    // If the keeper is killed, live long enough to stop the container.
    set_parent_process_death_signal(Some(rustix::process::Signal::TERM))?;

    let proxy = ProxyChannel::inherited(program.container.as_ref().and_then(|setup| setup.serving()))?;
    let main = if proxy.exists() { getppid() } else { Some(getpid()) };
    let owner =
        main.and_then(identity).ok_or_else(|| io::Error::other("/proc shows no entry of its process"))?;
    let name = engine.container_name(&owner);
    let private = PrivateFolder::create()?;
    let container = Container {
        notify: NotifySocket::open(private.path())?,
        links: Mutex::new(LinkTable::new(&name)),
        ending: CancellationToken::new(),
        created: OnceLock::new(),
        gate: OnceLock::new(),
        pid: OnceLock::new(),
        signalled_at: OnceLock::new(),
        engine,
        owner,
        name,
        program,
        private,
        proxy,
    };

    let asked_to_end = async {
        tokio::select! { _ = terminate.recv() => {}, () = container.proxy.closed() => {} }
        container.ending.cancel();
        std::future::pending().await
    };
    tokio::select! {
        biased;
        never = asked_to_end => never,
        code = container.create_run_and_remove(&image) => code,
    }
}

/// Removes what killed processes left. `words` are engine and scope.
pub(crate) async fn clean_up(words: &[OsString]) -> io::Result<()> {
    let [program, scope] = exact_arguments(words)?;
    secrets::remove_abandoned();
    // An engine that is down must not hold the unit's restart up. The next start removes them too.
    let engine = Engine { program, scope };
    if let Ok(removed) = tokio::time::timeout(super::STOP_ALLOWANCE / 2, engine.remove_abandoned()).await {
        warn_if_not_removed(removed);
    }
    Ok(())
}

/// Returns the words as text. Fails unless there are exactly `N`.
pub(super) fn exact_arguments<const N: usize>(words: &[OsString]) -> io::Result<[String; N]> {
    let texts: Vec<String> = words.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    texts.try_into().map_err(|_| io::Error::other(format!("exec-service: expected {N} arguments")))
}

pub(super) fn warn_if_not_removed(removed: Result<(), EngineError>) {
    if let Err(why) = removed {
        print_error(&format_args!("a container may be left until the next start: {why}"));
    }
}

impl Container {
    fn setup(&self) -> Option<&Setup> {
        self.program.container.as_deref()
    }

    /// Returns what the engine knows the container by for all its life.
    fn id(&self) -> &str {
        self.created.get().map_or(&self.name, |created| &created.id)
    }

    /// Returns whether the service may, or must, exit with 0 instead of running on.
    fn completes(&self) -> Completes {
        match self.setup() {
            Some(setup) if setup.serving().is_some() => setup.container.completes,
            _ => Completes::Never,
        }
    }

    /// Takes the container through its whole life, and returns its exit code.
    async fn create_run_and_remove(&self, image: &str) -> io::Result<u8> {
        if self.ending.run_until_cancelled(self.wait_for_engine()).await.is_none() {
            return Ok(0);
        }
        warn_if_not_removed(self.engine.remove_abandoned().await);

        let place = Place::take(&self.engine, &self.program, &self.owner).await?;
        let code = match self.create(image, place.as_ref()).await {
            Ok(_) if self.ending.is_cancelled() => Ok(0),
            Ok(network_lock) => self.run(network_lock).await,
            Err(error) => Err(error),
        };

        self.proxy.hang_up();
        self.links.lock().await.remove().await;
        let removed = self.remove_or_keep(place.as_ref()).await;
        let code = code?;
        warn_if_not_removed(removed);

        // The wrapper of a completed container lives on, or the runner would start it again.
        if code == 0 && self.completes() != Completes::Never && !self.ending.is_cancelled() {
            print_error(&"the container has completed");
            notify_runner("READY=1");
            self.ending.cancelled().await;
        }
        Ok(code)
    }

    async fn remove_or_keep(&self, place: Option<&Place>) -> Result<(), EngineError> {
        let Some(place) = place else { return self.engine.remove(self.id()).await };
        let is_kept = place.kept().is_some_and(|kept| kept.id == self.id());
        let removed = if is_kept { Ok(()) } else { self.engine.remove(self.id()).await };
        place.leave(&self.engine).await?;
        removed
    }

    /// Waits until the engine answers. Its outage is no fault of the release, so it must not use up the restarts.
    async fn wait_for_engine(&self) {
        let mut has_reported = false;
        while let Err(why) = self.engine.diagnose().await {
            if !has_reported {
                has_reported = true;
                print_error(&why);
                self.proxy.send(&News::WaitsFor("the container engine is down".to_owned()));
            }
            notify_runner(&format!("EXTEND_TIMEOUT_USEC={}", super::START_ALLOWANCE.as_micros()));
            sleep(ENGINE_RETRY_PAUSE).await;
        }
    }

    /// Creates the container with its volumes and networks, unless its `place` has it. `image` is an id, or for a
    /// container of its own a path. Returns the lock that keeps its networks from being removed before it runs.
    async fn create(&self, image: &str, place: Option<&Place>) -> io::Result<Option<std::fs::File>> {
        let engine = &self.engine;
        let mut command = self.engine.command();
        let mut id = image.to_owned();
        let mut lock = None;
        let mut networks = Vec::new();
        let mut notify = self.notify.path().to_owned();
        command.arg("create").arg(format!("--name={}", self.name));
        if let Some(wanted) = self.setup().and_then(Setup::wanted_name) {
            command.arg(format!("--label={RENAMED_LABEL}={wanted}/{}", self.name));
        }
        let naming_words = command.as_std().get_args().len();

        if let Some(place) = place {
            self.private.set_alias(place.link("private", self.private.path())?);
            notify = place.link("notify", &notify)?;
            command.arg(place.label_option());
        }
        if let Some(setup) = self.setup() {
            let files = self.program.slot.join(image);
            id = super::load(&files, &setup.component, &setup.data).await.map_err(io::Error::other)?;
            volumes::make_missing(engine, setup, &id, &files, &self.name).await?;
            command.args(self.prepare_health_check(setup, &id).await?);
            if !setup.container.networks.is_empty() {
                lock = Some(network::lock(&setup.data).await?);
                networks = network::make_missing(engine, setup).await?;
            }
            command.args(network::create_options(setup));
            command.args(self.links.lock().await.add_links(setup).await);
        }
        options::add_all(&mut command, engine, &id, &self.program, &self.private, &notify)?;

        let settings = command.as_std().get_args().skip(naming_words);
        let fingerprint = fingerprint_of(settings.chain(networks.iter().map(OsStr::new)));
        if !self.resume(place, &fingerprint).await? {
            self.create_new(command, fingerprint, place).await?;
        }
        Ok(lock)
    }

    /// Takes up the container of `place`, if the engine still has that and it was created in the same way.
    async fn resume(&self, place: Option<&Place>, fingerprint: &str) -> io::Result<bool> {
        let Some(kept) = place.and_then(Place::kept) else { return Ok(false) };
        let why = if !self.engine.has(&kept.id).await.map_err(io::Error::other)? {
            "was removed from the engine"
        } else if kept.fingerprint != fingerprint {
            "has other options or networks"
        } else {
            self.created.get_or_init(|| kept);
            return Ok(true);
        };
        print_error(&format_args!("a new container is made, since the last one {why}"));
        Ok(false)
    }

    async fn create_new(
        &self,
        mut command: Command,
        fingerprint: String,
        place: Option<&Place>,
    ) -> io::Result<()> {
        let printed = tool::output(&mut command, tool::SLOW).await.map_err(io::Error::other)?;
        let may_be_renamed = self.setup().and_then(Setup::wanted_name).is_some();
        let id = if may_be_renamed { printed.trim().to_owned() } else { self.name.clone() };
        let slot = self.program.slot.clone();
        let created = self.created.get_or_init(|| Kept { name: self.name.clone(), id, fingerprint, slot });
        if let Some(setup) = self.setup() {
            network::connect_remaining(&self.engine, setup, &self.name).await?;
        }
        place.map_or(Ok(()), |place| place.keep(created))
    }

    /// Returns the options for the engine's health check. The agent runs the program's checks itself, so it is only a gate.
    async fn prepare_health_check(&self, setup: &Setup, image: &str) -> io::Result<Vec<String>> {
        // With no other version to serve and no check to pass, a gate would only keep clients away for longer.
        let overlaps = self.program.nonblocking;
        let gains_by_gate = setup.serving().is_some_and(|serving| overlaps || serving.check.is_some());
        if gains_by_gate
            && setup.container.is_behind_traefik()
            && let Some(gate) =
                Gate::create(&self.engine, setup, image, &self.name, self.private.path()).await?
        {
            return Ok(self.gate.get_or_init(|| gate).options());
        }
        Ok(vec!["--no-healthcheck".to_owned()])
    }

    /// Starts the created container, and returns its exit code once it has ended.
    async fn run(&self, network_lock: Option<std::fs::File>) -> io::Result<u8> {
        let engine_started_at = self.engine.started_at();
        let status = tokio::select! {
            status = self.attach() => status?,
            failure = self.watch(network_lock) => return Err(failure),
            never = self.relay_notifications() => match never {},
            never = self.stop_when_asked() => match never {},
        };
        self.proxy.hang_up();

        let code = exit_code(Some(status.into_raw()));
        if code == KILLED_EXIT_CODE {
            self.warn_if_stop_signal_was_ignored();
        }
        if self.ending.is_cancelled() {
            return Ok(code);
        }

        let state = self.engine.inspect(self.id()).await;
        if state.is_err() || self.engine.started_at() != engine_started_at {
            print_error(&"the container has stopped with its engine");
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

    /// Tells the log and the agent if the container was killed at the end of its grace period.
    fn warn_if_stop_signal_was_ignored(&self) {
        let Program { version, grace, .. } = &self.program;
        let is_grace_over = self.signalled_at.get().is_some_and(|at| at.elapsed() >= *grace);
        if !is_grace_over {
            return;
        }
        let note = format!(
            "version {version} ignored its stop signal for {grace:?}, and was killed: let it handle that, or give it the option --init, in Compose `init: true`"
        );
        match self.setup() {
            Some(setup) => leave_note(setup, &note),
            None => print_error(&note),
        }
    }

    /// Starts the container, and passes its output on until it ends. With Docker's `live-restore` it outlives its
    /// engine, and is then attached to again.
    async fn attach(&self) -> io::Result<ExitStatus> {
        let mut words = ["start", "--attach"];
        loop {
            let mut client = self.engine.command();
            client.current_dir(self.private.path()).stdin(Stdio::null()).kill_on_drop(true);
            let status = client.args(words).arg(self.id()).status().await?;

            let living = self.pid.get().filter(|pid| identity(**pid).is_some());
            let Some(exit) = living.and_then(|pid| watch_exit(*pid).ok()) else { return Ok(status) };
            let engine_is_back = async {
                sleep(ENGINE_RETRY_PAUSE).await;
                self.wait_for_engine().await;
            };
            tokio::select! {
                () = wait_for_exit(&exit) => return Ok(status),
                () = engine_is_back => words = ["attach", "--no-stdin"],
            }
        }
    }

    /// Tells the runner and the proxy when the container runs, serves and ends. Returns only if it cannot serve.
    async fn watch(&self, network_lock: Option<std::fs::File>) -> io::Error {
        let (info, pid) = self.wait_until_started().await;
        drop(network_lock);

        if !self.decides_readiness() {
            self.report_ready();
        }
        let Some(setup) = self.setup() else { return std::future::pending().await };
        let Some(serving) = setup.serving() else { return std::future::pending().await };

        // The process is watched directly, since an engine that is going down reports its end late.
        let ended = async {
            match watch_exit(pid) {
                Ok(exit) => wait_for_exit(&exit).await,
                Err(_) => std::future::pending().await,
            }
        };
        tokio::select! {
            failure = self.serve(setup, serving, &info, pid) => return failure,
            never = self.hold_name(setup) => match never {},
            () = ended => {}
        }
        self.proxy.hang_up();
        self.links.lock().await.remove().await;
        std::future::pending().await
    }

    async fn hold_name(&self, setup: &Setup) -> ! {
        let own_name = self.created.get().map_or(&self.name, |created| &created.name);
        let naming = Naming { engine: &self.engine, setup, id: self.id(), own_name };
        naming.hold_until(&self.ending).await;
        std::future::pending().await
    }

    /// Polls the engine until the container has a first process, and remembers that.
    async fn wait_until_started(&self) -> (ContainerInfo, Pid) {
        loop {
            sleep(POLL_PAUSE).await;
            if let Ok(info) = self.engine.inspect(self.id()).await
                && let Some(pid) = info.pid()
            {
                return (info, *self.pid.get_or_init(|| pid));
            }
        }
    }

    /// Sends clients to the container once it is ready, and keeps its links working. Returns only on failure.
    async fn serve(&self, setup: &Setup, serving: &Serving, info: &ContainerInfo, pid: Pid) -> io::Error {
        let running = self.running(pid);
        let is_ready = self.ending.run_until_cancelled(running.until_ready(setup, serving)).await.is_some();
        if is_ready {
            match addresses_for_proxy(serving, info) {
                Ok(addresses) => self.proxy.send(&News::Listens(addresses)),
                Err(error) => return error,
            }
            self.links.lock().await.start_routing(setup, info).await;
            if let Some(gate) = self.gate.get()
                && let Some(Err(error)) = self.ending.run_until_cancelled(gate.open(self.id())).await
            {
                return error;
            }
            if self.decides_readiness() {
                self.report_ready();
            }
        }
        loop {
            sleep(LINK_REPAIR_INTERVAL).await;
            self.links.lock().await.repair().await;
        }
    }

    /// Returns whether only this process can tell when the service is ready. Otherwise the agent asks the proxy, or runs
    /// the health check itself.
    fn decides_readiness(&self) -> bool {
        let serving = self.setup().and_then(Setup::serving);
        serving.is_some_and(|serving| serving.proxied.is_empty() && serving.check.is_none())
    }

    /// Sends the runner `READY=1`, unless the program sends that itself or must complete first.
    fn report_ready(&self) {
        if self.program.notify_within.is_none() && self.completes() != Completes::Must {
            notify_runner("READY=1");
        }
    }

    fn running(&self, pid: Pid) -> RunningContainer<'_> {
        RunningContainer {
            engine: &self.engine,
            name: self.id(),
            program: &self.program,
            pid,
            proxy: &self.proxy,
        }
    }

    /// Stops the container once the wrapper is asked to end. The engine sends the image's stop signal, and kills after
    /// the grace period.
    async fn stop_when_asked(&self) -> ! {
        self.ending.cancelled().await;
        let had_links = self.links.lock().await.stop_routing().await;
        // Clients are waited for only where another version serves meanwhile.
        let overlaps_next_version = self.program.nonblocking;
        if overlaps_next_version && let Some(gate) = self.gate.get() {
            gate.hand_over(self.id(), self.program.grace).await;
        }
        if (had_links || self.gate.get().is_some())
            && overlaps_next_version
            && let Some(pid) = self.pid.get()
        {
            self.running(*pid).until_unused().await;
        }

        let seconds = options::grace_seconds(&self.program).to_string();
        let limit = self.program.grace.saturating_add(tool::QUICK);
        self.signalled_at.get_or_init(Instant::now);
        // Repeated, because it does nothing to a container that is only about to start.
        loop {
            let _ =
                tool::output(self.engine.command().args(["stop", "-t", &seconds, self.id()]), limit).await;
            sleep(POLL_PAUSE).await;
        }
    }

    /// Passes the container's notifications on to the runner. systemd listens only to processes of the unit, which the
    /// container's are not.
    async fn relay_notifications(&self) -> ! {
        loop {
            let message = self.notify.receive().await;
            // Only these: others, such as MAINPID, would speak with this process's authority.
            for line in ["READY=1", "WATCHDOG=1"] {
                if has_line(&message, line) {
                    notify_runner(line);
                }
            }
        }
    }
}

fn fingerprint_of<'a>(words: impl Iterator<Item = &'a OsStr>) -> String {
    let mut hasher = blake3::Hasher::new();
    for word in words {
        hasher.update(word.as_encoded_bytes()).update(&[0]);
    }
    hasher.finalize().to_string()
}

/// Sends an sd_notify(3) message to systemd or to the keeper.
fn notify_runner(line: &str) {
    let Some(path) = std::env::var_os("NOTIFY_SOCKET") else { return };
    if let Err(error) = crate::notify::send(path.as_encoded_bytes(), line) {
        print_error(&format_args!("{line} could not be passed on: {error}"));
    }
}
