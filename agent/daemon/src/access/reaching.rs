//! Opens a wire to a member. Like all bulk it gets a link, on demand or relayed. A device is reached through its hub.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use groundswell_api::access::Wire;
use groundswell_api::calls::{Call, Caller as _, message, request};
use groundswell_network::transfer::PieceStream;
use groundswell_protocol::committee::Committee;
use groundswell_protocol::identity::NodeId;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::peers::{MESSAGE_TIMEOUT, Peers, write_message};

const ANSWER_WITHIN: Duration = Duration::from_secs(20);

/// The wires that this machine carries as a hub.
static RELAYED: Semaphore = Semaphore::const_new(32);

pub(crate) async fn open(peers: &Peers, to: NodeId) -> io::Result<Wire> {
    let is_near = to == peers.own_node() || peers.linked().contains(&to);
    if is_near || !is_device(peers, &to) {
        return call(peers, to, to).await;
    }
    let hub = find_hub(peers, to).await.ok_or_else(not_connected)?;
    call(peers, hub, to).await
}

/// Joins another member's call to a device that is connected to this machine.
pub(super) async fn relay(peers: &Peers, device: NodeId, mut stream: PieceStream) -> io::Result<()> {
    let opening = async {
        if !is_device(peers, &device) || !peers.linked().contains(&device) {
            return Err(not_connected());
        }
        let place =
            RELAYED.try_acquire().map_err(|_| io::Error::other("its hub carries too many commands"))?;
        let wire = call(peers, device, device).await?;
        Ok((wire, place))
    };
    match opening.await {
        Ok((mut far, place)) => {
            write_message(&mut stream, &message::answer((), &[])?).await?;
            let mut near = Wire::new(Box::new(stream));
            tokio::spawn(async move {
                near.join(&mut far, MESSAGE_TIMEOUT).await;
                drop(place);
            });
            Ok(())
        }
        Err(error) => {
            write_message(&mut stream, &message::failure(&error)).await?;
            timeout(ANSWER_WITHIN, stream.shutdown()).await?
        }
    }
}

async fn call(peers: &Peers, callee: NodeId, to: NodeId) -> io::Result<Wire> {
    let request = message::encode(&Call::Wire { to }, &[])?;
    let mut stream = peers.irreplaceable(callee, peers.open_stream(callee).await?);
    write_message(&mut stream, &request).await?;
    let Ok(answer) = timeout(ANSWER_WITHIN, message::read_answer::<()>(&mut stream)).await else {
        return Err(io::Error::new(io::ErrorKind::TimedOut, "it does not answer"));
    };
    answer?;
    Ok(Wire::new(Box::new(stream)))
}

fn is_device(peers: &Peers, node: &NodeId) -> bool {
    peers.census().is_some_and(|census| census.member(node).is_some_and(|member| census.is_device(member)))
}

/// Returns the first member that says that it has a link with the device.
async fn find_hub(peers: &Peers, device: NodeId) -> Option<NodeId> {
    let mut candidates = BTreeSet::from_iter(peers.committee(Committee::Hubs));
    candidates.extend(peers.linked_members());
    candidates.retain(|node| *node != peers.own_node() && !is_device(peers, node));

    let mut replies = FuturesUnordered::new();
    for hub in candidates {
        replies.push(async move { (hub, peers.ask(hub, &request::Routes).await) });
    }
    while let Some((hub, routes)) = replies.next().await {
        if routes.is_ok_and(|routes| routes.iter().any(|route| route.node == device)) {
            return Some(hub);
        }
    }
    None
}

fn not_connected() -> io::Error {
    io::Error::new(io::ErrorKind::NotConnected, "the device is not connected to a hub now")
}
