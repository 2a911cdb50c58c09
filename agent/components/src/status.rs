//! What a worker shows of its component, to operators and to the other workers.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use groundswell_api::components::{ComponentState, ComponentView, InstanceView};
use groundswell_explain::describe::LAST_OUTPUT;
use groundswell_measuring::Subject;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::Need;
use groundswell_running::service::{Overview, ServiceState, ServiceStatus, WatchedInstance};
use tokio::sync::{mpsc, watch};

use crate::record::StoppedBy;
use crate::settings::{KeptOffers, Offer, Reading};
use crate::worker::Job;

/// Of all configured components.
pub type Statuses = BTreeMap<ComponentName, watch::Receiver<WorkerStatus>>;

#[derive(Clone, Debug, Default)]
pub struct WorkerStatus {
    /// Why the component cannot run or switch.
    pub blocked_by: Option<String>,
    pub has_process: bool,
    /// It is in a job, each of whose steps has a time limit.
    pub is_switching: bool,
    /// How many other members should have its state.
    pub copies: u8,
    /// As its definition names them.
    pub state_folders: Vec<PathBuf>,
    pub has_schedule: bool,
    pub snapshot_problem: Option<String>,
    pub(crate) measuring: Vec<String>,
    pub(super) recommendation: Option<String>,
    pub(super) model: Vec<String>,
    pub(super) is_open: bool,
    pub(super) version: Option<(Digest, String)>,
    pub(super) needs: Vec<Need>,
    pub(super) stopped: Option<StoppedBy>,
    pub(super) remark: Option<String>,
    pub overview: Option<watch::Receiver<Overview>>,
    /// For settings that its service must take.
    pub jobs: Option<mpsc::WeakSender<Job>>,
    /// The components whose files it reads.
    pub(super) reads: Vec<ComponentName>,
    /// Its link `current` has been put right since the agent started.
    pub(super) has_files: bool,
    pub(super) offer: Option<Arc<Offer>>,
    /// What some readers have in place of `offer`.
    pub(super) kept: KeptOffers,
    pub(super) reading: Reading,
    /// These three let the settings that it reads be judged by it.
    pub(super) subject: Option<Arc<Subject>>,
    pub(super) service_status: Option<watch::Receiver<ServiceStatus>>,
    pub(super) failing: Option<String>,
    /// Its probes have passed.
    pub(super) is_healthy: bool,
}

impl WorkerStatus {
    pub fn service(&self) -> ServiceStatus {
        self.overview.as_ref().map(|overview| overview.borrow().status()).unwrap_or_default()
    }

    /// Whether others can use it.
    pub(super) fn is_up(&self) -> bool {
        self.version.is_some()
            && if self.has_process { self.service().state == ServiceState::Running } else { self.has_files }
    }

    /// Whether any flags that it has are served, or cannot be.
    pub fn has_settled(&self) -> bool {
        self.blocked_by.is_some()
            || self.is_open && (self.has_process || self.has_files || self.version.is_none())
    }

    /// Why it does not run or switch.
    pub fn problem(&self, name: &ComponentName) -> Option<String> {
        let again = format!("`swell component start {name}` starts it");
        match &self.stopped {
            Some(StoppedBy::Operator) => return Some(format!("an operator stopped it; {again}")),
            Some(StoppedBy::Healing { why }) => return Some(format!("{why}; {again}")),
            None => {}
        }
        let service = self.service();
        if service.state == ServiceState::Stopped
            && self.overview.as_ref().is_some_and(|overview| !overview.borrow().instances.is_empty())
        {
            return Some(format!("its unit was stopped; {again}"));
        }
        let exit = service.last_exit.filter(|_| service.state != ServiceState::Running);
        let output = service.last_lines.last().map(|line| format!("{LAST_OUTPUT}{line}")).unwrap_or_default();
        self.blocked_by.clone().or(exit.map(|exit| format!("it ended ({exit}) and is started again{output}")))
    }

    pub fn view(&self, name: &ComponentName) -> ComponentView {
        let overview = self.overview.as_ref().map(|overview| overview.borrow().clone()).unwrap_or_default();
        let state = match (&self.stopped, overview.status().state) {
            _ if self.is_switching => ComponentState::Switching,
            (Some(StoppedBy::Operator), _) => ComponentState::Stopped,
            (Some(StoppedBy::Healing { .. }), _) => ComponentState::Failed,
            (_, ServiceState::Running) => ComponentState::Running,
            (_, ServiceState::Stopped) if !overview.instances.is_empty() => ComponentState::Stopped,
            _ if self.blocked_by.is_some() || !self.is_open => ComponentState::Waiting,
            _ if self.version.is_none() => ComponentState::Empty,
            _ if self.has_process => ComponentState::Waiting,
            _ => ComponentState::Installed,
        };
        let (tree, version) = self.version.clone().unzip();
        ComponentView {
            component: name.clone(),
            state,
            note: self.problem(name).or_else(|| self.remark.clone()),
            version,
            tree,
            runner: overview.runner,
            instances: overview.instances.iter().map(instance_view).collect(),
            ports: overview.ports,
            preview_ports: overview.preview_ports,
            share: overview.share,
            measuring: self.measuring.clone(),
            recommendation: self.recommendation.clone(),
            model: self.model.clone(),
        }
    }
}

fn instance_view(instance: &WatchedInstance) -> InstanceView {
    let status = instance.status.borrow();
    InstanceView {
        id: instance.id.clone(),
        version: instance.version.clone(),
        state: status.state,
        pid: status.pid,
        restarts: status.exits,
    }
}
