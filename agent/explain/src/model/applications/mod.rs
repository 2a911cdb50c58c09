//! One row for each application and environment.
//!
//! [`groundswell_application`] says what belongs to an application, and the machines' reports say how each part fares.

mod assembly;
mod columns;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use groundswell_api::reports::Figures;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_units::formatting::truncated_list;
use serde::Serialize;

pub use self::columns::Column;
use super::state::StateRow;
use crate::Severity;
use crate::health::addresses::ServiceAddress;
use crate::health::components::Row;
use crate::hosts::HostRow;
use crate::schedules::ScheduleRow;

const UNUSED_NAMED: usize = 3;
const READY_PARTS_SHOWN: usize = 2;

#[derive(Clone, Debug, Default)]
pub struct Applications {
    /// Those with a problem come first.
    pub rows: Vec<ApplicationRow>,
    /// The variables and certificates that are well, and that nothing uses in any environment.
    pub unused: Vec<ComponentName>,
}

impl Applications {
    pub fn describe_unused(&self) -> Option<String> {
        if self.unused.is_empty() {
            return None;
        }
        Some(format!("nothing that is deployed uses {}", truncated_list(&self.unused, UNUSED_NAMED)))
    }
}

#[derive(Clone, Debug, Serialize)]
pub struct ApplicationRow {
    pub name: ComponentName,
    /// It is empty for replicas that may be in several.
    pub environment: String,
    /// Its hosts, and then its ports.
    pub addresses: Vec<ServiceAddress>,
    /// The parts that have a problem, in a word each.
    pub problems: Vec<String>,
    /// There is at least one, and the main one comes first.
    pub processes: Vec<Row>,
    pub variables: Vec<Row>,
    pub settings: Vec<Row>,
    /// Those that an operator has supplied.
    pub certificates: Vec<Row>,
    /// The processes that have state.
    pub state: Vec<ComponentName>,
    /// What each of their machines would lose.
    pub copies: Vec<StateRow>,
    #[serde(skip)]
    backup_text: String,
    #[serde(skip)]
    pub hosts: Vec<HostRow>,
    #[serde(skip)]
    pub schedules: Vec<ScheduleRow>,
}

/// One labelled line about an application.
pub struct Detail<'a> {
    pub label: &'static str,
    pub component: &'a ComponentName,
    pub text: String,
    pub severity: Severity,
}

impl ApplicationRow {
    /// Returns the rows of all its components.
    pub fn parts(&self) -> impl Iterator<Item = &Row> {
        self.processes.iter().chain(&self.variables).chain(&self.settings).chain(&self.certificates)
    }

    pub fn has_process(&self, component: &ComponentName) -> bool {
        self.processes.iter().any(|process| process.component == *component)
    }

    /// Returns the process that fares worst, which is the main one if all are well or stopped.
    pub fn least_ready(&self) -> &Row {
        let unwell = self.processes.iter().filter(|process| !process.is_well() && !process.is_stopped());
        unwell.min_by_key(|process| process.ready).unwrap_or(&self.processes[0])
    }

    /// Says how many are ready, and which other processes an operator has turned off, as in `2 of 2, shop-jobs stopped`.
    pub fn describe_ready(&self) -> String {
        let counted = self.least_ready();
        let mut parts = vec![counted.describe_ready()];
        for process in self.processes.iter().filter(|process| process.component != counted.component) {
            if process.is_stopped() || process.is_scaled_to_zero {
                parts.push(format!("{} {}", process.component, process.describe_ready()));
            }
        }
        truncated_list(&parts, READY_PARTS_SHOWN)
    }

    pub fn is_well(&self) -> bool {
        self.problems.is_empty() && !self.least_ready().has_problem()
    }

    pub fn figures(&self) -> Figures {
        Figures::total(self.processes.iter().map(|process| process.figures))
    }

    /// Returns the figures of the last quarter of an hour.
    pub fn recent(&self) -> Vec<Figures> {
        let series: Vec<_> = self.processes.iter().map(|process| &process.recent[..]).collect();
        Figures::total_series(&series)
    }

    pub fn severity(&self) -> Severity {
        match self.least_ready().severity() {
            Severity::Good | Severity::Plain if !self.is_well() => Severity::Warn,
            severity => severity,
        }
    }

    /// Describes its variables, settings, certificates and state.
    pub fn details(&self) -> Vec<Detail<'_>> {
        let mut details = Vec::new();
        for (label, rows) in [
            ("variables", &self.variables),
            ("settings", &self.settings),
            ("certificate", &self.certificates),
        ] {
            for row in rows {
                let text = format!("version {}, ready on {}", row.describe_versions(), row.describe_ready());
                details.push(Detail { label, component: &row.component, text, severity: Severity::Plain });
            }
        }
        let mut with_state: BTreeSet<&ComponentName> = self.state.iter().collect();
        with_state.extend(self.copies.iter().map(|row| &row.component));
        for component in with_state {
            details.extend(self.state_details(component));
        }
        details
    }

    /// Describes the machine that would lose most, since a component may have state on many.
    fn state_details<'a>(&self, component: &'a ComponentName) -> Vec<Detail<'a>> {
        let detail =
            |label, text: &str, severity| Detail { label, component, text: text.to_owned(), severity };
        let backup = detail("backup", &self.backup_text, Severity::Plain);
        let mut rows = self.copies.iter().filter(|row| row.component == *component);
        let Some(worst) = rows.next() else {
            return vec![
                detail("state", "no machine reports it, so its copies are not known", Severity::Warn),
                backup,
            ];
        };

        let loss = match rows.count() {
            0 => worst.loss_text.clone(),
            others => format!("{} (the worst of {} machines)", worst.loss_text, others + 1),
        };
        let standbys = worst.standbys_text.as_deref().unwrap_or("none, since it has no failover");
        vec![
            detail("state", &loss, worst.severity),
            detail("copies", &worst.copies_text, Severity::Plain),
            detail("standbys", standbys, Severity::Plain),
            backup,
        ]
    }
}
