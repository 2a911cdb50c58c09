//! Starts and stops a unit that the machine already has. Its files are never touched.

use std::sync::Arc;
use std::time::Duration;

use rustix::process::Signal;

use super::manager::{CallError, Manager};
use super::watch::{UnitState, UnitWatch};
use crate::service::ServiceError;

/// Starts the unit afresh, so that it reads the new version's files. Returns its state from just before.
pub(super) async fn start(
    manager: &Arc<Manager>,
    unit: &str,
) -> Result<(UnitWatch, UnitState), ServiceError> {
    let mut watch = UnitWatch::open(manager, unit).await?;
    let mut state = watch.current().await?;
    if state.needs_reload {
        manager.call("Reload", &()).await?;
        state = watch.current().await?;
    }
    check_loaded(unit, &state)?;
    restart(manager, unit).await?;
    Ok((watch, state))
}

pub(super) async fn restart(manager: &Manager, unit: &str) -> Result<(), CallError> {
    // Quick switches would hit the unit's start limit.
    manager.reset(unit).await;
    manager.queue("RestartUnit", unit).await
}

/// Stops the unit, and kills its processes if that takes longer than `grace`.
pub(super) async fn stop(manager: &Arc<Manager>, unit: &str, grace: Duration) -> Result<(), CallError> {
    let mut watch = UnitWatch::open(manager, unit).await?;
    manager.queue("StopUnit", unit).await?;
    if tokio::time::timeout(grace, watch.job_done()).await.is_err() {
        manager.kill(unit, Signal::KILL).await;
    }
    watch.job_done().await?;
    manager.reset(unit).await;
    Ok(())
}

impl super::SystemdRunner {
    pub async fn is_unit_up(&self, unit: &str) -> bool {
        let state = async { UnitWatch::open(self.units.manager(), unit).await?.current().await };
        state.await.is_ok_and(|state| state.is_up())
    }

    /// Restarts a unit that the agent no longer manages, so that it runs on by itself.
    pub async fn hand_back(&self, unit: &str) -> Result<(), ServiceError> {
        Ok(restart(self.units.manager(), unit).await?)
    }
}

fn check_loaded(unit: &str, state: &UnitState) -> Result<(), ServiceError> {
    let what = match state.load.as_str() {
        "loaded" => return Ok(()),
        "not-found" => format!("this machine has no unit {unit}: install it, or change `unit`"),
        "masked" => format!("the unit {unit} is masked: run `systemctl unmask {unit}`, or change `unit`"),
        other => format!("systemd cannot load the unit {unit} ({other}): see `systemctl status {unit}`"),
    };
    Err(ServiceError::Machine { what })
}
