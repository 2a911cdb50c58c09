//! Looks after the copies that this machine keeps for others: it verifies and repairs them, and keeps them from filling
//! the disk.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use groundswell_api::calls::CallErrorKind;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::census::Census;
use groundswell_state::copies::member::{Member, TaskLine, with_line};
use groundswell_state::copies::{CopyError, CopyStore, StateCopy, holders_for};
use groundswell_storage::blocking;
use tokio::time::sleep;

use super::Copies;

const CHECK_ROOM_EVERY: Duration = Duration::from_secs(30);
/// An agent that is restarted often still gets to it, and one that has just started has other work.
const SCRUB_FIRST_AFTER: Duration = Duration::from_secs(600);
const SCRUB_EVERY: Duration = Duration::from_secs(6 * 3_600);
/// Scrubbing pauses for a second after so many bytes, since the disk may be a database's.
const SCRUB_BYTES_PER_SECOND: usize = 16 << 20;
/// Reading a small file costs about as much as reading so many bytes.
const BYTES_PER_FILE: usize = 16 << 10;
/// How many of the members that an owner offers its copies to are asked for a damaged one.
const SOURCES_MAX: usize = 6;

impl Copies {
    pub(crate) async fn keep_room(self: Arc<Self>) {
        loop {
            sleep(CHECK_ROOM_EVERY).await;
            self.offers.end_unread();
            self.unpacked.drop_unused();
            let largest = self.statuses.all().values().map(|status| status.borrow().state_bytes).max();
            let store = self.store.clone();
            if let Err(error) = blocking(move || Ok(store.leave_room_for(largest.unwrap_or(0))?)).await {
                tracing::warn!("Old copies were not removed: {error}.");
            }
        }
    }

    /// It also removes the copies of machines that have left the fleet.
    pub(crate) async fn keep_scrubbing(self: Arc<Self>) {
        sleep(SCRUB_FIRST_AFTER).await;
        loop {
            let copies = Arc::clone(&self);
            let work = move |line: &TaskLine| {
                if copies.membership.is_enrolled() {
                    copies.store.remove_retired(|owner| copies.peers.is_member(owner))?;
                }
                scrub(&copies.store, line, copies.peers.own_node(), copies.peers.census().as_deref());
                Ok(())
            };
            if let Err(error) = with_line(&self.peers, work).await.and_then(|done| done) {
                tracing::warn!("The copies that this machine keeps were not checked: {error}.");
            }
            sleep(SCRUB_EVERY).await;
        }
    }
}

fn scrub(store: &CopyStore, line: &TaskLine, own: NodeId, census: Option<&Census>) {
    let mut since_pause = 0;
    let damaged = store.scrub(|bytes| {
        since_pause += bytes + BYTES_PER_FILE;
        if since_pause >= SCRUB_BYTES_PER_SECOND {
            since_pause = 0;
            line.pause(Duration::from_secs(1));
        }
        if line.is_closed() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    });
    for copy in damaged {
        let mut sources = census.map(|census| holders_for(copy.head.owner, census)).unwrap_or_default();
        sources.retain(|node| *node != own);
        sources.truncate(SOURCES_MAX);
        repair(store, line, &copy, &sources);
    }
}

fn repair(store: &CopyStore, line: &TaskLine, copy: &StateCopy, sources: &[NodeId]) {
    let head = &copy.head;
    let mut may_be_elsewhere = false;
    for node in sources.iter().copied() {
        match store.repair(copy, &Member { line, node }) {
            Ok(()) => {
                tracing::warn!(component = %head.component, "A copy was damaged on this disk, and is repaired.");
                return;
            }
            Err(CopyError::Member(error)) if error.kind() == CallErrorKind::Failed => {}
            Err(_) => may_be_elsewhere = true,
        }
    }
    tracing::error!(
        component = %head.component,
        "The copy {} of {} is damaged on this disk, and no member could repair it. Check the disk.",
        head.unix_ms,
        head.name
    );
    // If it is the newest, its owner sends it again.
    if !may_be_elsewhere && let Err(error) = store.abandon(head) {
        tracing::warn!("The damaged copy was not removed: {error}.");
    }
}
