//! Tells the core what this machine has for replicas, keeps the leases of exclusive ones, and finds out where all are.

use std::io;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use groundswell_api::calls::{Call, Caller};
use groundswell_components::memory::total_memory_bytes;
use groundswell_protocol::node::Input;
use groundswell_protocol::placement::fit::Capacity;
use groundswell_protocol::placement::status::PlacementStatus;
use groundswell_protocol::time::Time;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::placement::Resources;
use groundswell_running::gpu;
use groundswell_running::service::watcher::Deadline;
use groundswell_running::service::{Folders, lease};
use groundswell_storage::snapshots::Snapshots;
use tokio::time::{sleep, timeout};

use super::Agent;
use super::backend::{AgentBackend, Request, shutting_down};

/// Before the next grantor is asked too.
const GRANTOR_PATIENCE: Duration = Duration::from_millis(200);
const GRANTOR_TIMEOUT: Duration = Duration::from_millis(1_500);

/// What does not change while the agent runs.
pub(super) async fn find_capacity() -> Capacity {
    let gpus = if gpu::may_exist() { gpu::all().await.unwrap_or_default() } else { Vec::new() };
    let memory_bytes = total_memory_bytes().unwrap_or(0);
    let speed = |entry: std::fs::DirEntry| {
        entry.path().join("device").exists().then_some(())?;
        std::fs::read_to_string(entry.path().join("speed")).ok()?.trim().parse().ok()
    };
    let total = Resources {
        cpu_milli: std::thread::available_parallelism().map_or(1, usize::from) as u64 * 1000,
        memory_bytes,
        gpus: gpus.len() as u64,
        // One without memory of its own uses the machine's.
        gpu_memory_bytes: gpus.iter().map(|gpu| gpu.memory.map_or(memory_bytes, |(_, total)| total)).sum(),
        ports: Vec::new(),
    };
    let speeds = std::fs::read_dir("/sys/class/net").into_iter().flatten().flatten().filter_map(speed);
    Capacity { total, taken: Resources::default(), network_mbit: speeds.max().unwrap_or(0) }
}

impl Agent {
    /// The core counts its replicas itself.
    pub(super) fn update_capacity(&mut self, is_first: bool) {
        let mut taken = Resources::default();
        for (_, status) in
            self.components.statuses().all().iter().filter(|(name, _)| !self.node.has_replica(name))
        {
            taken.add(&status.borrow().reservation);
        }
        if std::mem::replace(&mut self.capacity.taken, taken) != self.capacity.taken || is_first {
            self.feed(Input::Capacity(self.capacity.clone()));
        }
    }

    /// Done in the loop, since the component's task may be busy for longer than a lease lasts.
    pub(super) fn extend_lease(&self, component: &ComponentName, until: Time) {
        // In this order, a delay between the two clocks shortens the lease.
        let now = Deadline::after(Duration::ZERO);
        let until = Deadline::at(now.milliseconds().saturating_add(until.since(self.clock.now()).0));
        if let Err(error) = lease::extend(&self.config.data, component.as_str(), until) {
            tracing::error!(%component, "Its lease cannot be written, so it will be stopped: {error}.");
        }
    }
}

impl AgentBackend {
    /// Snapshots count too, since the state may be in other folders than the default.
    pub(super) async fn has_state(&self, component: ComponentName) -> io::Result<bool> {
        let config = self.ask(Request::Config).await.ok_or_else(shutting_down)?;
        let look = move || {
            let data = &config.data;
            let name = component.as_str();
            std::fs::read_dir(Folders::of(data, name).state).is_ok_and(|mut all| all.next().is_some())
                || Snapshots::new(data, name).list().is_ok_and(|all| !all.is_empty())
        };
        Ok(tokio::task::spawn_blocking(look).await?)
    }

    /// Asks grantors unless this machine is one that knows. The first with the whole picture counts.
    pub(super) async fn complete_placement(&self, own: &mut PlacementStatus) {
        let merit = |one: &PlacementStatus| {
            one.told_by.map(|_| one.groups.iter().all(|group| group.is_complete && group.has_majority))
        };
        if own.groups.is_empty() || merit(own) == Some(true) {
            return;
        }
        let linked = self.link.connected();
        let mut grantors = own.grantors.clone();
        grantors.retain(|node| *node != self.link.own_node());
        grantors.sort_by_key(|node| !linked.contains(node));
        let ask = |(turn, node)| async move {
            sleep(GRANTOR_PATIENCE * turn / 2).await;
            self.call::<PlacementStatus>(node, Call::Placement).await
        };
        let mut answers: FuturesUnordered<_> = (0_u32..).zip(grantors).map(ask).collect();
        let asking = async {
            while let Some(answer) = answers.next().await {
                // One that lacks a release which is known here would hide that.
                let knows_all = |theirs: &PlacementStatus| {
                    own.groups.iter().all(|group| theirs.groups.iter().any(|other| other.id == group.id))
                };
                if let Some(theirs) =
                    answer.ok().filter(|theirs| merit(theirs) > merit(own) && knows_all(theirs))
                {
                    own.told_by = theirs.told_by;
                    own.groups = theirs.groups;
                }
                if merit(own) == Some(true) {
                    break;
                }
            }
        };
        let _ = timeout(GRANTOR_TIMEOUT, asking).await;
    }
}
