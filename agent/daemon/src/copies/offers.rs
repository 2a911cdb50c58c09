//! Serves a snapshot as a copy, so that another machine can restore one of which no member has a copy.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_api::calls::message::refusal;
use groundswell_api::calls::request::SealedCopy;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::encryption::sealing::seal;
use groundswell_release::signed::Signed;
use groundswell_state::copies::sending::Outgoing;
use groundswell_storage::blocking;
use parking_lot::Mutex;

use super::Copies;

/// An offer keeps its snapshot from being pruned, so it ends once nobody reads it.
const UNREAD_MAX: Duration = Duration::from_secs(900);
const NO_KEY: &str = "it has no `recovery_key` in agent.toml, for which to encrypt its snapshot";

#[derive(Default)]
pub(super) struct Offers(Mutex<Vec<Offer>>);

struct Offer {
    head: Signed,
    outgoing: Arc<Mutex<Outgoing>>,
    read_at: Instant,
    /// A standby has one offer of each component at a time.
    standby: Option<(NodeId, ComponentName)>,
}

impl Offers {
    /// Returns the snapshot that is offered under this head, and extends its offer.
    pub(super) fn read(&self, head: &Signed) -> Option<Arc<Mutex<Outgoing>>> {
        let mut offers = self.0.lock();
        let offer = offers.iter_mut().find(|offer| offer.head == *head)?;
        offer.read_at = Instant::now();
        Some(Arc::clone(&offer.outgoing))
    }

    fn add(&self, outgoing: Outgoing, standby: Option<(NodeId, ComponentName)>) -> Signed {
        let head = outgoing.copy.signed.clone();
        let outgoing = Arc::new(Mutex::new(outgoing));
        let mut offers = self.0.lock();
        offers.retain(|offer| standby.is_none() || offer.standby != standby);
        offers.push(Offer { head: head.clone(), outgoing, read_at: Instant::now(), standby });
        head
    }

    pub(super) fn end_unread(&self) {
        self.0.lock().retain(|offer| offer.read_at.elapsed() < UNREAD_MAX);
    }
}

impl Copies {
    /// Returns the head under which members can fetch the snapshot. They get only ciphertext, as from a holder.
    pub(crate) async fn offer(&self, component: ComponentName, id: u64) -> io::Result<Signed> {
        let owner = self.owner().ok_or_else(|| refusal(NO_KEY))?;
        let snapshots = self.custody(&component).await?.snapshots;
        let outgoing = blocking(move || {
            let snapshot = snapshots.get(id).map_err(io::Error::other)?;
            Ok(Outgoing::prepare(owner, &component, &snapshots, &snapshot)?)
        })
        .await?;

        Ok(self.offers.add(outgoing, None))
    }

    /// Each offer has a new secret, so a standby can read nothing else, and nothing more once it has left.
    pub(crate) async fn offer_to_standby(
        &self,
        standby: NodeId,
        component: ComponentName,
        id: u64,
    ) -> io::Result<SealedCopy> {
        let owner = self.owner().ok_or_else(|| refusal(NO_KEY))?;
        let mut secret = [0; 32];
        getrandom::fill(&mut secret).map_err(|error| io::Error::other(error.to_string()))?;
        let sealed = seal(&secret, &standby).ok_or_else(|| refusal("nothing can be sealed for this key"))?;
        let snapshots = self.custody(&component).await?.snapshots;
        let reader = Some((standby, component.clone()));
        let outgoing = blocking(move || {
            let snapshot = snapshots.get(id).map_err(io::Error::other)?;
            Ok(Outgoing::with_secret(owner, &component, &snapshots, &snapshot, secret)?)
        })
        .await?;
        Ok(SealedCopy { head: self.offers.add(outgoing, reader), secret: sealed })
    }
}
