//! The timer of a maintenance job, `swell-job:NAME[.TAG].timer`, and its service, which asks the agent to run the job.
//!
//! A timer names one moment, and is set anew after each run. It is not `Persistent=`, but systemd also catches up
//! after the machine has slept, so the agent checks the time again.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;

use super::manager::Manager;
use super::names::Names;
use super::syntax::{UnitText, path_text};
use super::units::{UNIT_FOLDER, Units, delete, unit_file, write_unit};
use super::{SystemdRunner, is_available};
use crate::directory::readable_entries;
use crate::service::shim::own_path;
use crate::service::{OWN_BINARY, ServiceError};

/// Sets the units of jobs apart from those of components. No component's name has a colon.
const PREFIX: &str = "job:";
/// How often to look whether a stopped unit is unloaded. systemd forgets it as soon as it is idle.
const UNLOAD_ATTEMPTS: u32 = 100;
const UNLOAD_PAUSE: Duration = Duration::from_millis(20);

/// Runs a job's own command as a unit.
pub fn runner(job: &str, data: &Path) -> SystemdRunner {
    SystemdRunner::new(&format!("{PREFIX}{job}"), data, Path::new(OWN_BINARY))
}

/// The jobs for which the agent of this data folder has a timer.
pub fn jobs_with_timers(data: &Path) -> Vec<String> {
    let entries = readable_entries(UNIT_FOLDER);
    let job_of = |unit: String| {
        let (job, _) = unit.strip_prefix("swell-")?.strip_prefix(PREFIX)?.split_once('.')?;
        (Timer::new(job, data).name() == unit).then(|| job.to_owned())
    };
    entries.filter_map(|entry| job_of(entry.file_name().into_string().ok()?)).collect()
}

/// The timer and the service of one job.
pub struct Timer {
    job: String,
    units: Units,
}

impl Timer {
    pub fn new(job: &str, data: &Path) -> Self {
        Self { job: job.to_owned(), units: Units::new(Names::new(&format!("{PREFIX}{job}"), data)) }
    }

    pub fn name(&self) -> String {
        self.units.names.only_unit("timer")
    }

    fn manager(&self) -> &Arc<Manager> {
        self.units.manager()
    }

    /// Sets the timer to `at`, in Unix seconds; a moment that has passed never comes. `socket` is the agent's control
    /// socket.
    pub async fn set(&self, at: u64, socket: &Path) -> Result<(), ServiceError> {
        let timer = self.name();
        let service = self.units.names.only_unit("service");
        let at =
            i64::try_from(at).ok().and_then(|at| Timestamp::from_second(at).ok()).unwrap_or(Timestamp::MAX);
        let description = format!("maintenance job {}", self.job);

        if !unit_file(&service).exists() {
            let mut text = UnitText::new(&description);
            let command =
                [&own_path(), "maintenance", "run", &self.job, "--if-due", "--socket", path_text(socket)?];
            text.section("Service").set("Type", "oneshot").command("ExecStart", &command);
            text.set("SyslogIdentifier", self.units.names.syslog_identifier());
            write_unit(&service, &text)?;
        }

        // Only a unit that is not loaded is read without `daemon-reload`.
        self.unload(&timer).await?;
        let mut text = UnitText::new(&description);
        text.section("Timer").set("OnCalendar", at.strftime("%Y-%m-%d %H:%M:%S UTC"));
        text.time("AccuracySec", Duration::from_millis(1));
        write_unit(&timer, &text)?;
        Ok(self.manager().queue("StartUnit", &timer).await?)
    }

    /// Stops a unit, and waits until systemd has forgotten it.
    async fn unload(&self, unit: &str) -> Result<(), ServiceError> {
        self.units.stop(unit).await?;
        for _ in 0..UNLOAD_ATTEMPTS {
            if !self.manager().is_loaded(unit).await? {
                return Ok(());
            }
            tokio::time::sleep(UNLOAD_PAUSE).await;
        }
        Err(ServiceError::Machine { what: format!("systemd keeps {unit} loaded: remove what depends on it") })
    }

    pub async fn remove(&self) {
        if is_available().is_err() {
            return;
        }
        if let Err(error) = self.try_remove().await {
            tracing::warn!(unit = self.name(), %error, "a unit could not be removed");
        }
    }

    /// Stops and deletes both units. The timer's file goes last, since the job is found by it.
    pub(super) async fn try_remove(&self) -> Result<(), ServiceError> {
        let timer = self.name();
        let service = self.units.names.only_unit("service");
        for unit in [&timer, &service] {
            if unit_file(unit).exists() {
                self.units.stop(unit).await?;
            }
        }
        for unit in [&service, &timer] {
            delete(&unit_file(unit), |file| std::fs::remove_file(file))?;
        }
        Ok(())
    }
}
