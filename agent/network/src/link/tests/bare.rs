//! A member without the swarm's task, for tests that play a peer themselves.

use futures::StreamExt as _;
use libp2p::Swarm;
use libp2p::swarm::{Config, NetworkBehaviour};

use super::super::behaviour::Behaviour;
use super::super::gate::Gate;
use super::super::identity::keypair;
use super::super::topics::Topics;
use super::super::transport;
use super::*;

/// Returns a swarm with the behaviours that `choose` keeps, and the address at which it listens.
pub(super) async fn bare_swarm<B: NetworkBehaviour>(
    number: u8,
    members: &BTreeSet<NodeId>,
    choose: impl FnOnce(Behaviour) -> B,
) -> (String, Swarm<B>) {
    let keypair = keypair(seed(number));
    let peer = keypair.public().to_peer_id();
    let settings = LinkSettings::new([0; 32], "");
    let gate = Gate::new(node(number), members.clone());
    let mut registry = Registry::default();
    let (circuits, relayed) = libp2p::relay::client::new(peer);
    let all = Behaviour::new(&keypair, gate, &Topics::new(FLEET), &settings, relayed, &mut registry).unwrap();
    let config = Config::with_tokio_executor().with_idle_connection_timeout(20 * SOON);
    let screening = strangers::Screening::new(None, watch::channel(None).1, mpsc::channel(1).0, false);
    let transport = transport::build(&keypair, &settings, circuits, screening, &mut registry).unwrap();
    let mut swarm = Swarm::new(transport, choose(all), peer, config);

    swarm.listen_on("/ip4/127.0.0.1/udp/0/quic-v1".parse().unwrap()).unwrap();
    while swarm.listeners().next().is_none() {
        swarm.select_next_some().await;
    }
    let address = swarm.listeners().next().unwrap().to_string();
    (address, swarm)
}
