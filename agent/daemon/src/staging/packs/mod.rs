//! Lets chunks travel compressed, in *packs*: blobs that hold 16 MiB of them each.
//!
//! A machine that lacks chunks names them to a holder, which compresses them and lists the packs as they get ready. The
//! transfer moves those like any blob, within its caps, lanes and sites. Machines that lack the same chunks share one
//! list and pass it on, so a first release is compressed once.
//!
//! **Packs are only a short cut.** No manifest names them, and each chunk in them is checked against the signed index.
//! Whatever they have not brought, for any reason, is then fetched as chunks.
//!
//! | module | job |
//! |---|---|
//! | `format` | which chunks go into which pack, and its bytes |
//! | `listings` | the lists that this machine has made or learnt |
//! | `making` | answers the call, and compresses |
//! | `fetching` | finds a list, fetches its packs, and unpacks them |

mod fetching;
mod format;
mod listings;
mod making;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Instant;

use groundswell_api::calls::upcoming::ABANDONED_AFTER;
use groundswell_delta::Tree;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::Work;
use parking_lot::Mutex;

pub(super) use self::fetching::{PackFetch, PackJob};
use self::listings::Listings;
use super::Content;
use crate::mailbox::Mailbox;
use crate::peers::Peers;

/// Less than this is fetched sooner than it is asked about.
pub(super) const PACKED_BYTES_MIN: u64 = 512 << 10;

/// Makes and fetches packs. Clones share the lists.
#[derive(Clone)]
pub(crate) struct Packs {
    content: Content,
    peers: Peers,
    mailbox: Mailbox,
    listings: Listings,
    /// The releases that are being uploaded to this machine, and when their publishers last said so.
    uploads: Arc<Mutex<BTreeMap<RolloutId, Instant>>>,
}

impl Packs {
    pub(super) fn new(content: Content, peers: Peers, mailbox: Mailbox) -> Self {
        Self { content, peers, mailbox, listings: Listings::default(), uploads: Arc::default() }
    }

    /// Notes that a release is being uploaded, so that its packs are made as its chunks arrive.
    pub(crate) fn expect(&self, rollout: RolloutId) {
        let mut uploads = self.uploads.lock();
        uploads.retain(|_, heard_at| heard_at.elapsed() < ABANDONED_AFTER);
        uploads.insert(rollout, Instant::now());
    }

    fn is_being_uploaded(&self, rollout: RolloutId) -> bool {
        self.uploads.lock().get(&rollout).is_some_and(|heard_at| heard_at.elapsed() < ABANDONED_AFTER)
    }

    /// Whether this machine should ask for packs of chunks that have `bytes` together.
    pub(super) fn are_of_use(&self, work: &Work, bytes: u64) -> bool {
        // A guest may make no calls. A device is often cut off, and would pay again for the packs that it had begun.
        if bytes < PACKED_BYTES_MIN || self.peers.is_device || !self.peers.is_member(&self.peers.own_node()) {
            return false;
        }
        // A release that fits without packs must not fail because of them.
        let stored = bytes.saturating_mul(2);
        let Ok(component) = self.content.component(work) else { return false };
        self.content.store.check_space(stored).is_ok()
            && component.check_space(work.bytes.saturating_add(stored)).is_ok()
    }

    /// Returns the packs that a clean-up must leave.
    pub(crate) fn in_use(&self) -> Vec<Digest> {
        self.listings.blobs()
    }

    /// Lets the next clean-up remove the packs that are only kept for other machines.
    pub(super) fn give_way(&self) {
        self.listings.forget_finished();
    }

    fn read_tree(&self, tree: &Digest) -> io::Result<Tree> {
        let stored = self.content.store.read(tree).map_err(io::Error::other)?;
        let index = stored.or_else(|| self.content.slots.read_index(tree)).ok_or(io::ErrorKind::NotFound)?;
        Tree::decode(&index).map_err(io::Error::other)
    }
}
