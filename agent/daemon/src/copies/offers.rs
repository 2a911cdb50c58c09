//! Serves a snapshot as a copy, so that another machine can restore one of which no member has a copy.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use groundswell_api::calls::message::refusal;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::signed::Signed;
use groundswell_state::copies::sending::Outgoing;
use groundswell_storage::blocking;

use super::Copies;

/// An offer keeps its snapshot from being pruned, so it ends once nobody reads it.
const UNREAD_MAX: Duration = Duration::from_secs(900);

#[derive(Default)]
pub(super) struct Offers(Mutex<Vec<Offer>>);

struct Offer {
    head: Signed,
    outgoing: Arc<Mutex<Outgoing>>,
    read_at: Instant,
}

impl Offers {
    /// Returns the snapshot that is offered under this head, and extends its offer.
    pub(super) fn read(&self, head: &Signed) -> Option<Arc<Mutex<Outgoing>>> {
        let mut offers = self.lock();
        let offer = offers.iter_mut().find(|offer| offer.head == *head)?;
        offer.read_at = Instant::now();
        Some(Arc::clone(&offer.outgoing))
    }

    pub(super) fn end_unread(&self) {
        self.lock().retain(|offer| offer.read_at.elapsed() < UNREAD_MAX);
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Offer>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Copies {
    /// Returns the head under which members can fetch the snapshot. They get only ciphertext, as from a holder.
    pub(crate) async fn offer(&self, component: ComponentName, id: u64) -> io::Result<Signed> {
        let Some(owner) = self.owner() else {
            return Err(refusal("it has no `recovery_key` in agent.toml, for which to encrypt its snapshot"));
        };
        let snapshots = self.custody(&component).await?.snapshots;
        let format = self.format();
        let outgoing = blocking(move || {
            let snapshot = snapshots.get(id).map_err(io::Error::other)?;
            Ok(Outgoing::prepare(owner, &component, &snapshots, &snapshot, format)?)
        })
        .await?;

        let head = outgoing.copy.signed.clone();
        let outgoing = Arc::new(Mutex::new(outgoing));
        self.offers.lock().push(Offer { head: head.clone(), outgoing, read_at: Instant::now() });
        Ok(head)
    }
}
