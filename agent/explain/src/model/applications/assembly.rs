//! Puts the rows of components together into those of applications.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_api::reports::TroubleKind;
use groundswell_application::{Release, Role, certificate_of};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::names::ComponentName;

use super::{ApplicationRow, Applications};
use crate::health::addresses::ServiceAddress;
use crate::health::attention::Item;
use crate::health::components::{self, Installation, Row};
use crate::health::environment_of;
use crate::hosts::{self, Condition, HostRow};
use crate::model::FleetModel;
use crate::model::releases::Accessories;
use crate::model::state::{Backup, StateRow};
use crate::schedules::{self, ScheduleRow};

impl Applications {
    pub(in crate::model) fn of(fleet: &FleetModel<'_>) -> Self {
        let assembly = Assembly {
            fleet,
            accessories: Accessories::of(&fleet.agent.node),
            hosts: hosts::rows(fleet.agent, fleet.wording),
            schedules: schedules::rows(fleet.agent, fleet.wording),
            backup_text: Backup::of(fleet.agent).describe(fleet.wording),
        };
        let mut rows: Vec<_> =
            assembly.process_groups().into_iter().map(|group| assembly.application(group)).collect();

        // Settings are a detail of what reads them, and have a row only where nothing does.
        let read: BTreeSet<_> = rows.iter().flat_map(|row| &row.settings).map(key).collect();
        rows.retain(|row| row.processes[0].runs || !read.contains(&key(&row.processes[0])));

        let used: BTreeSet<_> = rows.iter().flat_map(ApplicationRow::parts).map(key).collect();
        let mut unused = BTreeSet::new();
        for row in fleet.rows().iter().filter(|row| !used.contains(&key(row))) {
            if row.has_problem() {
                rows.push(assembly.application(vec![row.clone()]));
            } else if !used.iter().any(|(component, _)| *component == row.component) {
                unused.insert(row.component.clone());
            }
        }
        rows.sort_by_cached_key(|row| (row.is_well(), row.name.clone(), row.environment.clone()));
        Self { rows, unused: unused.into_iter().collect() }
    }
}

fn key(row: &Row) -> (ComponentName, String) {
    (row.component.clone(), row.environment.clone())
}

/// Whether a row of the environment `own` speaks for `other`. One without an environment speaks for all.
fn covers(own: &str, other: &str) -> bool {
    own.is_empty() || own == other
}

struct Assembly<'a> {
    fleet: &'a FleetModel<'a>,
    accessories: Accessories<'a>,
    hosts: Vec<HostRow>,
    schedules: Vec<ScheduleRow>,
    backup_text: String,
}

impl Assembly<'_> {
    fn process_groups(&self) -> Vec<Vec<Row>> {
        let mut groups = BTreeMap::<_, Vec<Row>>::new();
        for row in self.fleet.rows().iter().filter(|row| !self.accessories.contains(&row.component)) {
            groups.entry((row.application_name(), &row.environment)).or_default().push(row.clone());
        }
        groups.into_values().collect()
    }

    fn application(&self, mut processes: Vec<Row>) -> ApplicationRow {
        processes.sort_by_key(|process| process.application.is_some());
        let name = processes[0].application_name().clone();
        let environment = processes[0].environment.clone();

        let hosts: Vec<_> = processes.iter().flat_map(|process| self.hosts_of(process)).collect();
        let mut addresses: Vec<_> = hosts.iter().map(ServiceAddress::of_host).collect();
        addresses.extend(processes.iter().flat_map(|process| process.addresses.clone()));

        let own_variables = Role::VariablesOf(name.clone());
        let settings: BTreeSet<_> = processes.iter().flat_map(|process| self.settings_of(process)).collect();
        let with_state = processes.iter().filter(|process| self.has_state(process));
        let variable_rows =
            self.rows_in(&environment, |component| self.accessories.role(component) == Some(&own_variables));
        let settings_rows = self.rows_in(&environment, |component| {
            settings.contains(component) && !self.accessories.contains(component)
        });
        let mut application = ApplicationRow {
            variables: variable_rows.into_iter().map(|row| self.where_read(row, &processes)).collect(),
            settings: settings_rows.into_iter().map(|row| self.where_read(row, &processes)).collect(),
            certificates: self.certificates_of(&hosts, &environment),
            state: with_state.map(|process| process.component.clone()).collect(),
            copies: processes.iter().flat_map(|process| self.copies_of(process)).collect(),
            backup_text: self.backup_text.clone(),
            schedules: processes.iter().flat_map(|process| self.schedules_of(process)).collect(),
            problems: Vec::new(),
            name,
            environment,
            addresses,
            processes,
            hosts,
        };
        application.problems = self.problems(&application);
        application
    }

    fn rows_in(&self, environment: &str, is_wanted: impl Fn(&ComponentName) -> bool) -> Vec<Row> {
        let rows = self.fleet.rows().iter();
        rows.filter(|row| covers(environment, &row.environment) && is_wanted(&row.component))
            .cloned()
            .collect()
    }

    /// Counts only the machines that have one of the processes. Others may keep an earlier version, which they never read.
    fn where_read(&self, files: Row, processes: &[Row]) -> Row {
        let readers = processes.iter().flat_map(|process| self.installations_of(process));
        let machines: BTreeSet<NodeId> = readers.map(|installation| installation.node()).collect();
        let mut read = self.installations_of(&files);
        read.retain(|installation| machines.contains(&installation.node()));
        if read.is_empty() {
            return files;
        }
        components::part_of(self.fleet.agent, &files, read)
    }

    fn installations_of(&self, row: &Row) -> Vec<Installation<'_>> {
        let all = self.fleet.installations.iter().copied();
        all.filter(|installation| row.counts(self.fleet.agent, installation)).collect()
    }

    fn releases_of(&self, process: &Row) -> Vec<&Release> {
        self.fleet.signed.installed(&process.component, &process.audience())
    }

    fn has_state(&self, process: &Row) -> bool {
        self.releases_of(process).iter().any(|release| release.definition.state.is_some())
    }

    fn copies_of(&self, process: &Row) -> Vec<StateRow> {
        let rows = self.fleet.state().iter();
        rows.filter(|row| row.component == process.component && row.row_environment == process.environment)
            .cloned()
            .collect()
    }

    fn settings_of(&self, process: &Row) -> Vec<ComponentName> {
        self.releases_of(process).iter().flat_map(|release| release.definition.config.clone()).collect()
    }

    /// Returns the hosts in the order of the definition, including those that no machine reports.
    fn hosts_of(&self, process: &Row) -> Vec<HostRow> {
        let releases = self.releases_of(process);
        if releases.is_empty() {
            return self.reported_hosts(process);
        }
        let mut hosts: Vec<HostRow> = Vec::new();
        for release in releases {
            let Some(audience) = release.audience().intersection(&process.audience()) else { continue };
            for site in release.definition.sites(&audience) {
                let unreported = HostRow::unreported(&site.host, &process.component, self.fleet.wording);
                if !hosts.iter().any(|host| host.is_same(&unreported)) {
                    let reported = self.hosts.iter().find(|host| host.is_same(&unreported));
                    hosts.push(reported.cloned().unwrap_or(unreported));
                }
            }
        }
        hosts
    }

    /// Returns the hosts that a process's own machines report, for when its manifest is not at hand.
    fn reported_hosts(&self, process: &Row) -> Vec<HostRow> {
        let agent = self.fleet.agent;
        let machines = agent
            .health
            .reports
            .iter()
            .filter(|machine| covers(&process.environment, environment_of(&agent.node, &machine.node)));
        let names: BTreeSet<_> = machines.flat_map(|machine| &machine.hosts).map(|host| &host.name).collect();
        let own = self
            .hosts
            .iter()
            .filter(|host| host.component == process.component && names.contains(&host.name));
        own.cloned().collect()
    }

    fn certificates_of(&self, hosts: &[HostRow], environment: &str) -> Vec<Row> {
        let wanted: BTreeSet<_> = hosts.iter().map(|host| certificate_of(&host.name)).collect();
        let here = self.rows_in(environment, |component| wanted.contains(component));
        if !here.is_empty() {
            return here;
        }
        // Its fronts may be in an environment of their own.
        self.rows_in("", |component| wanted.contains(component))
    }

    fn schedules_of(&self, process: &Row) -> Vec<ScheduleRow> {
        let mut schedules = self.schedules.clone();
        schedules.retain(|schedule| schedule.component == process.component);
        schedules.retain(|schedule| {
            schedule.environment.as_ref().is_none_or(|ring| covers(&process.environment, ring))
        });
        schedules
    }

    fn problems(&self, application: &ApplicationRow) -> Vec<String> {
        let mut problems = Vec::new();
        for process in &application.processes {
            // The count of ready machines says enough of a single process.
            if process.has_problem() && application.processes.len() > 1 {
                problems.push(process.component.as_str());
            }
            for item in self.items_of(process) {
                match item.kind {
                    TroubleKind::Task => problems.push("schedule"),
                    TroubleKind::Failover | TroubleKind::Uncopied | TroubleKind::SetAside => {
                        problems.push("state");
                    }
                    TroubleKind::Certificate => problems.push("certificate"),
                    TroubleKind::Unenforced | TroubleKind::Rejected => problems.push("network"),
                    TroubleKind::Host => problems.push("host"),
                    TroubleKind::RolloutHeld | TroubleKind::Behind | TroubleKind::Worse => {
                        problems.push("rollout");
                    }
                    _ if !process.has_problem() => problems.push("warning"),
                    _ => {}
                }
            }
        }
        for host in &application.hosts {
            match host.condition {
                Condition::Failing | Condition::Unknown => problems.push("host"),
                Condition::AtRisk => problems.push("certificate"),
                Condition::Served => {}
            }
        }
        let ApplicationRow { variables, settings, certificates, .. } = application;
        for (word, rows) in [("variables", variables), ("settings", settings), ("certificate", certificates)]
        {
            if rows.iter().any(|row| self.has_own_problem(row)) {
                problems.push(word);
            }
        }

        let mut seen = BTreeSet::new();
        problems.retain(|problem| seen.insert(*problem));
        problems.into_iter().map(str::to_owned).collect()
    }

    /// A machine that does not answer is one problem, and not one of every file that it holds.
    fn has_own_problem(&self, row: &Row) -> bool {
        let lacks_machines = row.has_problem() && row.ready + row.not_known < row.wanted;
        lacks_machines || !self.items_of(row).is_empty()
    }

    fn items_of(&self, row: &Row) -> Vec<&Item> {
        let items =
            self.fleet.attention.iter().filter(|item| item.component.as_ref() == Some(&row.component));
        items.filter(|item| self.fleet.is_in_environment(item, &row.environment)).collect()
    }
}
