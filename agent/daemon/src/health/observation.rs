//! This machine at one moment: plain data, from which its troubles and its report are derived.

use std::time::Duration;

use groundswell_api::components::{ComponentView, HistoryEntry};
use groundswell_api::hosts::HostReport;
use groundswell_api::maintenance::MaintenanceView;
use groundswell_api::receivers::ReceiverView;
use groundswell_api::reports::Traits;
use groundswell_api::schedules::ScheduleReport;
use groundswell_api::snapshots::SetAside;
use groundswell_components::status::Statuses;
use groundswell_explain::watch::OwnFinding;
use groundswell_protocol::facts::health::Health;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::measure::condition::Condition;
use groundswell_protocol::node::status::{BehindStatus, ComponentStatus};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_units::clock::unix_ms;

use super::OwnCopies;
use crate::finding::Finding;
use crate::node::LocalNode;
use crate::stopped_processes::stopped_release;

/// This machine at one moment.
pub(crate) struct Observation {
    pub(crate) node: NodeId,
    pub(crate) components: Vec<ObservedComponent>,
    pub(crate) copies: OwnCopies,
    pub(crate) behind: Vec<BehindStatus>,
    pub(crate) maintenance: MaintenanceView,
    pub(crate) schedules: Vec<ScheduleReport>,
    pub(crate) hosts: Vec<HostReport>,
    pub(crate) failing_receivers: Vec<String>,
    pub(crate) findings: Vec<Finding>,
    pub(crate) watch_findings: Vec<OwnFinding>,
    pub(crate) backup_trouble: Option<String>,
    pub(crate) unix_ms: u64,
    /// The seconds since the agent's start.
    pub(crate) running_s: u64,
}

impl Observation {
    pub(crate) fn take(
        own_node: NodeId,
        node: &LocalNode,
        statuses: &Statuses,
        maintenance: MaintenanceView,
        schedules: Vec<ScheduleReport>,
        hosts: Vec<HostReport>,
        receivers: Vec<ReceiverView>,
    ) -> Self {
        let now = node.now();
        let components = node.component_statuses(now).into_iter();
        // The core still lists a new process that has ended with its stopped release.
        let components = components.filter(|status| stopped_release(node, &status.component).is_none());
        let failing = receivers.into_iter().filter(|receiver| receiver.warning().is_some());
        Self {
            node: own_node,
            components: components.filter_map(|status| ObservedComponent::of(status, statuses)).collect(),
            copies: OwnCopies::default(),
            behind: node.own_behind(now),
            maintenance,
            schedules,
            hosts,
            failing_receivers: failing.map(|receiver| receiver.name).collect(),
            findings: Vec::new(),
            watch_findings: Vec::new(),
            backup_trouble: None,
            unix_ms: unix_ms(),
            running_s: now.0 / 1000,
        }
    }

    pub(super) fn component(&self, name: &ComponentName) -> Option<&ObservedComponent> {
        self.components.iter().find(|observed| observed.view.component == *name)
    }
}

/// One component, as the core and its task see it.
pub(crate) struct ObservedComponent {
    pub(crate) status: ComponentStatus,
    pub(crate) view: ComponentView,
    pub(crate) traits: Traits,
    /// The components that it needs, including its settings.
    pub(crate) needs: Vec<ComponentName>,
    pub(crate) history: Vec<HistoryEntry>,
    pub(crate) snapshot_interval: Option<Duration>,
    pub(crate) is_with_compose: bool,
    pub(crate) is_beginning_trial: bool,
    /// Why it may not use its data.
    pub(crate) held: Option<String>,
    pub(crate) set_aside: Vec<(u64, SetAside)>,
}

impl ObservedComponent {
    fn of(status: ComponentStatus, statuses: &Statuses) -> Option<Self> {
        let task = statuses.get(&status.component)?;
        let task = task.borrow();
        Some(Self {
            view: task.view(&status.component),
            traits: task.traits.clone(),
            needs: task.needs.iter().map(|need| need.component.clone()).collect(),
            history: task.history.clone(),
            snapshot_interval: task.snapshot_interval,
            is_with_compose: task.is_with_compose,
            is_beginning_trial: task.is_beginning_trial,
            held: task.held.clone(),
            set_aside: task.set_aside.clone(),
            status,
        })
    }

    /// Returns what its probes last said.
    pub(super) fn health(&self) -> Option<Health> {
        self.status.health.as_ref().map(|report| report.health)
    }

    /// Returns what is measured of the component itself.
    pub(super) fn own_condition(&self) -> Option<&Condition> {
        // The condition of settings is measured on the service that reads them, and would count twice.
        let is_service = self.traits.downtime.is_some();
        if is_service { self.status.condition.as_ref() } else { None }
    }
}
