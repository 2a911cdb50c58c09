//! Finds and removes all units of one agent, for a machine that leaves its fleet.
//!
//! They are found by their names alone, so this also works when the data folder has been deleted.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use futures::future::join_all;

use super::manager::Manager;
use super::names::{Names, component_of};
use super::timers::{Timer, jobs_with_timers};
use super::units::{Units, all_units};
use super::{needrestart, slices};
use crate::service::ServiceError;

/// The units that one agent has made.
pub struct AgentUnits {
    /// The paths that lead to the agent's data folder. Units are named after the path as the agent spelled it, which
    /// may go through a link.
    data_paths: BTreeSet<PathBuf>,
}

impl AgentUnits {
    /// Finds the paths by which the agent may have known `data`, from the working directories of all units.
    pub fn of(data: &Path) -> Self {
        let mut data_paths = BTreeSet::from([data.to_owned()]);
        let Ok(real) = data.canonicalize() else { return Self { data_paths } };
        for unit in all_units() {
            let Some(slot) = slices::setting(&unit, "WorkingDirectory") else { continue };
            let is_data = |folder: &&Path| folder.canonicalize().is_ok_and(|folder| folder == real);
            data_paths.extend(Path::new(&slot).ancestors().filter(is_data).map(Path::to_owned));
        }
        data_paths.insert(real);
        Self { data_paths }
    }

    fn owns(&self, unit: &str) -> bool {
        let Some(component) = component_of(unit) else { return false };
        self.data_paths.iter().any(|data| Names::new(component, data).owns(unit))
    }

    /// The components that have units. A maintenance job whose command runs is among them, as `job:NAME`.
    pub fn components(&self) -> BTreeSet<String> {
        let units = all_units().filter(|unit| self.owns(unit));
        units.filter_map(|unit| component_of(&unit).map(str::to_owned)).collect()
    }

    /// The maintenance jobs that have timers.
    pub fn jobs(&self) -> BTreeSet<String> {
        self.data_paths.iter().flat_map(|data| jobs_with_timers(data)).collect()
    }

    /// The ids of the users that they run as.
    pub fn users(&self) -> BTreeSet<u32> {
        let units = all_units().filter(|unit| self.owns(unit));
        units.filter_map(|unit| slices::setting(&unit, "User")?.parse().ok()).collect()
    }

    /// Stops and removes them, with their slices. The agent must have ended.
    pub async fn remove(&self) -> Result<(), ServiceError> {
        let components = self.components();
        for data in &self.data_paths {
            for job in jobs_with_timers(data) {
                Timer::new(&job, data).try_remove().await?;
            }
            let per_component: Vec<Units> =
                components.iter().map(|name| Units::new(Names::new(name, data))).collect();
            for outcome in join_all(per_component.iter().map(Units::remove_all)).await {
                outcome?;
            }
        }
        // Stopping the parent would also stop the services of other agents.
        if all_units().next().is_none() {
            needrestart::remove_exceptions();
            slices::stop_parent(&Manager::shared()).await?;
        }
        Ok(())
    }
}
