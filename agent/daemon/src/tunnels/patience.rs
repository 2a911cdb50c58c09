//! How long a request is repeated: the one rule for all calls through tunnels.
//!
//! At first a dead relay looks like a dead member, so a member gets [`REACH_WITHIN`] to show itself. It gets that time
//! once, and not for each call, or a dead one would slow down every command.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use groundswell_api::calls::REACH_WITHIN;
use groundswell_protocol::identity::NodeId;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Every call gets this long, since its member may be back.
pub(super) const PATIENCE_MIN: Duration = Duration::from_secs(5);
/// A silence that no call has confirmed for this long says nothing about the member.
pub(super) const SILENCE_KEPT: Duration = Duration::from_secs(600);

struct Silence {
    since: Instant,
    confirmed_at: Instant,
}

/// The members that have left a call unanswered, and have not been heard since. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Patience(Arc<Mutex<BTreeMap<NodeId, Silence>>>);

impl Patience {
    /// Notes that a call has had no answer since it `began`, and returns whether to give it up.
    pub(super) fn runs_out(&self, node: NodeId, began: Instant) -> bool {
        let now = Instant::now();
        if now < began + PATIENCE_MIN {
            return false;
        }
        let mut silences = self.0.lock();
        silences.retain(|_, silence| now < silence.confirmed_at + SILENCE_KEPT);
        let silence = silences.entry(node).or_insert(Silence { since: began, confirmed_at: now });
        silence.since = silence.since.min(began);
        silence.confirmed_at = now;
        now >= silence.since + REACH_WITHIN
    }

    pub(super) fn renew(&self, node: &NodeId) {
        self.0.lock().remove(node);
    }
}
