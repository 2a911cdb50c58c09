//! Finds and removes all units of one agent, for a machine that leaves its fleet.
//!
//! They are found by their names alone, so this also works when the data folder has been deleted.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use futures::future::join_all;

use super::manager::Manager;
use super::names::{Names, component_of};
use super::slices;
use super::timers::{Timer, jobs_with_timers};
use super::units::{Units, all_units};
use crate::service::ServiceError;

/// The units that one agent has made.
pub struct AgentUnits {
    /// The path of its data folder is part of their names, as the agent spelled it.
    spellings: BTreeSet<PathBuf>,
}

impl AgentUnits {
    pub fn of(data: &Path) -> Self {
        let mut spellings = BTreeSet::from([data.to_owned()]);
        let Ok(real) = data.canonicalize() else { return Self { spellings } };
        for unit in all_units() {
            let Some(slot) = slices::setting(&unit, "WorkingDirectory") else { continue };
            let is_data = |folder: &&Path| folder.canonicalize().is_ok_and(|folder| folder == real);
            spellings.extend(Path::new(&slot).ancestors().filter(is_data).map(Path::to_owned));
        }
        spellings.insert(real);
        Self { spellings }
    }

    fn owns(&self, unit: &str) -> bool {
        let Some(component) = component_of(unit) else { return false };
        self.spellings.iter().any(|data| Names::new(component, data).owns(unit))
    }

    /// The components that have units. A maintenance job whose command runs is among them, as `job:NAME`.
    pub fn components(&self) -> BTreeSet<String> {
        let own = all_units().filter(|unit| self.owns(unit));
        own.filter_map(|unit| component_of(&unit).map(str::to_owned)).collect()
    }

    /// The maintenance jobs that have timers.
    pub fn jobs(&self) -> BTreeSet<String> {
        self.spellings.iter().flat_map(|data| jobs_with_timers(data)).collect()
    }

    /// The ids of the users that they run as.
    pub fn users(&self) -> BTreeSet<u32> {
        let own = all_units().filter(|unit| self.owns(unit));
        own.filter_map(|unit| slices::setting(&unit, "User")?.parse().ok()).collect()
    }

    /// Stops and removes them, with their slices. The agent must have ended.
    pub async fn remove(&self) -> Result<(), ServiceError> {
        let components = self.components();
        for data in &self.spellings {
            for job in jobs_with_timers(data) {
                Timer::new(&job, data).try_remove().await?;
            }
            let all: Vec<Units> = components.iter().map(|name| Units::new(Names::new(name, data))).collect();
            for outcome in join_all(all.iter().map(Units::remove_all)).await {
                outcome?;
            }
        }
        // Stopping the parent would also stop the services of other agents.
        if all_units().next().is_none() {
            slices::stop_parent(&Manager::shared()).await?;
        }
        Ok(())
    }
}
