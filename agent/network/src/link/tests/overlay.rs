//! Fleets that are too large for a full mesh, over the memory transport.

use futures::StreamExt as _;
use groundswell_protocol::bounds::TUNNEL_FRAME_MAX;
use groundswell_protocol::overlay::message::{Cargo, Message, Packet};
use libp2p::multiaddr::Protocol;

use super::*;
use crate::streams::{LinkStreams, opened_by_peers};
use crate::transfer::{self, Streams as _};

/// A machine that the first queries have missed is found by a later one, and those are 30 s apart.
const DISCOVERY: Duration = Duration::from_secs(120);

fn seed_of(number: usize) -> [u8; 32] {
    *blake3::hash(&number.to_le_bytes()).as_bytes()
}

/// The settings of a fleet whose first machine is everybody's bootstrap peer.
fn plan(count: usize, links_max: u32) -> Vec<LinkSettings> {
    let first_port = getrandom::u64().unwrap() / 2;
    let address = |number: usize| Multiaddr::from(Protocol::Memory(first_port + number as u64));
    let first = peer_of(KeyPair::from_seed(&seed_of(0)).public());
    let machine = |number| LinkSettings {
        listen: vec![address(number)],
        bootstrap: vec![address(0).with(Protocol::P2p(first))],
        links_max: Some(links_max),
        relay: true,
        ..LinkSettings::new(seed_of(number), FLEET)
    };
    (0..count).map(machine).collect()
}

/// Starts machines that answer each call with one byte.
async fn launch(plan: &[LinkSettings]) -> Vec<TestPeer> {
    let members =
        BTreeSet::from_iter(plan.iter().map(|settings| KeyPair::from_seed(&settings.seed).public()));
    let mut peers = Vec::new();
    for settings in plan {
        let peer = start_with(settings.clone()).await;
        peer.link.admit(members.clone());
        let mut calls = peer.link.accept_calls().unwrap();
        tokio::spawn(async move {
            while let Some((_, mut stream)) = calls.recv().await {
                let _ = stream.write_u8(7).await;
                let _ = stream.shutdown().await;
            }
        });
        peers.push(peer);
    }
    peers
}

/// Starts a fleet, and waits until each machine has a link with the next by key.
async fn start_ring(plan: &[LinkSettings]) -> Vec<TestPeer> {
    let mut peers = launch(plan).await;
    peers.sort_by_key(|peer| peer.link.own_node());
    for (peer, next) in peers.iter().zip(peers.iter().cycle().skip(1)) {
        wait_within(DISCOVERY, "the ring", || {
            peer.link.connected().contains(&next.link.own_node()).then_some(())
        })
        .await;
    }
    peers
}

async fn call(from: &Link, to: NodeId) -> io::Result<u8> {
    from.open_call(to).await?.read_u8().await
}

/// A call may meet a link just as its other end closes it.
async fn call_until_answered(from: &Link, to: NodeId) {
    let answered = async {
        while let Err(error) = call(from, to).await {
            println!("a call failed: {error}");
        }
    };
    // Each try takes seconds, and the way through a relay may need several.
    timeout(SOON * 4, answered).await.expect("the call is answered");
}

/// Repeats frames until each machine has had one from every other.
async fn exchange_frames(peers: &mut [TestPeer]) {
    let links = BTreeMap::from_iter(peers.iter().map(|peer| (peer.link.own_node(), peer.link.clone())));
    for peer in peers {
        let own = peer.link.own_node();
        let mut missing = links.clone();
        missing.remove(&own);
        let deadline = Instant::now() + SOON;
        while !missing.is_empty() {
            assert!(Instant::now() < deadline, "{} machines were not heard", missing.len());
            for (node, link) in &missing {
                link.send(own, node.to_string().into_bytes());
            }
            while !missing.is_empty()
                && let Ok((from, bytes)) = timeout(Duration::from_secs(1), peer.direct()).await
            {
                assert_eq!(bytes, from.to_string().into_bytes());
                missing.remove(&from);
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_two_of_twenty_exchange_frames_and_calls_over_eight_links() {
    let mut peers = start_ring(&plan(20, 8)).await;
    exchange_frames(&mut peers).await;
    assert!(peers.iter().any(|peer| peer.link.traffic().packets_relayed > 0));
    let peers = &peers;
    let call_all = |at: usize| async move {
        for other in &peers[at + 1..] {
            call_until_answered(&peers[at].link, other.link.own_node()).await;
            assert!(peers[at].link.connected().len() <= 8);
        }
    };
    futures::stream::iter(0..peers.len()).for_each_concurrent(3, call_all).await;
    for peer in peers {
        assert!(peer.link.has_overlay());
        assert_eq!(peer.link.traffic().peers_asked, 0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn datagrams_pass_while_no_driver_takes_its_frames() {
    let peers = start_ring(&plan(8, 5)).await;
    for (peer, next) in peers.iter().zip(peers.iter().cycle().skip(1)) {
        let overflows = || {
            peer.link.send(next.link.own_node(), vec![1; 256 * 1024]);
            let traffic = next.link.traffic();
            (traffic.frames_received > 48 && traffic.frames_dropped > 0).then_some(())
        };
        wait_for("a full backlog", overflows).await;
    }
    let sender = &peers[0].link;
    let receiver = &peers.iter().find(|peer| sender.routes_to(&peer.link.own_node())).unwrap().link;
    let mut datagrams = receiver.accept_datagrams(Channel::Watch).unwrap();
    assert!(receiver.accept_datagrams(Channel::Watch).is_none());
    let arrives = || {
        sender.send_datagram(receiver.own_node(), Channel::Watch, b"alive".to_vec());
        datagrams.try_recv().ok()
    };
    assert_eq!(wait_for("the datagram", arrives).await, (sender.own_node(), b"alive".to_vec()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_relay_cannot_write_in_the_name_of_another() {
    let mut peers = start_ring(&plan(3, 8)).await;
    let position = |at: usize| u64::from_be_bytes(peers[at].link.own_node().0[..8].try_into().unwrap());
    let packet = Packet {
        to: position(2),
        trail: vec![position(0), position(1)],
        route: Vec::new(),
        strays: 0,
        resends: 0,
        detours: false,
        cargo: Cargo::Sealed(vec![1; 100]),
    };
    peers[1].link.send(peers[2].link.own_node(), Message::Packet { number: 1, received: 0, packet }.encode());
    wait_for("the refusal", || (peers[2].link.traffic().packets_refused == 1).then_some(())).await;
    peers[2].assert_no_frame().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bootstrap_peer_with_four_links_lets_everybody_in() {
    let mut plan = plan(8, 72);
    plan[0].links_max = Some(4);
    let mut peers = launch(&plan).await;
    for peer in &peers[1..] {
        wait_within(DISCOVERY, "the mesh", || (peer.link.connected().len() >= 6).then_some(())).await;
    }
    exchange_frames(&mut peers).await;
    assert!(peers[0].link.connected().len() <= 4);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_that_nobody_can_dial_call_each_other_through_a_relay() {
    let mut plan = plan(20, 16);
    plan[18].listen.clear();
    plan[19].listen.clear();
    let peers = launch(&plan).await;
    let called = peers[19].link.own_node();
    call_until_answered(&peers[18].link, called).await;
    assert!(peers[18].link.routes().iter().any(|route| route.node == called && route.kind.is_relayed()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_through_a_relay_goes_on_when_a_direct_connection_comes_up() {
    let mut plan = plan(3, 64);
    plan[1].listen.clear();
    // Nobody listens there, so the caller needs the relay until it learns the true address.
    plan[2].announce = vec![Multiaddr::from(Protocol::Memory(u64::MAX))];
    let members =
        BTreeSet::from_iter(plan.iter().map(|settings| KeyPair::from_seed(&settings.seed).public()));
    let mut peers = Vec::new();
    for settings in &plan {
        let peer = start_with(settings.clone()).await;
        peer.link.admit(members.clone());
        peers.push(peer);
    }
    let link = &peers[1].link;
    let called = peers[2].link.own_node();
    let mut incoming = peers[2].link.accept_calls().unwrap();
    let route = || link.routes().into_iter().find(|route| route.node == called);
    wait_for("a relayed link", || route().filter(|route| route.kind.is_relayed())).await;
    // Both ends may have dialled, and a third connection is refused while the second lingers.
    tokio::time::sleep(QUIET_PERIOD * 2).await;
    let mut opened = link.irreplaceable(called, link.open_call(called).await.unwrap());
    let (caller, accepted) = incoming.recv().await.unwrap();
    let mut accepted = peers[2].link.irreplaceable(caller, accepted);

    link.learn_addresses(called, &[plan[2].listen[0].to_string()]);
    wait_for("a direct link", || route().filter(|route| !route.kind.is_relayed())).await;
    // This is longer than an unused duplicate lingers.
    tokio::time::sleep(QUIET_PERIOD * 2).await;
    opened.write_u8(7).await.unwrap();
    opened.flush().await.unwrap();
    assert_eq!(timeout(SOON, accepted.read_u8()).await.unwrap().unwrap(), 7);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn devices_do_not_make_a_fleet_large() {
    let peer = start(1, &nodes(1..=50)).await;
    wait_for("the overlay", || peer.link.has_overlay().then_some(())).await;
    peer.link.set_devices(nodes(33..=50));
    wait_for("the full mesh", || (!peer.link.has_overlay()).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cache_is_not_written_for_new_neighbours_and_leads_back_after_a_restart_of_all() {
    let folder = tempfile::tempdir().unwrap();
    let path = |node: NodeId| folder.path().join(node.to_string());
    let mut plan = plan(24, 16);
    for settings in &mut plan {
        settings.peer_cache = Some(path(KeyPair::from_seed(&settings.seed).public()));
    }
    let peers = start_ring(&plan).await;
    let cached = |peer: &TestPeer| peer_cache::read(&path(peer.link.own_node()));
    let mut versions = Vec::new();
    for _ in 0..2 {
        for other in &peers[1..] {
            call_until_answered(&peers[0].link, other.link.own_node()).await;
        }
        wait_for("enough peers", || (cached(&peers[0]).len() >= 8).then_some(())).await;
        versions.push(path(peers[0].link.own_node()).metadata().unwrap().modified().unwrap());
    }
    assert_eq!(versions[0], versions[1]);

    futures::future::join_all(peers.iter().map(|peer| peer.link.close())).await;
    for peer in peers {
        peer.link.until_ended().await;
    }
    // The bootstrap peer does not return.
    start_ring(&plan[1..]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crowd_enters_by_one_peer_and_is_called_all_at_once() {
    let peers = start_ring(&plan(28, 10)).await;
    let caller = &peers[0].link;
    let called = futures::stream::iter(&peers[1..]);
    called.for_each_concurrent(64, |peer| call_until_answered(caller, peer.link.own_node())).await;
    assert!(peers.iter().all(|peer| peer.link.notices().is_empty()));
}

/// Opens a stream as a fetch does, which tries again after a failure.
async fn open_for_fetch(from: &TestPeer, to: &TestPeer) -> transfer::PieceStream {
    let streams = LinkStreams(from.link.clone());
    let opened = async {
        loop {
            match streams.open(to.link.own_node()).await {
                Ok(stream) => return stream,
                Err(error) => println!("no stream: {error}"),
            }
        }
    };
    timeout(SOON, opened).await.expect("the stream opens")
}

/// Starts a ring of six with three links each. Silent transfers take the last link of the first and the fourth machine.
async fn ring_with_two_full_members() -> (Vec<TestPeer>, [transfer::PieceStream; 2]) {
    let mut peers = start_ring(&plan(6, 3)).await;
    for peer in &mut peers {
        let mut incoming = opened_by_peers(std::mem::replace(&mut peer.pieces, mpsc::channel(1).1));
        tokio::spawn(async move {
            while let Some((_, mut stream)) = incoming.recv().await {
                tokio::spawn(async move { tokio::io::copy(&mut stream, &mut tokio::io::sink()).await });
            }
        });
    }
    let is_bare_ring = || peers.iter().all(|peer| peer.link.connected().len() == 2).then_some(());
    wait_for("the end of spare links", is_bare_ring).await;
    let outgoing = open_for_fetch(&peers[0], &peers[2]).await;
    let incoming = open_for_fetch(&peers[5], &peers[3]).await;
    (peers, [outgoing, incoming])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiting_transfer_gives_its_link_up_for_pieces() {
    let (peers, _waiting) = ring_with_two_full_members().await;
    let _stream = open_for_fetch(&peers[0], &peers[3]).await;
    assert!(peers.iter().all(|peer| peer.link.connected().len() <= 3));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiting_transfer_gives_its_link_up_for_a_call() {
    let (peers, _waiting) = ring_with_two_full_members().await;
    call_until_answered(&peers[3].link, peers[0].link.own_node()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiting_transfer_gives_its_link_up_for_a_large_frame() {
    let (mut peers, _waiting) = ring_with_two_full_members().await;
    let frame = vec![1; TUNNEL_FRAME_MAX + 1];
    let arrives = async {
        loop {
            peers[0].link.send(peers[3].link.own_node(), frame.clone());
            if let Ok((_, bytes)) = timeout(Duration::from_secs(1), peers[3].direct()).await {
                return bytes;
            }
        }
    };
    let arrived = timeout(SOON, arrives).await.expect("the frame arrives");
    assert_eq!(arrived, frame);
}
