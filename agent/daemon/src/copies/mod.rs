//! Encrypted copies of components' state on other members, so that the state outlasts its machine.
//!
//! A machine has three roles. As an *owner* it sends its snapshots away (`sender`). As a *holder* it keeps those of
//! others. And when it replaces a machine or gets its replica, it fetches a copy. `groundswell_state::copies` has the
//! format and moves the bytes. `tar_orders` and `transfers` move state to and from an operator.

mod sender;
mod tar_orders;
#[cfg(test)]
mod tests;
mod transfers;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fs, io};

use groundswell_api::calls::message::refusal;
use groundswell_api::calls::{CopyStep, CopyView, request};
use groundswell_api::components::Action;
use groundswell_components::status::Statuses;
use groundswell_config::Config;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::encryption::sealing::unseal;
use groundswell_release::signed::Signed;
use groundswell_running::service::Folders;
use groundswell_state::copies::{Cipher, CopyStore, StateCopy, fetching, transfer};
use groundswell_state::snapshots::Snapshots;
use groundswell_storage::blocking;
use tokio::task::JoinSet;
use tokio::time::sleep;

use self::sender::CopySender;
use self::transfers::Transfers;
use crate::components::not_configured;
use crate::mailbox::{Mailbox, Request};
use crate::membership::Membership;
use crate::peers::Peers;
use crate::process::Process;

const REMOVE_RETIRED_EVERY: Duration = Duration::from_secs(3_600);

pub(crate) struct Copies {
    data: PathBuf,
    /// What this machine keeps for others.
    store: CopyStore,
    /// How the copies of this machine's own components fare.
    views: Mutex<BTreeMap<ComponentName, CopyView>>,
    /// Fetches take turns, since they share one folder.
    fetch_lock: tokio::sync::Mutex<()>,
    pub(crate) transfers: Transfers,
    /// When a copy that this machine holds for itself was last read, as a backup does.
    pub(crate) own_read_unix_ms: AtomicU64,
    is_drill: bool,
    statuses: Statuses,
    membership: Arc<Membership>,
    peers: Peers,
    mailbox: Mailbox,
}

impl Copies {
    pub(crate) fn new(
        config: &Config,
        process: &Process,
        statuses: Statuses,
        membership: Arc<Membership>,
        peers: Peers,
        mailbox: Mailbox,
    ) -> Arc<Self> {
        Arc::new(Self {
            data: config.data.clone(),
            store: CopyStore::new(config.data.join("copies"), Some(config.copies_bytes_max)),
            views: Mutex::default(),
            fetch_lock: tokio::sync::Mutex::default(),
            transfers: Transfers::default(),
            own_read_unix_ms: AtomicU64::new(0),
            is_drill: process.is_drill,
            statuses,
            membership,
            peers,
            mailbox,
        })
    }

    /// Runs a sender for each component, also for those that come later.
    pub(crate) async fn keep_sending(self: Arc<Self>) {
        let mut components = self.statuses.subscribe();
        let mut started = BTreeSet::new();
        let mut senders = JoinSet::new();
        loop {
            for (name, status) in components.borrow_and_update().iter() {
                if started.insert(name.clone()) {
                    senders.spawn(CopySender::new(Arc::clone(&self), name.clone()).run(status.clone()));
                }
            }
            if components.changed().await.is_err() {
                return;
            }
        }
    }

    /// Returns how the copies of this machine's components fare.
    pub(crate) fn views(&self) -> Vec<CopyView> {
        self.lock_views().values().cloned().collect()
    }

    fn lock_views(&self) -> MutexGuard<'_, BTreeMap<ComponentName, CopyView>> {
        self.views.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether the component has state here. Snapshots count, since the state may not be in the default folder.
    pub(crate) async fn has_state(&self, component: &ComponentName) -> io::Result<bool> {
        let folder = Folders::of(&self.data, component.as_str()).state;
        let snapshots = Snapshots::new(&self.data, component.as_str());
        blocking(move || {
            let has_files = fs::read_dir(folder).is_ok_and(|mut entries| entries.next().is_some());
            Ok(has_files || snapshots.list().is_ok_and(|list| !list.is_empty()))
        })
        .await
    }

    /// Returns the heads of the copies that this machine holds.
    pub(crate) async fn held(&self) -> io::Result<Vec<Signed>> {
        let store = self.store.clone();
        blocking(move || Ok(store.copies().into_iter().map(|copy| copy.signed).collect())).await
    }

    /// Serves one step of a member that sends or fetches a copy, and returns the bytes of the answer.
    pub(crate) async fn serve(&self, caller: NodeId, request: request::MoveCopy) -> io::Result<Vec<u8>> {
        let copy = open_copy(request.head)?;
        let only_reads = matches!(request.step, CopyStep::List | CopyStep::Get);
        if only_reads && copy.head.owner == self.peers.own_node() {
            self.own_read_unix_ms.store(groundswell_units::clock::unix_ms(), Ordering::Relaxed);
        }
        let store = if only_reads || caller == copy.head.owner {
            self.store.clone()
        } else if self.membership.awaits_state() {
            fetching::incoming(&self.data)
        } else {
            return Err(refusal("only its owner may send a copy"));
        };
        transfer::serve(&store, &copy, request.step, request.bytes).await
    }

    /// Keeps removing the copies of machines that have left the fleet.
    pub(crate) async fn keep_removing_retired(self: Arc<Self>) {
        loop {
            sleep(REMOVE_RETIRED_EVERY).await;
            let copies = Arc::clone(&self);
            let removal =
                blocking(move || copies.store.remove_retired(|owner| copies.peers.is_member(owner)));
            if let Err(error) = removal.await {
                tracing::warn!("Copies of retired machines were not removed: {error}.");
            }
        }
    }

    /// Returns whether the copy is of a replica with state, and nothing of that component runs here.
    pub(crate) async fn may_get_replica(&self, copy: &StateCopy) -> bool {
        let component = &copy.head.component;
        let placement = self.mailbox.ask(Request::Placement).await.unwrap_or_default();
        let is_of_replica = placement.groups.iter().any(|group| {
            group.component == *component && group.fixed.iter().flatten().any(|node| *node == copy.head.owner)
        });
        if !is_of_replica {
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
        let _turn = self.fetch_lock.lock().await;
        let name = &copy.head.component;
        let config = self.mailbox.ask(Request::Config).await?;
        let Some(secret) = unseal(sealed_secret, &self.membership.identity) else {
            return Err(refusal("the secret is for another machine"));
        };

        let has_task = self.statuses.get(name).is_some();
        let moves_here = self.may_get_replica(copy).await;
        if !has_task && !moves_here && !self.membership.awaits_state() {
            return Err(not_configured(name));
        }
        let allowed = config.component(name).ok_or_else(|| not_configured(name))?.allowed_paths().to_vec();
        let snapshot =
            fetching::fetch(&self.peers, &self.data, copy, holders, Cipher::new(&secret), allowed).await?;

        let needs_state = moves_here || self.membership.awaits_state();
        if self.is_drill || !needs_state {
            return Ok(snapshot);
        }
        if has_task {
            let restore = |answer| Request::Act(name.clone(), Action::Restore { snapshot }, answer);
            self.mailbox.ask(restore).await?.map_err(io::Error::other)?;
        } else {
            self.with_state(name, move |snapshots| snapshots.restore(snapshot)).await?;
        }
        Ok(snapshot)
    }
}

/// Verifies the head of a copy.
pub(crate) fn open_copy(head: Signed) -> io::Result<StateCopy> {
    StateCopy::open(head).ok_or_else(|| refusal("the copy is not signed by its owner"))
}
