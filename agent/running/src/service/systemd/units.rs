//! A component's runtime units, from writing their files to removing them.
//!
//! A name that systemd has not loaded is read on demand, so nothing here needs `daemon-reload`. Each unit has a folder
//! `NAME.d`, for root alone, that is made first and removed last. A unit is never started from a half-written file.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::SystemTime;

use futures::future::join_all;

use super::manager::{CallError, Manager};
use super::names::{Label, Names};
use super::syntax::UnitText;
use super::watch::UnitWatch;
use super::{needrestart, slices};
use crate::directory::readable_entries;
use crate::service::error::{ServiceError, write_error};

pub(super) const UNIT_FOLDER: &str = "/run/systemd/system";

/// Creates, starts and removes the units of one component.
#[derive(Debug)]
pub(super) struct Units {
    pub(super) names: Names,
    manager: OnceLock<Arc<Manager>>,
    next_number: AtomicU64,
    /// The units that this runner has made or adopted. All others of the component are orphans.
    claimed: Mutex<BTreeSet<String>>,
    /// Keeps the slice from being stopped while a unit is added to it.
    slice_lock: tokio::sync::Mutex<()>,
}

impl Units {
    pub(super) fn new(names: Names) -> Self {
        Self {
            names,
            manager: OnceLock::new(),
            next_number: AtomicU64::new(1),
            claimed: Mutex::default(),
            slice_lock: tokio::sync::Mutex::default(),
        }
    }

    pub(super) fn manager(&self) -> &Arc<Manager> {
        self.manager.get_or_init(Manager::shared)
    }

    fn claimed(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.claimed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes an unused name, until [`Self::remove`].
    pub(super) async fn reserve(&self, label: Label<'_>, extension: &str) -> Result<String, ServiceError> {
        loop {
            let unit = self.names.unit(label, self.next_number.fetch_add(1, Ordering::Relaxed), extension);
            if self.manager().is_loaded(&unit).await? {
                continue;
            }
            let mut claimed = self.claimed();
            match DirBuilder::new().mode(0o700).create(private_folder(&unit)) {
                Ok(()) => {
                    claimed.insert(unit.clone());
                    return Ok(unit);
                }
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                Err(error) => return Err(write_error(&private_folder(&unit), &error)),
            }
        }
    }

    pub(super) fn exists(&self, unit: &str) -> bool {
        self.names.owns(unit) && unit_file(unit).exists()
    }

    /// Marks a unit as adopted, so that [`Self::remove_unclaimed`] leaves it alone.
    pub(super) fn claim(&self, unit: &str) {
        self.claimed().insert(unit.to_owned());
    }

    /// Asks systemd to start the unit, and does not wait. The returned watch delivers all its states from then on.
    pub(super) async fn start(&self, unit: &str) -> Result<UnitWatch, ServiceError> {
        // It may have been installed since the last start. `swell doctor` reports a failure.
        let _ = needrestart::add_exceptions();
        let watch = UnitWatch::open(self.manager(), unit).await?;
        match self.manager().queue("StartUnit", unit).await {
            Ok(()) => Ok(watch),
            Err(error) => Err(ServiceError::Machine {
                what: format!("cannot start {unit} (see `journalctl -u {unit}`): {error}"),
            }),
        }
    }

    pub(super) async fn update_slice(&self) -> Result<(), CallError> {
        let _guard = self.slice_lock.lock().await;
        slices::update(self.manager(), &self.names).await
    }

    /// Stops the unit, waits for that, and deletes its files. If systemd cannot be reached, it stays as an orphan.
    pub(super) async fn remove(&self, unit: &str) {
        if let Err(error) = self.try_remove(unit).await {
            tracing::warn!(unit, %error, "a unit could not be removed");
        }
        self.claimed().remove(unit);
    }

    async fn try_remove(&self, unit: &str) -> Result<(), ServiceError> {
        let was_in_slice = slices::contains(&self.names, unit);
        let companion = self.names.companion(unit);
        for unit in std::iter::once(unit).chain(companion.as_deref()) {
            self.stop(unit).await?;
            delete(&unit_file(unit), |file| fs::remove_file(file))?;
        }
        if was_in_slice {
            self.update_slice().await?;
        }
        delete(&private_folder(unit), |folder| fs::remove_dir_all(folder))
    }

    /// Stops the unit if it is loaded, and waits until it is down.
    pub(super) async fn stop(&self, unit: &str) -> Result<(), CallError> {
        let manager = self.manager();
        if manager.is_loaded(unit).await? {
            let mut watch = UnitWatch::open(manager, unit).await?;
            loop {
                match manager.queue("StopUnit", unit).await {
                    Err(error) if error.is("NoSuchUnit") => break,
                    queued => queued?,
                }
                // An operator's start replaces the job.
                if watch.job_done().await?.is_down() {
                    break;
                }
            }
            manager.reset(unit).await;
        }
        Ok(())
    }

    /// Removes all of the component's units, and its slice. Services go before the sockets that they use.
    pub(super) async fn remove_all(&self) -> Result<(), ServiceError> {
        let (sockets, services): (Vec<String>, Vec<String>) =
            all_units().filter(|unit| self.names.owns(unit)).partition(|unit| unit.ends_with(".socket"));
        for units in [&services, &sockets] {
            for outcome in join_all(units.iter().map(|unit| self.try_remove(unit))).await {
                outcome?;
            }
        }
        // An interrupted removal may have left it.
        Ok(self.stop(&self.names.slice()).await?)
    }

    /// Removes the units that earlier agents have left. Returns the number of instances among them.
    pub(super) async fn remove_unclaimed(&self) -> usize {
        let (sockets, services): (Vec<String>, Vec<String>) = {
            let claimed = self.claimed();
            all_units()
                .filter(|unit| self.names.owns(unit) && !claimed.contains(unit))
                .partition(|unit| unit.ends_with(".socket"))
        };
        for units in [&services, &sockets] {
            join_all(units.iter().map(|unit| self.remove(unit))).await;
        }
        services.iter().filter(|unit| self.names.is_instance(unit)).count()
    }
}

/// Lists the units of all components and agents, by their folders. Placeholders and pauses have none, and are left out.
pub(super) fn all_units() -> impl Iterator<Item = String> {
    let entries = readable_entries(UNIT_FOLDER);
    entries
        .filter_map(|entry| Some(entry.file_name().to_str()?.strip_suffix(".d")?.to_owned()))
        .filter(|unit| unit.starts_with("swell-"))
}

pub(super) fn unit_file(unit: &str) -> PathBuf {
    Path::new(UNIT_FOLDER).join(unit)
}

pub(super) fn private_folder(unit: &str) -> PathBuf {
    unit_file(&format!("{unit}.d"))
}

pub(super) fn write_unit(unit: &str, text: &UnitText) -> Result<(), ServiceError> {
    write_file(&unit_file(unit), text.as_str())?;
    // systemd lists the folder again only if its time has changed, and the kernel's own stamps can be too coarse.
    File::open(UNIT_FOLDER)
        .and_then(|folder| folder.set_modified(SystemTime::now()))
        .map_err(|error| write_error(Path::new(UNIT_FOLDER), &error))
}

pub(super) fn write_file(path: &Path, text: &str) -> Result<(), ServiceError> {
    fs::write(path, text).map_err(|error| write_error(path, &error))
}

/// Calls `remove` on the path, and accepts that it is missing.
pub(super) fn delete(path: &Path, remove: fn(&Path) -> io::Result<()>) -> Result<(), ServiceError> {
    match remove(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(write_error(path, &error)),
        _ => Ok(()),
    }
}
