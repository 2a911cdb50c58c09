//! This machine's ledger of who owns each dataset, and its exchange with the witnesses.
//!
//! Every machine keeps the claims that it has made or heard of, each in a file in `claims/`. `announcer` passes them on,
//! and `view` says what placement wants. The components' tasks reach all that as their [`Fleet`].

mod announcer;
mod view;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use std::{fs, io};

use futures::future::BoxFuture;
use groundswell_api::calls::{Caller as _, request};
use groundswell_components::custody::{Fleet, FleetView, Heard};
use groundswell_protocol::committee::Committee;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::state::{Claim, DatasetId, Ledger};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::wire::codec;
use groundswell_release::disk::write_many;
use groundswell_release::signed::{Signed, open_claim};
use groundswell_state::copies::{StateCopy, holders_for};
use groundswell_storage::access::create_private;
use groundswell_storage::blocking;
use groundswell_storage::listing::paths_in;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio::time::sleep;

use crate::mailbox::{Mailbox, Request};
use crate::membership::Membership;
use crate::peers::Peers;

pub(crate) use self::view::is_one_of_several;

const FOLDER: &str = "claims";
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(1);
/// How many of the members that would keep this machine's copies are asked for them.
const HOLDERS_ASKED: usize = 4;

pub(crate) struct Datasets {
    data: PathBuf,
    ledger: Mutex<Ledger<Signed>>,
    /// Files are written in the order in which their claims were merged.
    writing: tokio::sync::Mutex<()>,
    /// This machine's claims that the announcer has yet to take.
    unsent: Mutex<BTreeSet<DatasetId>>,
    has_unsent: Notify,
    revision: AtomicU64,
    membership: Arc<Membership>,
    peers: Peers,
    mailbox: Mailbox,
}

impl Datasets {
    pub(crate) fn open(
        data: &Path,
        membership: Arc<Membership>,
        peers: Peers,
        mailbox: Mailbox,
    ) -> Arc<Self> {
        let mut ledger = Ledger::default();
        for path in paths_in(&data.join(FOLDER)) {
            // The owner and the other witnesses bring back what cannot be read.
            let signed = fs::read(path).ok().and_then(|bytes| codec::decode::<Signed>(&bytes).ok());
            if let Some(signed) = signed
                && let Some(claim) = open_claim(&signed)
            {
                ledger.merge(claim, signed);
            }
        }
        Arc::new(Self {
            data: data.to_owned(),
            ledger: Mutex::new(ledger),
            writing: tokio::sync::Mutex::default(),
            unsent: Mutex::default(),
            has_unsent: Notify::new(),
            revision: AtomicU64::new(0),
            membership,
            peers,
            mailbox,
        })
    }

    /// Answers [`request::Datasets`].
    pub(crate) async fn answer(&self, caller: NodeId, request: request::Datasets) -> Vec<Signed> {
        let told = self.merge(request.claims).await;
        let is_wanted = |claim: &Claim| match &request.component {
            Some(component) if claim.component == *component && concerns(claim, caller) => true,
            _ => told.iter().any(|other| claim.supersedes(other)),
        };
        self.signed(is_wanted)
    }

    /// Keeps those claims that are news, durably if the disk allows. Returns all that are valid.
    async fn merge(&self, signed: Vec<Signed>) -> Vec<Claim> {
        let _turn = self.writing.lock().await;
        let mut claims = Vec::new();
        let mut files = Vec::new();
        for signed in signed {
            let Some(claim) = open_claim(&signed) else { continue };
            let mut ledger = self.ledger.lock();
            if ledger.is_news(&claim) {
                let is_new_owner = ledger.get(claim.dataset).is_none_or(|known| known.owner != claim.owner);
                if is_new_owner || claim.owner == self.peers.own_node() {
                    self.revision.fetch_add(1, Ordering::Relaxed);
                }
                files.retain(|(name, _)| *name != claim.dataset.to_string());
                files.push((claim.dataset.to_string(), codec::encode(&signed)));
                ledger.merge(claim.clone(), signed);
            }
            claims.push(claim);
        }
        if files.is_empty() {
            return claims;
        }
        let folder = self.data.join(FOLDER);
        if let Err(error) =
            blocking(move || create_private(&folder).and_then(|()| write_many(&folder, &files))).await
        {
            tracing::warn!("Who owns a dataset is known only until the agent ends: {error}.");
        }
        claims
    }

    fn signed(&self, is_wanted: impl Fn(&Claim) -> bool) -> Vec<Signed> {
        let ledger = self.ledger.lock();
        ledger.entries().filter(|(claim, _)| is_wanted(claim)).map(|(_, signed)| signed.clone()).collect()
    }

    /// Returns those of this machine's environment, whose answers count. A guest can call nobody, and a device only its hub.
    fn witnesses(&self) -> Vec<NodeId> {
        if self.membership.is_device {
            return Vec::new();
        }
        if !self.membership.is_enrolled() && self.membership.guest_record().is_some() {
            return Vec::new();
        }
        let Some(census) = self.peers.census() else { return Vec::new() };
        Committee::Witnesses.members_in(&census, census.ring_of(&self.peers.own_node()).unwrap_or_default())
    }

    /// Returns the other machines with which this one exchanges claims.
    ///
    /// The whole fleet's witnesses are among them, since an environment may lose all its machines. They pass the claims on
    /// to every environment's, so that new machines there learn of them.
    fn partners(&self) -> Vec<NodeId> {
        let own = self.peers.own_node();
        let mut partners = BTreeSet::from_iter(self.witnesses());
        let Some(census) = self.peers.census() else { return Vec::new() };
        if partners.is_empty() {
            return Vec::new();
        }
        let of_fleet = Committee::Witnesses.members(&census);
        if of_fleet.contains(&own) {
            partners.extend(Committee::Witnesses.members_everywhere(&census));
        }
        partners.extend(of_fleet);
        partners.remove(&own);
        Vec::from_iter(partners)
    }

    /// Exchanges claims with a witness, and returns whether it has answered.
    async fn exchange(&self, witness: NodeId, request: &request::Datasets) -> bool {
        let Ok(answer) = self.peers.ask(witness, request).await else { return false };
        self.merge(answer).await;
        true
    }

    async fn ask_until_answered(&self, witness: NodeId, component: ComponentName) {
        let own = self.peers.own_node();
        let claims = self.signed(|claim| claim.component == component && claim.owner == own);
        let request = request::Datasets { component: Some(component), claims };
        while !self.exchange(witness, &request).await {
            sleep(ASK_AGAIN_AFTER).await;
        }
    }

    async fn do_holders_have_copy(&self, component: &ComponentName) -> bool {
        let own = self.peers.own_node();
        let mut holders = self.peers.census().map(|census| holders_for(own, &census)).unwrap_or_default();
        holders.truncate(HOLDERS_ASKED);
        let heads = self.peers.gather(&holders, &request::Copies).await.into_iter().flatten();
        let mut copies = heads.filter_map(StateCopy::open);
        copies.any(|copy| copy.head.owner == own && copy.head.component == *component && copy.head.bytes > 0)
    }
}

/// Whether a machine must know this claim. Data that each machine has for itself is no other's concern, until it changes
/// hands: the next owner may get a copy from before that, and must still outrank the owner in between.
fn concerns(claim: &Claim, node: NodeId) -> bool {
    claim.is_bound || claim.owner == node || claim.position.generation > 1
}

impl Fleet for Datasets {
    fn view<'a>(&'a self, component: &'a ComponentName) -> BoxFuture<'a, io::Result<FleetView>> {
        Box::pin(async move {
            let me = self.peers.own_node();
            let census = self.peers.census();
            let placement = self.mailbox.ask(Request::Placement).await?;
            let mut binding = view::binding(&placement.groups, component, me, census.as_deref());
            if self.mailbox.ask(|answer| Request::IsOneOfSeveral(component.clone(), me, answer)).await? {
                binding = binding.map(|binding| binding.widened_to(me));
            }
            let is_guest = self.membership.guest_record().is_some();
            Ok(FleetView {
                me,
                environment: self.membership.enrolment().map(|own| own.ring).unwrap_or_default(),
                is_retired: binding.is_some() && !is_guest && !self.membership.is_enrolled(),
                is_single: binding.as_ref().is_some_and(|binding| binding.is_single),
                placed: binding.map(|binding| binding.machines),
                census,
                witnesses: self.witnesses(),
                has_partners: !self.partners().is_empty(),
                known: self.ledger.lock().claims_of(component),
                random: getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?,
            })
        })
    }

    fn ask(self: Arc<Self>, component: &ComponentName, with_holders: bool) -> mpsc::UnboundedReceiver<Heard> {
        let (heard, receiver) = mpsc::unbounded_channel();
        // Each sending fails only if nobody waits any more.
        for witness in self.partners() {
            let (datasets, component, heard) = (Arc::clone(&self), component.clone(), heard.clone());
            tokio::spawn(async move {
                tokio::select! {
                    () = datasets.ask_until_answered(witness, component) => drop(heard.send(Heard::Witness(witness))),
                    () = heard.closed() => {}
                }
            });
        }
        if with_holders && !self.witnesses().is_empty() {
            let component = component.clone();
            tokio::spawn(async move {
                let _ = heard.send(Heard::Holders { have_copy: self.do_holders_have_copy(&component).await });
            });
        }
        receiver
    }

    fn carries_over<'a>(
        &'a self,
        component: &'a ComponentName,
        from: &'a str,
    ) -> BoxFuture<'a, io::Result<bool>> {
        Box::pin(async move {
            self.mailbox.ask(|answer| Request::CarriesState(component.clone(), from.to_owned(), answer)).await
        })
    }

    fn announce(&self, claim: Claim) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.merge(vec![Signed::by(&claim, &[&self.membership.identity])]).await;
            self.unsent.lock().insert(claim.dataset);
            self.has_unsent.notify_one();
        })
    }

    fn revision(&self) -> u64 {
        self.revision.load(Ordering::Relaxed)
    }
}
