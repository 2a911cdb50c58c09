//! Puts a copy or a snapshot in the place of a component's state: for a move, a replacement, an import or an operator's
//! restore. What is there is saved first.

use std::io;
use std::sync::Arc;

use groundswell_api::calls::message::refusal;
use groundswell_api::calls::permit::RestorePoint;
use groundswell_api::components::{Action, ActionError, ActionOutcome, Replay};
use groundswell_components::bounds::{bounds_of, snapshots_of};
use groundswell_components::completion::has_completed;
use groundswell_components::custody::{Custody, Fleet};
use groundswell_components::record::ComponentRecord;
use groundswell_components::sharers::StoppedSharers;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::encryption::sealing::unseal;
use groundswell_state::copies::fetching::Fetch;
use groundswell_state::copies::{Cipher, StateCopy};
use groundswell_state::dataset::Directories;
use groundswell_state::snapshots::{Reason, SnapshotError, Snapshots};
use groundswell_storage::blocking;

use super::{Copies, open_copy};
use crate::components::not_configured;
use crate::mailbox::Request;

impl Copies {
    /// Returns whether the copy is of a replica with state, and nothing of that component runs here.
    pub(crate) async fn may_get_replica(&self, copy: &StateCopy) -> bool {
        let component = &copy.head.component;
        let placement = self.mailbox.ask(Request::Placement).await.unwrap_or_default();
        let mut owners = Vec::new();
        for group in placement.groups.iter().filter(|group| group.component == *component) {
            owners.extend(group.fixed.iter().flatten().copied());
            // A standby that has taken over may have made no copy of its own.
            let takeover = group.failover.as_ref().and_then(|record| record.takeover);
            owners.extend(takeover.map(|takeover| takeover.from));
        }
        if !owners.contains(&copy.head.owner) {
            return false;
        }
        let Ok(Some(offer)) = self.mailbox.ask(Request::Offer).await else { return false };
        !offer.runs.contains(component)
    }

    /// Makes a snapshot from a copy, and returns its id. If this machine waits for that state, also restores it.
    pub(crate) async fn fetch(
        &self,
        copy: &StateCopy,
        holders: &[NodeId],
        sealed_secret: &[u8],
    ) -> io::Result<u64> {
        let name = &copy.head.component;
        let needs_state = self.may_get_replica(copy).await || self.membership.awaits_state();
        if !needs_state && self.statuses.get(name).is_none() {
            return Err(not_configured(name));
        }
        let snapshot = self.fetch_snapshot(copy, holders, sealed_secret).await?;
        if needs_state && !self.is_drill {
            self.restore_snapshot(name, snapshot).await?;
        }
        Ok(snapshot)
    }

    /// Carries out an operator's order to restore.
    pub(crate) async fn restore(
        &self,
        name: &ComponentName,
        point: RestorePoint,
    ) -> io::Result<ActionOutcome> {
        let id = self.fetch_point(name, point).await?;
        self.restore_snapshot(name, id).await
    }

    /// Carries out an operator's order to restore to a time after a snapshot.
    pub(crate) async fn replay(
        &self,
        name: &ComponentName,
        snapshot: u64,
        replay: Replay,
    ) -> io::Result<ActionOutcome> {
        self.act(name, Action::Restore { snapshot, replay: Some(replay) }).await
    }

    /// Returns the id of the point's snapshot, once that is verified.
    pub(crate) async fn fetch_intact(&self, name: &ComponentName, point: RestorePoint) -> io::Result<u64> {
        let id = self.fetch_point(name, point).await?;
        self.with_state(name, move |snapshots| snapshots.verify(id)).await?;
        Ok(id)
    }

    async fn fetch_point(&self, name: &ComponentName, point: RestorePoint) -> io::Result<u64> {
        match point {
            RestorePoint::Snapshot { id } => Ok(id),
            RestorePoint::Copy { head, holders, secret } => {
                self.expect(None);
                let copy = open_copy(head)?;
                if copy.head.component != *name {
                    return Err(refusal("the copy is of another component"));
                }
                self.fetch_snapshot(&copy, &holders, &secret).await
            }
        }
    }

    async fn fetch_snapshot(
        &self,
        copy: &StateCopy,
        holders: &[NodeId],
        sealed_secret: &[u8],
    ) -> io::Result<u64> {
        let _turn = self.fetch_lock.lock().await;
        let name = &copy.head.component;
        let Some(secret) = unseal(sealed_secret, &self.membership.identity) else {
            return Err(refusal("the secret is for another machine"));
        };
        let config = self.mailbox.ask(Request::Config).await?;
        let fetch = Fetch {
            data: self.data.clone(),
            snapshots: self.custody(name).await?.snapshots,
            copy: copy.clone(),
            holders: holders.to_vec(),
            cipher: Cipher::new(&secret),
            allowed: config.component(name).ok_or_else(|| not_configured(name))?.allowed_paths().to_vec(),
        };
        Ok(fetch.run(&self.peers).await?)
    }

    /// The outcome names the snapshot of what was replaced.
    pub(super) async fn restore_snapshot(&self, name: &ComponentName, id: u64) -> io::Result<ActionOutcome> {
        if self.statuses.get(name).is_some() {
            return self.act(name, Action::Restore { snapshot: id, replay: None }).await;
        }
        let replaced = self.restore_directly(name, id).await?;
        let snapshot = self.with_state(name, move |snapshots| snapshots.get(id)).await?;
        self.custody(name).await?.note_restore(&snapshot).await?;
        let what = format!("{name} will start with the state of snapshot {id}");
        Ok(ActionOutcome { what, snapshot: Some(replaced), snapshot_unix_ms: None })
    }

    /// Restores what no component's task would: there is none yet, or it leaves this folder alone. If the agent dies
    /// meanwhile, the service stays stopped. Returns the snapshot of what was replaced.
    pub(super) async fn restore_directly(&self, name: &ComponentName, id: u64) -> io::Result<u64> {
        let folders = self.with_state(name, move |snapshots| snapshots.folders_of(id)).await?;
        let sharers = StoppedSharers::of(name, &folders, &self.data, &self.statuses).await;
        sharers.check().map_err(io::Error::other)?;
        let is_meant_to_run = self.statuses.get(name).is_some_and(|status| status.borrow().is_meant_to_run());
        let must_stop = is_meant_to_run && !has_completed(name, &self.data, &self.statuses).await;
        if must_stop {
            self.act(name, Action::Stop).await?;
        }
        let restore = move |snapshots: &Snapshots| {
            let _in_use = snapshots.hold(id)?;
            let before = snapshots.create(&folders, "none", Reason::BeforeRestore)?;
            snapshots.restore(id).map(|()| before.id)
        };
        let replaced = self.with_state(name, restore).await;
        drop(sharers);
        if must_stop
            && let Err(error) = self.act(name, Action::Start).await
            && let Ok(before) = &replaced
        {
            return Err(io::Error::other(format!(
                "it is filled, and what it replaced is snapshot {before}, but {error}"
            )));
        }
        replaced
    }

    /// Does [`Action::StartAsIs`] for a component that has no task here yet.
    pub(crate) async fn accept_before_first_release(
        &self,
        name: &ComponentName,
    ) -> io::Result<ActionOutcome> {
        self.custody(name).await?.accept().await?;
        let what = format!("{name} will start on what is in its state directories");
        Ok(ActionOutcome { what, snapshot: None, snapshot_unix_ms: None })
    }

    pub(super) async fn act(&self, name: &ComponentName, action: Action) -> io::Result<ActionOutcome> {
        let outcome = self.mailbox.ask(|answer| Request::Act(name.clone(), action, answer)).await?;
        outcome.map_err(|error| {
            let kind = if matches!(error, ActionError::NotFound(_)) {
                io::ErrorKind::NotFound
            } else {
                io::ErrorKind::Other
            };
            // Only `log_readers` may see what a program has printed.
            io::Error::new(kind, groundswell_api::output::without_output(&error.to_string()))
        })
    }

    /// Does work on the snapshots or the state itself, within the bounds that the component has now.
    pub(super) async fn with_state<T: Send + 'static>(
        &self,
        name: &ComponentName,
        work: impl FnOnce(&Snapshots) -> Result<T, SnapshotError> + Send + 'static,
    ) -> io::Result<T> {
        let snapshots = self.custody(name).await?.snapshots;
        blocking(move || work(&snapshots).map_err(io::Error::other)).await
    }

    pub(super) async fn custody(&self, name: &ComponentName) -> io::Result<Custody> {
        let config = self.mailbox.ask(Request::Config).await?;
        let component = config.component(name).ok_or_else(|| not_configured(name))?;
        let record = ComponentRecord::read(&self.data, name.as_str()).ok();
        Ok(Custody {
            component: name.clone(),
            data: self.data.clone(),
            directories: Directories::new(
                &self.data,
                name,
                Vec::new(),
                bounds_of(&component, None, &self.data),
            ),
            snapshots: snapshots_of(&component, record.as_ref(), &self.data),
            fleet: Arc::clone(&self.datasets) as Arc<dyn Fleet>,
            has_version: false,
        })
    }
}
