//! Single messages to other members, which need no link and may be lost.

use std::sync::Arc;

use groundswell_network::link::Link;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::overlay::message::Channel;
use tokio::sync::mpsc;

/// The datagrams of one channel, each with its sender.
pub(crate) type Inbox = mpsc::Receiver<(NodeId, Vec<u8>)>;

/// Sends on one channel: over the agent's link, or in memory.
pub(crate) trait Datagrams: Send + Sync {
    fn send(&self, to: NodeId, bytes: Vec<u8>);

    /// Whether the member has no link with this machine, and is reached through a tunnel. That never holds for a guest.
    fn routes_to(&self, node: &NodeId) -> bool;
}

/// Returns both directions of a channel. Each channel can be opened once.
pub(crate) fn open(link: &Link, channel: Channel) -> (Arc<dyn Datagrams>, Inbox) {
    let inbox = link.accept_datagrams(channel).expect("BUG: the channel is opened once");
    (Arc::new(LinkChannel { link: link.clone(), channel }), inbox)
}

struct LinkChannel {
    link: Link,
    channel: Channel,
}

impl Datagrams for LinkChannel {
    fn send(&self, to: NodeId, bytes: Vec<u8>) {
        self.link.send_datagram(to, self.channel, bytes);
    }

    fn routes_to(&self, node: &NodeId) -> bool {
        self.link.routes_to(node)
    }
}

#[cfg(test)]
pub(crate) mod memory {
    use std::collections::{BTreeMap, BTreeSet};
    use std::sync::{Mutex, MutexGuard};
    use std::time::Duration;

    use super::*;

    /// One channel among the members of a test. Clones share it.
    #[derive(Clone, Default)]
    pub(crate) struct MemoryChannel(Arc<Mutex<Wires>>);

    #[derive(Default)]
    pub(crate) struct Wires {
        inboxes: BTreeMap<NodeId, mpsc::Sender<(NodeId, Vec<u8>)>>,
        pub(crate) cut_off: BTreeSet<NodeId>,
        /// How long the datagrams of a member take.
        pub(crate) delays: BTreeMap<NodeId, Duration>,
        pub(crate) sent: usize,
        /// Which datagram is lost, counted from 1.
        pub(crate) loses: usize,
    }

    impl MemoryChannel {
        pub(crate) fn open(&self, node: NodeId) -> (Arc<dyn Datagrams>, Inbox) {
            let (sender, inbox) = mpsc::channel(4_096);
            self.wires().inboxes.insert(node, sender);
            (Arc::new(End { channel: self.clone(), node }), inbox)
        }

        pub(crate) fn wires(&self) -> MutexGuard<'_, Wires> {
            self.0.lock().unwrap()
        }
    }

    struct End {
        channel: MemoryChannel,
        node: NodeId,
    }

    impl Datagrams for End {
        fn send(&self, to: NodeId, bytes: Vec<u8>) {
            let from = self.node;
            let mut wires = self.channel.wires();
            wires.sent += 1;
            if wires.sent == wires.loses || wires.cut_off.contains(&from) || wires.cut_off.contains(&to) {
                return;
            }
            let Some(inbox) = wires.inboxes.get(&to).cloned() else { return };
            let delay = wires.delays.get(&from).copied().unwrap_or_default();
            tokio::spawn(async move {
                tokio::time::sleep(delay).await;
                let _ = inbox.try_send((from, bytes));
            });
        }

        fn routes_to(&self, node: &NodeId) -> bool {
            *node != self.node
        }
    }
}
