//! Encrypted copies of components' state on other members, so that the state outlasts its machine.
//!
//! A machine has three roles. As an *owner* it sends its snapshots away (`sender`). As a *holder* it keeps those of
//! others (`holder`). And when it replaces a machine or gets its replica, it fetches a copy. `groundswell_state::copies` has the
//! format and moves the bytes. `tar_orders` and `transfers` move state to and from an operator.

mod holder;
mod offers;
mod restoring;
mod saving;
mod sender;
mod standby;
mod tar_orders;
#[cfg(test)]
mod tests;
mod transfers;
mod undeclared;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::{fs, io};

use groundswell_api::calls::message::refusal;
use groundswell_api::calls::{CopyStep, CopyView, request};
use groundswell_components::status::Statuses;
use groundswell_config::Config;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::signed::Signed;
use groundswell_running::service::Folders;
use groundswell_state::copies::sending::Owner;
use groundswell_state::copies::{Budget, CopyStore, StateCopy, fetching, member};
use groundswell_state::snapshots::{Snapshot, Snapshots};
use groundswell_storage::blocking;
use groundswell_storage::join_record::{JoinRecord, host_name};
use parking_lot::Mutex;
use tokio::task::JoinSet;

use self::offers::Offers;
use self::sender::CopySender;
use self::standby::UnpackedCopies;
use self::transfers::Transfers;
use crate::datasets::Datasets;
use crate::mailbox::Mailbox;
use crate::membership::Membership;
use crate::peers::Peers;
use crate::process::Process;

pub(crate) struct Copies {
    data: PathBuf,
    /// What this machine keeps for others.
    store: CopyStore,
    /// How the copies of this machine's own components fare.
    views: Mutex<BTreeMap<ComponentName, CopyView>>,
    /// The views of those that have files, but no `[state]`.
    undeclared: Mutex<Vec<CopyView>>,
    /// Fetches take turns, since they share one folder.
    fetch_lock: tokio::sync::Mutex<()>,
    /// The copy from a backup that an operator is about to send.
    expected: Mutex<Option<Signed>>,
    offers: Offers,
    pub(crate) unpacked: UnpackedCopies,
    pub(crate) transfers: Transfers,
    /// When a copy that this machine holds for itself was last read, as a backup does.
    pub(crate) own_read_unix_ms: AtomicU64,
    is_drill: bool,
    datasets: Arc<Datasets>,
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
        datasets: Arc<Datasets>,
        peers: Peers,
        mailbox: Mailbox,
    ) -> Arc<Self> {
        let budget = config.copies_bytes_max.map_or(Budget::HalfTheDisk, Budget::Bytes);
        Arc::new(Self {
            data: config.data.clone(),
            store: CopyStore::new(config.data.join("copies"), Some(budget)),
            views: Mutex::default(),
            undeclared: Mutex::default(),
            fetch_lock: tokio::sync::Mutex::default(),
            expected: Mutex::default(),
            offers: Offers::default(),
            unpacked: UnpackedCopies::default(),
            transfers: Transfers::default(),
            own_read_unix_ms: AtomicU64::new(0),
            is_drill: process.is_drill,
            datasets,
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
        senders.spawn(Arc::clone(&self).watch_undeclared());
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
        let mut views = self.undeclared_views();
        views.extend(self.views.lock().values().cloned());
        views
    }

    /// Returns whether the component has state here. Snapshots count, since the state may not be in the default folder.
    pub(crate) async fn has_state(&self, component: &ComponentName) -> io::Result<bool> {
        let folder = Folders::of(&self.data, component.as_str()).state;
        let snapshots = Snapshots::new(&self.data, component.as_str());
        blocking(move || {
            let has_files = fs::read_dir(folder).is_ok_and(|mut entries| entries.next().is_some());
            Ok(has_files
                || snapshots.list().is_ok_and(|list| list.iter().any(|snapshot| !snapshot.is_standby_copy)))
        })
        .await
    }

    /// Answers [`request::Snapshots`].
    pub(crate) async fn snapshots(&self, component: &ComponentName) -> io::Result<Vec<Snapshot>> {
        let snapshots = Snapshots::new(&self.data, component.as_str());
        let mut all = blocking(move || snapshots.list().map_err(io::Error::other)).await?;
        for left_out in all.iter_mut().filter_map(|snapshot| snapshot.left_out.as_mut()) {
            // Not every member may know the names of its files.
            "a part of the state".clone_into(left_out);
        }
        Ok(all)
    }

    /// Returns `None` without a recovery key, for which copies are encrypted.
    fn owner(&self) -> Option<Owner> {
        Some(Owner {
            identity: self.membership.identity.clone(),
            name: self.membership.join_record().map_or_else(host_name, JoinRecord::name),
            recovery_key: self.membership.recovery_key?,
        })
    }

    /// Lets any member send this copy for a restore. Its objects are checked when they are decrypted.
    pub(crate) fn expect(&self, head: Option<Signed>) {
        *self.expected.lock() = head;
    }

    /// Returns the heads of the copies that this machine holds.
    pub(crate) async fn held(&self) -> io::Result<Vec<Signed>> {
        let store = self.store.clone();
        blocking(move || Ok(store.list().into_iter().map(|copy| copy.signed).collect())).await
    }

    /// Serves one step of a member that sends or fetches a copy, and returns the bytes of the answer.
    pub(crate) async fn serve(&self, caller: NodeId, request: request::MoveCopy) -> io::Result<Vec<u8>> {
        let copy = open_copy(request.head)?;
        let only_reads = matches!(request.step, CopyStep::List | CopyStep::Get);
        if only_reads && let Some(offered) = self.offers.read(&copy.signed) {
            return blocking(move || {
                let outgoing = offered.lock();
                Ok(member::serve_reading(&*outgoing, &copy, request.step, &request.bytes)?)
            })
            .await;
        }
        if only_reads && copy.head.owner == self.peers.own_node() {
            self.own_read_unix_ms.store(groundswell_units::clock::unix_ms(), Ordering::Relaxed);
        }
        let is_expected = self.expected.lock().as_ref() == Some(&copy.signed);
        let store = if only_reads || (caller == copy.head.owner && !is_expected) {
            self.store.clone()
        } else if is_expected || self.membership.awaits_state() {
            fetching::incoming(&self.data)
        } else {
            return Err(refusal("only its owner may send a copy"));
        };
        blocking(move || Ok(member::serve(&store, &copy, request.step, &request.bytes)?)).await
    }
}

/// Verifies the head of a copy.
pub(crate) fn open_copy(head: Signed) -> io::Result<StateCopy> {
    StateCopy::open(head).ok_or_else(|| refusal("the copy is not signed by its owner"))
}
