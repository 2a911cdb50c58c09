//! What a component shows of itself, to operators and to the other components. Its task writes the status through its
//! `Outbox`, and others find it in [`Statuses`].

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use groundswell_api::components::{ComponentState, ComponentView, HistoryEntry, InstanceView};
use groundswell_api::output::WithOutput;
use groundswell_api::reports::Traits;
use groundswell_api::snapshots::SetAside;
use groundswell_measuring::{Demand, Subject};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::upgrades::UpgradePhase;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::placement::Resources;
use groundswell_release::definition::Need;
use groundswell_release::schedule::Schedule;
use groundswell_running::service::{Overview, ServiceState, ServiceStatus, WatchedInstance};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use crate::front_page::FrontPage;
use crate::jobs::Job;
use crate::listing::{Interest, Listing};
use crate::offer::{KeptOffers, Offer, ReaderState};
use crate::record::StoppedBy;

/// The statuses of all components of this machine. More may come while the agent runs.
#[derive(Clone, Default)]
pub struct Statuses(watch::Sender<Arc<ByName>>);

type ByName = BTreeMap<ComponentName, watch::Receiver<ComponentStatus>>;

impl Statuses {
    pub fn add(&self, name: ComponentName, status: watch::Receiver<ComponentStatus>) {
        self.0.send_modify(|statuses| {
            Arc::make_mut(statuses).insert(name, status);
        });
    }

    pub fn get(&self, name: &ComponentName) -> Option<watch::Receiver<ComponentStatus>> {
        self.0.borrow().get(name).cloned()
    }

    pub fn all(&self) -> ByName {
        ByName::clone(&self.0.borrow())
    }

    /// Returns copies of the statuses for which `holds` is true. The others cost only that call.
    pub(crate) fn filter(
        &self,
        holds: impl Fn(&ComponentStatus) -> bool,
    ) -> Vec<(ComponentName, ComponentStatus)> {
        // The list must not stay locked while a status is, since others lock them in the opposite order.
        let all = Arc::clone(&self.0.borrow());
        let mut found = Vec::new();
        for (name, status) in &*all {
            let status = status.borrow();
            if holds(&status) {
                found.push((name.clone(), status.clone()));
            }
        }
        found
    }

    pub fn names(&self) -> Vec<ComponentName> {
        self.0.borrow().keys().cloned().collect()
    }

    /// Whether an upgrade keeps clients away from all that also runs elsewhere.
    pub fn is_out_of_service(&self) -> bool {
        self.get(&ComponentName::os())
            .is_some_and(|status| status.borrow().upgrade_phase == UpgradePhase::OutOfService)
    }

    pub fn upgrade_harm(&self) -> Option<String> {
        self.get(&ComponentName::os())?.borrow().upgrade_harm.clone()
    }

    /// Returns a receiver that wakes whenever a component is added.
    pub fn subscribe(&self) -> watch::Receiver<Arc<ByName>> {
        self.0.subscribe()
    }
}

#[derive(Clone, Debug, Default)]
pub struct ComponentStatus {
    /// Why the component cannot run or switch.
    pub blocked_by: Option<String>,
    /// Why it may not use its data, and what an operator can do.
    pub held: Option<String>,
    /// Whether the data that it had here is gone or replaced. This is `None` until its task has looked.
    pub has_lost_data: Option<bool>,
    /// The snapshots with data that a rollback or another machine has replaced.
    pub set_aside: Vec<(u64, SetAside)>,
    /// The size of its state at the latest snapshot.
    pub state_bytes: u64,
    /// Its current version has `[state]`.
    pub has_state: bool,
    pub has_process: bool,
    /// It has processes that no failover's lease would end.
    pub runs_unfenced: bool,
    /// It is in a job, each of whose steps has a time limit.
    pub is_switching: bool,
    /// That job begins a trial. The old version stays current while it prepares, which can take many minutes.
    pub is_beginning_trial: bool,
    /// It has taken the machine out of service for a reboot, and has not put it back yet.
    pub drains_machine: bool,
    pub(crate) upgrade_phase: UpgradePhase,
    /// What is wrong with the machine since its last upgrade, and what an operator can do.
    pub upgrade_harm: Option<String>,
    /// The Debian packages of its current version.
    pub(crate) package_files: Vec<PathBuf>,
    pub(crate) front_page: FrontPage,
    /// How many other members should have its state.
    pub copies: u8,
    /// It has a version, whose definition does not say what `$STATE_DIRECTORY` holds.
    pub leaves_state_undeclared: bool,
    /// Its state folders, as its definition names them.
    pub state_folders: Vec<PathBuf>,
    /// What its snapshots leave out, as its definition names it.
    pub excluded_state: Vec<PathBuf>,
    /// Its state is saved at intervals, given that the fleet can hold copies.
    pub has_schedule: bool,
    pub snapshot_interval: Option<std::time::Duration>,
    /// What its current version takes of the machine, unless it has replicas.
    pub reservation: Resources,
    pub traits: Traits,
    /// Those of its current version's tasks, by name.
    pub schedules: BTreeMap<String, Schedule>,
    /// The end of its history, the latest last.
    pub history: Vec<HistoryEntry>,
    pub listing: Listing,
    pub interest: Interest,
    /// Why the latest scheduled snapshot failed.
    pub snapshot_problem: Option<String>,
    /// What cannot be measured, a sentence each.
    pub(crate) measuring: Vec<String>,
    /// The scaling advice that could not be followed.
    pub(crate) recommendation: Option<String>,
    /// Its task has read its record and slots.
    pub is_open: bool,
    /// The tree and the name of its current version.
    pub version: Option<(Digest, String)>,
    pub needs: Vec<Need>,
    pub(crate) stopped: Option<StoppedBy>,
    /// A takeover has gone back, so this version is not meant to run.
    pub is_with_compose: bool,
    /// What goes on right now, such as a hook.
    pub(crate) activity: Option<String>,
    /// Why the installed version does not run, or would be refused now.
    pub(crate) objection: Option<String>,
    /// A copy of the record's warning.
    pub(crate) warning: Option<String>,
    pub(crate) remarks: Remarks,
    pub overview: Option<watch::Receiver<Overview>>,
    /// Its task's queue, through which settings ask its service to take them.
    pub jobs: Option<mpsc::WeakSender<Job>>,
    /// What the core wants of it.
    pub demand: Option<watch::Receiver<Demand>>,
    /// What the version that failed last had printed.
    pub last_lines: Vec<String>,
    /// What each task had printed when it last failed here.
    pub task_lines: BTreeMap<String, Vec<String>>,
    /// This is cancelled when the fleet stops the rollout of its latest trial.
    pub(crate) rollout_stopped: Option<CancellationToken>,
    /// Its current version is a removal.
    pub is_removed: bool,
    /// The components whose files it reads.
    pub(crate) reads: Vec<ComponentName>,
    /// Its link `current` has been put right since the agent started.
    pub(crate) has_files: bool,
    /// In a component of settings, the version that its readers get.
    pub(crate) offer: Option<Arc<Offer>>,
    /// What some readers have in place of `offer`.
    pub(crate) kept: KeptOffers,
    pub(crate) reader_state: ReaderState,
    /// What is measured of it. The settings that it reads are judged by this field and the next two.
    pub(crate) subject: Option<Arc<Subject>>,
    pub(crate) service_status: Option<watch::Receiver<ServiceStatus>>,
    /// Why it is unhealthy.
    pub(crate) failing: Option<String>,
    /// Its probes have passed.
    pub(crate) is_healthy: bool,
}

/// What the drivers and the runner have to say.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Remarks {
    /// This is shown in place of the record's warning.
    pub(crate) fault: Option<String>,
    /// This is shown if there is nothing else to say.
    pub(crate) hint: Option<String>,
    /// These are always shown, a sentence each.
    pub(crate) details: Vec<String>,
}

impl ComponentStatus {
    pub fn is_meant_to_run(&self) -> bool {
        self.has_process && self.stopped.is_none()
    }

    /// Returns whether it has no process, and none is about to start.
    pub fn is_down(&self) -> bool {
        let has_instances =
            self.overview.as_ref().is_some_and(|overview| !overview.borrow().instances.is_empty());
        self.is_open && !self.is_switching && !has_instances
    }

    /// Returns whether its task has yet to say which version it has, or why it cannot.
    pub(crate) fn is_opening(&self) -> bool {
        !self.is_open && self.blocked_by.is_none()
    }

    pub fn service(&self) -> ServiceStatus {
        self.overview.as_ref().map(|overview| overview.borrow().status()).unwrap_or_default()
    }

    pub(crate) fn is_on_trial(&self) -> bool {
        self.demand.as_ref().is_some_and(|demand| demand.borrow().is_on_trial)
    }

    /// Returns whether others can use it.
    pub(crate) fn is_up(&self) -> bool {
        if self.version.is_none() || self.is_removed {
            return false;
        }
        if self.has_process { self.service().state == ServiceState::Running } else { self.has_files }
    }

    /// Returns whether any flags that it has are served, or cannot be.
    pub fn has_settled(&self) -> bool {
        if self.blocked_by.is_some() {
            return true;
        }
        self.is_open && (self.has_process || self.has_files || self.version.is_none())
    }

    /// The stop of a removed component needs no attention until that returns.
    fn shown_stop(&self) -> Option<&StoppedBy> {
        if self.is_removed {
            return None;
        }
        self.stopped.as_ref()
    }

    /// Says why it does not run or switch.
    pub fn problem(&self, name: &ComponentName) -> Option<String> {
        let again = format!("`swell component start {name}` starts it");
        match self.shown_stop() {
            Some(StoppedBy::Operator) => return Some(format!("an operator stopped it; {again}")),
            Some(StoppedBy::Healing { why }) => return Some(format!("{why}; {again}")),
            None => {}
        }
        if let Some(why) = &self.held {
            return Some(why.clone());
        }

        let service = self.service();
        let has_instances =
            self.overview.as_ref().is_some_and(|overview| !overview.borrow().instances.is_empty());
        if service.state == ServiceState::Stopped && has_instances {
            return Some(format!("its unit was stopped; {again}"));
        }
        if let Some(why) = &self.blocked_by {
            return Some(why.clone());
        }
        if service.state != ServiceState::Running
            && let Some(exit) = &service.last_exit
        {
            let why = format!("it exited ({exit}) and is started again");
            return Some(WithOutput::new(why, &service.last_lines, 1).to_string());
        }
        None
    }

    fn most_important_note(&self) -> Option<String> {
        let notes = [&self.activity, &self.objection, &self.remarks.fault, &self.warning, &self.remarks.hint];
        notes.into_iter().find_map(Option::clone)
    }

    fn state(&self, overview: &Overview) -> ComponentState {
        if self.is_switching {
            return ComponentState::Switching;
        }
        match self.shown_stop() {
            Some(StoppedBy::Operator) => return ComponentState::Stopped,
            Some(StoppedBy::Healing { .. }) => return ComponentState::Failed,
            None => {}
        }

        let service = overview.status().state;
        if service == ServiceState::Running {
            ComponentState::Running
        } else if service == ServiceState::Stopped && !overview.instances.is_empty() {
            ComponentState::Stopped
        } else if self.blocked_by.is_some() || self.held.is_some() || !self.is_open {
            ComponentState::Waiting
        } else if self.version.is_none() || self.is_removed {
            ComponentState::Empty
        } else if self.has_process {
            ComponentState::Waiting
        } else {
            ComponentState::Installed
        }
    }

    /// Returns the status as the control API shows it.
    pub fn view(&self, name: &ComponentName) -> ComponentView {
        let overview = self.overview.as_ref().map(|overview| overview.borrow().clone()).unwrap_or_default();
        let (tree, version) = self.version.clone().unzip();
        ComponentView {
            component: name.clone(),
            state: self.state(&overview),
            note: self.problem(name).or_else(|| self.most_important_note()),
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
