//! Finds the machines whose policies name an application of this one, so that each is called once after a start.
//!
//! This machine may have lost its rules, as by a reinstallation, while they still admit it. A server without a link to
//! this machine would not notice the start.

use std::collections::BTreeSet;
use std::time::Duration;

use groundswell_application::Fleet;
use groundswell_protocol::trust::names::ComponentName;
use tokio::time::sleep;

use super::members::REPEAT_EVERY;
use super::{Firewall, sleep_if_any};
use crate::discovery::candidates_of;
use crate::mailbox::{Mailbox, Request};
use crate::node::LocalNode;
use crate::peers::Peers;

/// Releases often arrive together, and are then read once.
const SETTLE_PAUSE: Duration = Duration::from_secs(1);

/// Answers [`Request::Servers`].
pub(crate) fn servers_of(node: &LocalNode, peers: &Peers) -> Vec<ComponentName> {
    let Some(census) = peers.census() else { return Vec::new() };
    let components: BTreeSet<_> =
        node.current_status().rollouts.into_iter().map(|found| found.component).collect();
    Fleet::of_node(node, &census, &components).servers_of(&peers.own_node())
}

pub(super) async fn follow(firewall: &Firewall, peers: &Peers, mailbox: &Mailbox) {
    let mut called = BTreeSet::from([peers.own_node()]);
    let mut servers = Vec::new();
    let mut pause = None;
    while let Ok(found) = mailbox.ask(Request::Servers).await {
        if found != servers {
            servers = found;
            pause = Some(SETTLE_PAUSE);
        }
        let mut is_any_unplaced = false;
        if pause.is_some()
            && let Some(census) = peers.census()
        {
            let candidates = candidates_of(&servers, &census, peers, mailbox).await;
            is_any_unplaced = candidates.iter().any(|(_, nodes)| nodes.is_empty());
            firewall.learn(|known| {
                for node in candidates.into_iter().flat_map(|(_, nodes)| nodes) {
                    if called.insert(node) {
                        known.members.entry(node).or_default();
                    }
                }
            });
        }

        tokio::select! {
            () = firewall.releases_changed.notified() => sleep(SETTLE_PAUSE).await,
            () = sleep_if_any(pause) => pause = pause.and_then(|last| next_pause(last, is_any_unplaced)),
        }
    }
}

/// The grantors may be out of reach just after a start, and other programs can connect until they have answered.
/// Retries end once every server has made its periodic call.
fn next_pause(last: Duration, is_any_unplaced: bool) -> Option<Duration> {
    let next = if is_any_unplaced { last + last / 8 } else { last * 2 };
    if next >= REPEAT_EVERY {
        return None;
    }
    Some(next)
}
