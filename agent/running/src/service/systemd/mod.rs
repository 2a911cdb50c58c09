//! The [`Runner`] for machines booted by systemd: each instance, hook and port is a unit of its own.
//!
//! The units are files in `/run`, so they outlive the agent but not a reboot. agent/running/DESIGN.md lists them.

pub mod bus;
mod connection;
mod existing;
mod exit;
mod helper;
mod hook;
mod instance;
mod journal;
mod leftovers;
mod manager;
mod names;
mod program;
mod restarts;
mod runs;
mod slices;
mod sockets;
mod syntax;
pub mod timers;
mod units;
mod version;
mod watch;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use self::helper::Helper;
pub use self::helper::{PASS_SOCKETS_COMMAND, pass_sockets};
use self::instance::Followed;
pub use self::leftovers::AgentUnits;
use self::names::{Label, Names};
use self::runs::Runs;
use self::units::{UNIT_FOLDER, Units};
pub use self::version::check_version;
use self::watch::{UnitState, UnitWatch};
use super::ServiceError;
use super::runner::{CommandFailure, Instance, Program, Runner, Socket, SocketSpec};

/// Says why this agent cannot run programs as units, if that is so.
pub fn is_available() -> Result<(), String> {
    if !Path::new(UNIT_FOLDER).is_dir() || !Path::new(connection::PRIVATE_SOCKET).exists() {
        return Err("this machine was not booted with systemd".to_owned());
    }
    if !rustix::process::geteuid().is_root() {
        return Err("only an agent that runs as root can make systemd units".to_owned());
    }
    rustix::fs::access(UNIT_FOLDER, rustix::fs::Access::WRITE_OK).map_err(|error| {
        format!("the agent cannot write to {UNIT_FOLDER}: {error}; add that to ReadWritePaths= in its unit")
    })
}

/// Matches for `journalctl` that select the output of the component's instances and hooks, but not of an existing unit.
pub fn journal_arguments(component: &str, data: &Path) -> Vec<String> {
    let names = Names::new(component, data);
    // A line lacks the slice if its process was short-lived, and the identifier if it came through syslog(3).
    vec![
        format!("SYSLOG_IDENTIFIER={}", names.syslog_identifier()),
        "+".to_owned(),
        format!("_SYSTEMD_SLICE={}", names.slice()),
        // journald's own note that it has dropped lines.
        "+".to_owned(),
        format!("OBJECT_SYSTEMD_SLICE={}", names.slice()),
    ]
}

#[derive(Debug)]
pub struct SystemdRunner {
    units: Arc<Units>,
    helper: Helper,
}

impl SystemdRunner {
    /// `shim` is the `swell` program. The path of `data` is part of the units' names; symbolic links are not resolved.
    pub fn new(component: &str, data: &Path, shim: &Path) -> Self {
        let units = Arc::new(Units::new(Names::new(component, data)));
        Self { units, helper: Helper { shim: shim.to_owned(), data: data.to_owned() } }
    }

    async fn start_unit(&self, program: &Program, sockets: &[Arc<Socket>]) -> Result<Followed, ServiceError> {
        let since_unix_us = journal::now_unix_us();
        if let Some(unit) = &program.unit {
            let (watch, before) = existing::start(self.units.manager(), unit).await?;
            return Ok(Followed {
                unit: before.id.clone(),
                watch,
                runs: Runs::requested(before),
                since_unix_us,
            });
        }
        let unit = self.units.reserve(Label::Version(&program.version), "service").await?;
        match self.write_and_start(&unit, program, sockets).await {
            Ok(watch) => {
                Ok(Followed { unit, watch, runs: Runs::requested(UnitState::default()), since_unix_us })
            }
            Err(error) => {
                self.units.remove(&unit).await;
                Err(error)
            }
        }
    }

    async fn write_and_start(
        &self,
        unit: &str,
        program: &Program,
        sockets: &[Arc<Socket>],
    ) -> Result<UnitWatch, ServiceError> {
        let names = &self.units.names;
        let mut text =
            program::prepare(names, unit, &format!("{} {}", names.component, program.version), program)?;
        text.command("ExecStart", &self.helper.in_order(sockets, program::command(program)?).await?);
        if program.is_proxy || super::image::cleanup_command(program).is_some() {
            // The main process passes the signal on.
            text.set("KillMode", "mixed");
        }
        match program.notify_within {
            Some(within) => text.set("Type", "notify").time("TimeoutStartSec", within),
            None => text.set("Type", "exec"),
        };
        if let Some(watchdog) = program.watchdog {
            text.time("WatchdogSec", watchdog);
        }
        if program.notify_within.or(program.watchdog).is_some() {
            text.set("NotifyAccess", "all");
        }
        for socket in sockets {
            text.set("Sockets", &socket.id);
        }
        text.set("NonBlocking", program.nonblocking);
        restarts::configure(&self.units, unit, &mut text, program.restart_limit()).await?;
        units::write_unit(unit, &text)?;
        self.units.update_slice().await?;
        self.units.start(unit).await
    }

    async fn find_unit(&self, id: &str, program: &Program) -> Result<Option<Followed>, ServiceError> {
        if !program.unit.as_ref().map_or_else(|| self.units.exists(id), |unit| unit == id) {
            return Ok(None);
        }
        let mut watch = UnitWatch::open(self.units.manager(), id).await?;
        let state = watch.current().await?;
        // After a reboot an existing unit is still there, and has to be started.
        if program.unit.is_some() && state.is_at_rest() {
            return Ok(None);
        }
        self.units.claim(id);
        let written = units::unit_file(id).metadata().and_then(|file| file.modified());
        let since_unix_us = written.map_or(state.changed_unix_us, journal::unix_us);
        Ok(Some(Followed { unit: state.id.clone(), watch, runs: Runs::adopted(state), since_unix_us }))
    }
}

fn adopted<T>(found: Result<Option<T>, ServiceError>) -> Option<T> {
    found.inspect_err(|error| tracing::warn!(%error, "a unit cannot be taken over")).ok()?
}

impl Runner for SystemdRunner {
    fn open_socket(&self, spec: SocketSpec) -> BoxFuture<'_, Result<Socket, ServiceError>> {
        Box::pin(sockets::open(&self.units, &self.helper, spec))
    }

    fn adopt_socket(&self, id: String, spec: SocketSpec) -> BoxFuture<'_, Option<Socket>> {
        Box::pin(async move { adopted(sockets::adopt(&self.units, &self.helper, id, spec).await) })
    }

    fn close_socket(&self, socket: Arc<Socket>) -> BoxFuture<'_, ()> {
        Box::pin(async move { sockets::close(&self.units, &socket).await })
    }

    fn start(
        &self,
        program: Program,
        sockets: Vec<Arc<Socket>>,
    ) -> BoxFuture<'_, Result<Instance, ServiceError>> {
        Box::pin(async move {
            let followed = self.start_unit(&program, &sockets).await?;
            Ok(instance::spawn(Arc::clone(&self.units), program, followed))
        })
    }

    fn adopt(&self, id: String, program: Program, _: Vec<Arc<Socket>>) -> BoxFuture<'_, Option<Instance>> {
        Box::pin(async move {
            let followed = adopted(self.find_unit(&id, &program).await)?;
            Some(instance::spawn(Arc::clone(&self.units), program, followed))
        })
    }

    fn remove_orphans(&self) -> BoxFuture<'_, usize> {
        Box::pin(async move { if is_available().is_ok() { self.units.remove_unclaimed().await } else { 0 } })
    }

    fn run_until(
        &self,
        name: &'static str,
        program: Program,
        timeout: Duration,
        stop: CancellationToken,
    ) -> BoxFuture<'_, Result<(), CommandFailure>> {
        let program = super::image::on_machine(program);
        Box::pin(async move { hook::run(&self.units, name, &program, timeout, &stop).await })
    }
}
