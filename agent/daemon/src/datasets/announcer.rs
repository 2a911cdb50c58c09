//! Passes claims on to the witnesses until each has them. A machine without state sends nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use groundswell_api::calls::request;
use groundswell_components::custody::Fleet as _;
use groundswell_protocol::backoff::Backoff;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::state::DatasetId;
use groundswell_state::dataset::DatasetRecord;
use groundswell_storage::blocking;
use tokio::time::{Instant, sleep_until};

use super::{Datasets, concerns};

/// How often all claims are sent again, since witnesses lose disks too.
const REPEAT_EVERY: Duration = Duration::from_secs(900);
const RETRY: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(60));
const CLAIMS_PER_CALL_MAX: usize = 512;

/// The datasets whose claims each witness has yet to get.
type Pending = BTreeMap<NodeId, BTreeSet<DatasetId>>;

impl Datasets {
    pub(crate) async fn keep_announcing(self: Arc<Self>) {
        self.sign_recorded_claims().await;
        let mut documents = self.membership.documents();
        let mut pending = Pending::new();
        let mut repeat_at = Instant::now();
        let mut backoff = RETRY;
        loop {
            if Instant::now() >= repeat_at {
                pending.clear();
                repeat_at = Instant::now() + REPEAT_EVERY;
            }
            self.add_due(&mut pending);
            join_all(pending.iter_mut().map(|(witness, datasets)| self.send(*witness, datasets))).await;

            let mut wake_at = repeat_at;
            if pending.values().all(BTreeSet::is_empty) {
                backoff.reset();
            } else {
                wake_at = wake_at.min(Instant::now() + backoff.next_pause());
            }
            tokio::select! {
                () = sleep_until(wake_at) => {}
                () = self.has_unsent.notified() => {}
                Ok(()) = documents.changed() => {}
            }
        }
    }

    /// Tells the components when a member list arrives, since that may retire this machine.
    pub(crate) async fn follow_members(self: Arc<Self>) {
        let mut documents = self.membership.documents();
        while documents.changed().await.is_ok() {
            self.revision.fetch_add(1, Ordering::Relaxed);
        }
        std::future::pending::<()>().await;
    }

    /// A crash may have come between a record and its announcement, and a removed component starts nothing that would.
    async fn sign_recorded_claims(&self) {
        let data = self.data.clone();
        let records = blocking(move || Ok(DatasetRecord::read_all(&data))).await.unwrap_or_default();
        for claim in records.into_iter().filter_map(|record| record.holding.claim) {
            if claim.owner == self.peers.own_node() {
                self.announce(claim).await;
            }
        }
    }

    /// A new witness gets all bound claims, so that they outlast their owners and every change of the voters.
    fn add_due(&self, pending: &mut Pending) {
        let own = self.peers.own_node();
        let witnesses = if self.membership.is_enrolled() { self.partners() } else { Vec::new() };
        pending.retain(|witness, _| witnesses.contains(witness));

        let unsent = std::mem::take(&mut *self.unsent.lock());
        for witness in witnesses {
            let all = || {
                let ledger = self.ledger.lock();
                let claims = ledger.entries().map(|(claim, _)| claim);
                claims.filter(|claim| concerns(claim, own)).map(|claim| claim.dataset).collect()
            };
            pending.entry(witness).or_insert_with(all).extend(&unsent);
        }
    }

    async fn send(&self, witness: NodeId, datasets: &mut BTreeSet<DatasetId>) {
        while !datasets.is_empty() {
            let some: BTreeSet<DatasetId> = datasets.iter().copied().take(CLAIMS_PER_CALL_MAX).collect();
            let claims = self.signed(|claim| some.contains(&claim.dataset));
            if !self.exchange(witness, &request::Datasets { component: None, claims }).await {
                return;
            }
            datasets.retain(|dataset| !some.contains(dataset));
        }
    }
}
