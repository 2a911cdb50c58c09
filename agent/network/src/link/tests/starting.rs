//! Startup, discovery and notices when the network is incomplete or misconfigured.

use groundswell_api::network::NoticeKind;
use std::net::{TcpListener, UdpSocket};

use futures::StreamExt as _;

use super::bare::bare_swarm;
use super::*;

/// A port that is free for both UDP and TCP.
fn free_port() -> u16 {
    loop {
        let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
        let port = udp.local_addr().unwrap().port();
        if TcpListener::bind(("127.0.0.1", port)).is_ok() {
            return port;
        }
    }
}

fn bootstrap_address(address: &str, number: u8) -> Multiaddr {
    format!("{address}/p2p/{}", peer_of(node(number))).parse().unwrap()
}

async fn notice(peer: &TestPeer, kind: NoticeKind) -> Notice {
    let find = || peer.link.notices().into_iter().find(|notice| notice.kind == kind);
    wait_for(&format!("a notice of {kind:?}"), find).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cached_peers_reconnect_without_their_bootstrap_peer() {
    let folder = tempfile::tempdir().unwrap();
    let members = nodes([1, 2, 3]);
    let first = start(1, &members).await;
    let begin = |number: u8, port: u16, bootstrap: Multiaddr| {
        let mut settings = settings(number);
        settings.listen = vec![format!("/ip4/127.0.0.1/udp/{port}/quic-v1").parse().unwrap()];
        settings.bootstrap = vec![bootstrap];
        settings.peer_cache = Some(folder.path().join(number.to_string()));
        settings
    };
    let bootstrap = bootstrap_address(&first.link.own_addresses()[0], 1);
    let settings = [2, 3].map(|number| begin(number, free_port(), bootstrap.clone()));
    let mut peers = Vec::new();
    for settings in &settings {
        let peer = start_with(settings.clone()).await;
        peer.link.admit(members.clone());
        peers.push(peer);
    }
    for peer in &peers {
        wait_for_links(peer, 2).await;
    }
    let kept = |number: u8, of: u8| {
        let text = std::fs::read_to_string(folder.path().join(number.to_string())).unwrap_or_default();
        text.contains(&peer_of(node(of)).to_string()).then_some(())
    };
    // Written on the first link, and again shortly after.
    wait_for("the other's address on disk", || kept(2, 3).or(kept(3, 2))).await;
    drop((peers, first));
    let mut peers = Vec::new();
    for settings in settings {
        let peer = loop {
            match Link::start(settings.clone()).await {
                Ok((link, events, pieces)) => break TestPeer { link, events, pieces },
                Err(LinkError::AddressInUse { .. }) => tokio::time::sleep(Duration::from_millis(50)).await,
                Err(other) => panic!("{other}"),
            }
        };
        peer.link.admit(members.clone());
        peers.push(peer);
    }
    wait_for_links(&peers[0], 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_other_transport_is_tried_at_the_same_port_and_names_are_resolved() {
    let port = free_port();
    let members = nodes([1, 2]);
    let mut listens = settings(1);
    listens.listen = vec![format!("/ip4/127.0.0.1/tcp/{port}").parse().unwrap()];
    let one = start_with(listens).await;
    one.link.admit(members.clone());
    let mut knows_quic = settings(2);
    knows_quic.bootstrap = vec![bootstrap_address(&format!("/dns4/localhost/udp/{port}/quic-v1"), 1)];
    let two = start_with(knows_quic).await;
    two.link.admit(members);
    wait_for_links(&two, 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ipv4_and_ipv6_share_a_port_and_a_missing_address_does_not_block_startup() {
    let port = free_port();
    let mut settings = settings(1);
    let all = [
        format!("/ip4/0.0.0.0/udp/{port}/quic-v1"),
        format!("/ip6/::/udp/{port}/quic-v1"),
        format!("/ip4/0.0.0.0/tcp/{port}"),
        format!("/ip6/::/tcp/{port}"),
        format!("/ip4/0.0.0.0/tcp/{port}"),
        format!("/ip4/192.0.2.1/udp/{}/quic-v1", free_port()),
    ];
    settings.listen = all.iter().map(|address| address.parse().unwrap()).collect();
    let one = start_with(settings).await;
    assert!(!one.link.own_addresses().is_empty());
    let missing = notice(&one, NoticeKind::Listen).await;
    assert!(missing.what.contains("192.0.2.1"), "{missing:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_node_at_an_address_does_not_keep_the_right_one_from_being_found() {
    let members = nodes([1, 2, 3, 4]);
    let one = start(1, &members).await;
    let two = start(2, &members).await;
    let three = start(3, &members).await;
    let four = start(4, &members).await;
    // As with the bridges of two hosts: the first addresses lead elsewhere.
    let mut addresses =
        [three.link.own_addresses(), four.link.own_addresses(), two.link.own_addresses()].concat();
    addresses.insert(0, one.link.own_addresses()[0].clone());
    one.link.learn_addresses(node(2), &addresses);
    wait_for("the right one", || one.link.connected().contains(&node(2)).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unenrolled_node_raises_a_notice_on_both_sides() {
    let one = start(1, &nodes([1, 2])).await;
    let mut newcomer = settings(3);
    newcomer.bootstrap = vec![bootstrap_address(&one.link.own_addresses()[0], 1)];
    let newcomer = start_with(newcomer).await;
    newcomer.link.admit(nodes([1, 2]));
    let stranger = notice(&one, NoticeKind::Stranger).await;
    let turned_away = notice(&newcomer, NoticeKind::TurnedAway).await;
    for raised in [stranger, turned_away] {
        assert!(raised.todo.contains(&format!("swell fleet enrol {}", node(3))), "{raised:?}");
    }
    // Once it is enrolled nothing is wrong any more.
    one.link.admit(nodes([1, 2, 3]));
    newcomer.link.admit(nodes([1, 2, 3]));
    wait_for("all notices cleared", || {
        (one.link.notices().is_empty() && newcomer.link.notices().is_empty()).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fleet_mismatch_raises_a_notice_on_both_sides() {
    let members = nodes([1, 2]);
    let one = start(1, &members).await;
    let mut foreign = settings(2);
    foreign.fleet = FLEET.replace('f', "a");
    let two = start_with(foreign).await;
    two.link.admit(members);
    introduce(&two, &one);
    for (peer, other) in [(&one, "a1ee7a1ee7"), (&two, "f1ee7f1ee7")] {
        let raised = notice(peer, NoticeKind::OtherFleet).await;
        assert!(raised.what.contains(other), "{raised:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unreachable_bootstrap_peer_raises_a_notice_until_it_answers() {
    let port = free_port();
    let address = format!("/ip4/127.0.0.1/udp/{port}/quic-v1");
    let mut alone = settings(1);
    alone.bootstrap = vec![bootstrap_address(&address, 2)];
    let one = start_with(alone).await;
    one.link.admit(nodes([1, 2]));
    let silent = notice(&one, NoticeKind::Silent).await;
    assert!(silent.what.contains(&address) && silent.node == Some(node(2)), "{silent:?}");
    let mut late = settings(2);
    late.listen = vec![address.parse().unwrap()];
    let two = start_with(late).await;
    two.link.admit(nodes([1, 2]));
    wait_for_links(&one, 1).await;
    wait_for("all notices cleared", || one.link.notices().is_empty().then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gossip_goes_on_after_more_messages_than_fit_one_announcement() {
    // More than the mesh has, so that messages are announced too.
    let members = nodes(1..=8);
    let mut peers = Vec::new();
    for number in 1..=8 {
        let peer = start(number, &members).await;
        for other in &peers {
            introduce(&peer, other);
        }
        peers.push(peer);
    }
    for peer in &peers {
        wait_for_links(peer, 7).await;
    }
    let first = peers.remove(0);
    let listening = peers.into_iter().map(|mut peer| {
        tokio::spawn(async move {
            loop {
                let (token, bytes) = peer.gossip().await;
                peer.link.report_validation(token, GossipValidation::Accept);
                if bytes == b"the last one" {
                    return peer;
                }
            }
        })
    });
    let listening: Vec<_> = listening.collect();
    for number in 0..700_u32 {
        first.link.broadcast(number.to_be_bytes().to_vec());
        if number.is_multiple_of(50) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
    // After two heartbeats all were announced, and any peer that stops gossiping over that has done so.
    tokio::time::sleep(Duration::from_millis(2_500)).await;
    first.link.broadcast(b"the last one".to_vec());
    for peer in listening {
        peer.await.expect("it hears the last one");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_whose_version_does_not_arrive_is_linked_anew() {
    let members = nodes([1, 2]);
    let (address, mut swarm) = bare_swarm(2, &members, |all| all.gossip).await;
    let peer = tokio::spawn(async move { while swarm.next().await.is_some() {} });
    let mut one = start(1, &members).await;
    one.link.learn_addresses(node(2), &[address]);

    for link in ["the first link", "the second link"] {
        let is_up = async { while one.events.recv().await != Some(LinkEvent::Up { node: node(2) }) {} };
        timeout(10 * SOON, is_up).await.expect(link);
    }
    peer.abort();
}
