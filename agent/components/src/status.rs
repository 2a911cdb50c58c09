//! What a component shows of itself, to operators and to the other components.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use groundswell_api::components::{ComponentState, ComponentView, HistoryEntry, InstanceView};
use groundswell_api::output::WithOutput;
use groundswell_api::reports::Traits;
use groundswell_measuring::{Demand, Subject};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::placement::Resources;
use groundswell_release::definition::Need;
use groundswell_running::service::{Overview, ServiceState, ServiceStatus, WatchedInstance};
use tokio::sync::{mpsc, watch};

use crate::jobs::Job;
use crate::listing::{Interest, Listing};
use crate::offer::{KeptOffers, Offer, Reading};
use crate::record::StoppedBy;

/// Of all components of this machine. More may come while the agent runs.
#[derive(Clone, Default)]
pub struct Statuses(watch::Sender<BTreeMap<ComponentName, watch::Receiver<ComponentStatus>>>);

impl Statuses {
    pub fn add(&self, name: ComponentName, status: watch::Receiver<ComponentStatus>) {
        self.0.send_modify(|all| drop(all.insert(name, status)));
    }

    pub fn get(&self, name: &ComponentName) -> Option<watch::Receiver<ComponentStatus>> {
        self.0.borrow().get(name).cloned()
    }

    pub fn all(&self) -> BTreeMap<ComponentName, watch::Receiver<ComponentStatus>> {
        self.0.borrow().clone()
    }

    pub fn names(&self) -> Vec<ComponentName> {
        self.0.borrow().keys().cloned().collect()
    }

    /// Changes whenever one is added.
    pub fn subscribe(&self) -> watch::Receiver<BTreeMap<ComponentName, watch::Receiver<ComponentStatus>>> {
        self.0.subscribe()
    }
}

#[derive(Clone, Debug, Default)]
pub struct ComponentStatus {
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
    /// What its current version takes of the machine, unless it has replicas.
    pub reservation: Resources,
    pub traits: Traits,
    /// The end of its history, the latest last.
    pub history: Vec<HistoryEntry>,
    pub listing: Listing,
    pub interest: Interest,
    pub snapshot_problem: Option<String>,
    pub(crate) measuring: Vec<String>,
    pub(crate) recommendation: Option<String>,
    pub(crate) is_open: bool,
    pub(crate) version: Option<(Digest, String)>,
    pub needs: Vec<Need>,
    pub(crate) stopped: Option<StoppedBy>,
    /// What goes on right now, such as a hook.
    pub(crate) activity: Option<String>,
    /// Why the installed version does not run, or would be refused now.
    pub(crate) objection: Option<String>,
    /// From the record.
    pub(crate) warning: Option<String>,
    pub(crate) remarks: Remarks,
    pub overview: Option<watch::Receiver<Overview>>,
    /// For settings that its service must take.
    pub jobs: Option<mpsc::WeakSender<Job>>,
    /// What the core wants of it.
    pub demand: Option<watch::Receiver<Demand>>,
    /// What the version that failed last had printed.
    pub last_lines: Vec<String>,
    pub(crate) is_removed: bool,
    /// The components whose files it reads.
    pub(crate) reads: Vec<ComponentName>,
    /// Its link `current` has been put right since the agent started.
    pub(crate) has_files: bool,
    pub(crate) offer: Option<Arc<Offer>>,
    /// What some readers have in place of `offer`.
    pub(crate) kept: KeptOffers,
    pub(crate) reading: Reading,
    /// These three let the settings that it reads be judged by it.
    pub(crate) subject: Option<Arc<Subject>>,
    pub(crate) service_status: Option<watch::Receiver<ServiceStatus>>,
    pub(crate) failing: Option<String>,
    /// Its probes have passed.
    pub(crate) is_healthy: bool,
}

/// What the drivers and the runner have to say.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Remarks {
    /// Shown in place of the record's warning.
    pub(crate) fault: Option<String>,
    /// Shown if there is nothing else to say.
    pub(crate) hint: Option<String>,
    /// Always shown, a sentence each.
    pub(crate) details: Vec<String>,
}

impl ComponentStatus {
    /// Its task has yet to say which version it has, or why it cannot.
    pub(crate) fn is_opening(&self) -> bool {
        !self.is_open && self.blocked_by.is_none()
    }

    pub fn service(&self) -> ServiceStatus {
        self.overview.as_ref().map(|overview| overview.borrow().status()).unwrap_or_default()
    }

    pub(crate) fn is_on_trial(&self) -> bool {
        self.demand.as_ref().is_some_and(|demand| demand.borrow().is_on_trial)
    }

    /// Whether others can use it.
    pub(crate) fn is_up(&self) -> bool {
        self.version.is_some()
            && !self.is_removed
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
        let ended = exit.map(|exit| format!("it ended ({exit}) and is started again"));
        self.blocked_by.clone().or(ended.map(|why| WithOutput::new(why, &service.last_lines, 1).to_string()))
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
            _ if self.version.is_none() || self.is_removed => ComponentState::Empty,
            _ if self.has_process => ComponentState::Waiting,
            _ => ComponentState::Installed,
        };
        let notes = [&self.activity, &self.objection, &self.remarks.fault, &self.warning, &self.remarks.hint];
        let (tree, version) = self.version.clone().unzip();
        ComponentView {
            component: name.clone(),
            state,
            note: self.problem(name).or_else(|| notes.into_iter().flatten().next().cloned()),
            version,
            tree,
            runner: overview.runner,
            instances: overview.instances.iter().map(instance_view).collect(),
            ports: overview.ports,
            preview_ports: overview.preview_ports,
            share: overview.share,
            measuring: self.measuring.clone(),
            recommendation: self.recommendation.clone(),
            model: self.remarks.details.clone(),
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
