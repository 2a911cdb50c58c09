//! The [`Runner`] for machines booted by systemd: each instance, hook and port is a unit of its own.
//!
//! The units are files in `/run`, so they outlive the agent but not a reboot. agent/running/DESIGN.md lists them. A
//! definition may instead name an *existing unit* of the machine, which the agent only starts and stops.
//!
//! | modules | job |
//! |---|---|
//! | `instance`, `hook`, `sockets`, `existing`, [`timers`] | one kind of unit each |
//! | `program`, `masks`, `restarts`, `syntax` | write the text of units |
//! | `units`, `names`, `slices`, `leftovers` | name, create and remove units |
//! | `watch`, `runs`, `exit`, `journal` | tell what a unit does, how it ended and what it printed |
//! | `socket_passer` | passes sockets from systemd to the agent or to a program |
//! | `manager`, `connection`, `version` | talk to systemd |
//! | [`needrestart`] | keeps that tool from restarting tasks |
//! | [`bus`] | hears of the network and of sleep, for devices |

pub mod bus;
mod connection;
mod existing;
mod exit;
mod hook;
mod instance;
mod journal;
mod leftovers;
mod manager;
mod masks;
mod names;
pub mod needrestart;
mod program;
mod restarts;
mod runs;
mod slices;
mod socket_passer;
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

use self::instance::WatchedUnit;
pub use self::leftovers::AgentUnits;
use self::manager::Manager;
pub use self::masks::refresh_masks;
pub(super) use self::names::slice_of;
use self::names::{Label, Names};
use self::runs::RunTracker;
use self::socket_passer::SocketPasser;
pub use self::socket_passer::{PASS_SOCKETS_COMMAND, pass_sockets};
use self::units::{UNIT_FOLDER, Units};
pub use self::version::check_version;
use self::watch::{UnitState, UnitWatch};
use super::ServiceError;
use super::runner::{CommandFailure, Instance, Program, Runner, Socket, SocketSpec};
use super::shim::MASKED_SERVICE_FLAG;

/// Why this agent cannot run programs as units.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unavailable {
    #[error("this machine was not booted with systemd")]
    NotBooted,
    #[error("only an agent that runs as root can make systemd units")]
    NotRoot,
    #[error("the agent cannot write to {}: {cause}; add that to ReadWritePaths= in its unit", UNIT_FOLDER)]
    Unwritable { cause: rustix::io::Errno },
    #[error("{what} need systemd {least} or later, and this machine has {installed}")]
    TooOld { what: &'static str, least: u32, installed: u32 },
}

/// Says why this agent cannot run programs as units, if that is so.
pub fn is_available() -> Result<(), Unavailable> {
    if !Path::new(UNIT_FOLDER).is_dir() || !Path::new(connection::PRIVATE_SOCKET).exists() {
        return Err(Unavailable::NotBooted);
    }
    if !rustix::process::geteuid().is_root() {
        return Err(Unavailable::NotRoot);
    }
    rustix::fs::access(UNIT_FOLDER, rustix::fs::Access::WRITE_OK)
        .map_err(|cause| Unavailable::Unwritable { cause })
}

/// Whether systemd is rebooting the machine, or powering it off.
pub async fn is_shutting_down() -> bool {
    if is_available().is_err() {
        return false;
    }
    Manager::shared().text_property("SystemState").await.is_ok_and(|state| state == "stopping")
}

/// Returns the arguments for `journalctl` that select the output of the component's instances and hooks, but not of an
/// existing unit.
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

/// Runs one component's programs as units.
#[derive(Debug)]
pub struct SystemdRunner {
    units: Arc<Units>,
    passer: SocketPasser,
}

impl SystemdRunner {
    /// Makes the runner, without calling systemd yet. `shim` is the `swell` program. The path of `data` is part of the
    /// units' names; symbolic links are not resolved.
    pub fn new(component: &str, data: &Path, shim: &Path) -> Self {
        let units = Arc::new(Units::new(Names::new(component, data)));
        Self { units, passer: SocketPasser { shim: shim.to_owned(), data: data.to_owned() } }
    }

    /// Starts a new unit for `program`, or the existing one that it names. Does not wait for the process.
    async fn start_unit(
        &self,
        program: &Program,
        sockets: &[Arc<Socket>],
    ) -> Result<WatchedUnit, ServiceError> {
        let output_since_unix_us = journal::now_unix_us();
        if let Some(existing_unit) = &program.unit {
            let (watch, state_before) = existing::start(self.units.manager(), existing_unit).await?;
            let name = state_before.id.clone();
            let runs = RunTracker::requested(state_before);
            return Ok(WatchedUnit { name, watch, runs, output_since_unix_us });
        }

        let name = self.units.reserve(Label::Version(&program.version), "service").await?;
        match self.write_and_start(&name, program, sockets).await {
            Ok(watch) => {
                let runs = RunTracker::requested(UnitState::default());
                Ok(WatchedUnit { name, watch, runs, output_since_unix_us })
            }
            Err(error) => {
                self.units.remove(&name).await;
                Err(error)
            }
        }
    }

    /// Writes the files of an instance's unit, and asks systemd to start it.
    async fn write_and_start(
        &self,
        unit: &str,
        program: &Program,
        sockets: &[Arc<Socket>],
    ) -> Result<UnitWatch, ServiceError> {
        let names = &self.units.names;
        let description = format!("{} {}", names.component, program.version);
        let mut text = program::prepare(names, unit, &description, program)?;
        let command = program::command(program, &self.passer.data)?;
        let command = self.passer.with_ordered_sockets(sockets, command).await?;
        let command =
            masks::with_filter(&self.passer, unit, &mut text, program, MASKED_SERVICE_FLAG, command).await?;
        text.command("ExecStart", &command);
        program::add_instance_settings(&mut text, program, sockets);
        restarts::configure(&self.units, unit, &mut text, program.restart_limit()).await?;

        units::write_unit(unit, &text)?;
        self.units.update_slice().await?;
        self.units.start(unit).await
    }

    /// Takes over the unit `id` that an earlier agent has started. Returns `None` if it must be started anew.
    async fn adopt_unit(&self, id: &str, program: &Program) -> Result<Option<WatchedUnit>, ServiceError> {
        let is_known = match &program.unit {
            Some(existing_unit) => existing_unit == id,
            None => self.units.exists(id),
        };
        if !is_known {
            return Ok(None);
        }

        let mut watch = UnitWatch::open(self.units.manager(), id).await?;
        let state = watch.current().await?;
        // After a reboot an existing unit is still there, and has to be started.
        if program.unit.is_some() && state.is_at_rest() {
            return Ok(None);
        }

        self.units.claim(id);
        let written_at = units::unit_file(id).metadata().and_then(|file| file.modified());
        let output_since_unix_us = written_at.map_or(state.changed_unix_us, journal::unix_us);
        let name = state.id.clone();
        Ok(Some(WatchedUnit { name, watch, runs: RunTracker::adopted(state), output_since_unix_us }))
    }
}

/// Logs a failed adoption, and treats it as if there had been nothing to adopt.
fn warn_if_failed<T>(adoption: Result<Option<T>, ServiceError>) -> Option<T> {
    adoption.unwrap_or_else(|error| {
        tracing::warn!(%error, "a unit cannot be taken over");
        None
    })
}

impl Runner for SystemdRunner {
    fn open_socket(&self, spec: SocketSpec) -> BoxFuture<'_, Result<Socket, ServiceError>> {
        Box::pin(sockets::open(&self.units, &self.passer, spec))
    }

    fn adopt_socket(&self, id: String, spec: SocketSpec) -> BoxFuture<'_, Option<Socket>> {
        Box::pin(async move { warn_if_failed(sockets::adopt(&self.units, &self.passer, id, spec).await) })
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
            let watched = self.start_unit(&program, &sockets).await?;
            Ok(instance::spawn(Arc::clone(&self.units), program, watched))
        })
    }

    fn adopt(&self, id: String, program: Program, _: Vec<Arc<Socket>>) -> BoxFuture<'_, Option<Instance>> {
        Box::pin(async move {
            let watched = warn_if_failed(self.adopt_unit(&id, &program).await)?;
            Some(instance::spawn(Arc::clone(&self.units), program, watched))
        })
    }

    fn remove_orphans(&self) -> BoxFuture<'_, usize> {
        Box::pin(async move { if is_available().is_ok() { self.units.remove_unclaimed().await } else { 0 } })
    }

    fn run_until(
        &self,
        name: &str,
        program: Program,
        timeout: Duration,
        stop: CancellationToken,
    ) -> BoxFuture<'_, Result<(), CommandFailure>> {
        let program = super::image::on_machine(program);
        let name = name.to_owned();
        Box::pin(async move { hook::run(self, &name, &program, timeout, &stop).await })
    }
}
