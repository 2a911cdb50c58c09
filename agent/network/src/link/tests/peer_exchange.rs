//! Peer exchange: nodes discover each other through linked peers, without the driver's help.

use futures::{AsyncWriteExt as _, StreamExt as _};
use groundswell_protocol::wire::codec;
use tokio::task::JoinHandle;

use super::super::peers::NodeAddresses;
use super::super::{peers, streams};
use super::bare::bare_swarm;
use super::*;

/// Longer than any gap between the initial queries on a new link.
const QUERIES_END_WITHIN: Duration = Duration::from_secs(4);

fn bootstrap_of(peer: &TestPeer) -> Multiaddr {
    let node = peer.link.own_node();
    format!("{}/p2p/{}", peer.link.own_addresses()[0], peer_of(node)).parse().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn twelve_nodes_with_three_bootstrap_peers_form_a_full_mesh_and_stop_querying() {
    let members = nodes(1..=12);
    let mut peers: Vec<TestPeer> = Vec::new();
    for number in 1..=12 {
        let mut settings = settings(number);
        settings.bootstrap = peers.iter().take(3).map(bootstrap_of).collect();
        let peer = start_with(settings).await;
        peer.link.admit(members.clone());
        peers.push(peer);
    }
    for peer in &peers {
        wait_for_links(peer, 11).await;
    }
    let asked = || peers.iter().map(|peer| peer.link.traffic().peers_asked).sum::<u64>();
    let until_complete = asked();
    assert!(until_complete >= 9, "{until_complete}");
    let silence = async {
        let mut before = until_complete;
        loop {
            tokio::time::sleep(QUERIES_END_WITHIN).await;
            let now = asked();
            if now == before {
                break;
            }
            before = now;
        }
    };
    timeout(SOON, silence).await.expect("nobody asks when no link is missing");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_whose_address_only_a_neighbour_knows_can_be_called() {
    let members = nodes(1..=4);
    let mut peers = Vec::new();
    for number in 1..=3 {
        // As in a large fleet: with enough links, a node asks for no more addresses.
        let peer = start_with(LinkSettings { connections_target: 1, ..settings(number) }).await;
        peer.link.admit(members.clone());
        peers.push(peer);
    }
    let [one, two, three] = &mut peers[..] else { panic!("three") };
    for outer in [&*one, &*three] {
        introduce(outer, two);
        wait_for_links(outer, 1).await;
    }
    introduce(two, three);
    let (known, unknown) = tokio::join!(one.link.open_pieces(node(3)), one.link.open_pieces(node(4)));
    assert_eq!(known.map(drop).map_err(|error| error.kind()), Ok(()));
    assert_eq!(unknown.map(drop).map_err(|error| error.kind()), Err(io::ErrorKind::NotConnected));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_link_beyond_the_target_is_closed_when_idle_but_not_while_a_stream_is_open() {
    let members = nodes(1..=5);
    let mut peers = Vec::new();
    for number in 1..=5 {
        let peer = start_with(LinkSettings { connections_target: 1, ..settings(number) }).await;
        peer.link.admit(members.clone());
        peers.push(peer);
    }
    let [one, two, called, calling, idle] = &mut peers[..] else { panic!("five") };
    introduce(one, two);
    wait_for_links(one, 1).await;
    for (other, links) in [(&*called, 2), (&*calling, 3), (&*idle, 4)] {
        introduce(one, other);
        one.link.send(other.link.own_node(), b"a frame".to_vec());
        wait_for_links(one, links).await;
    }
    wait_for("the other end of a link", || calling.link.connected().contains(&node(1)).then_some(())).await;
    let opened =
        [one.link.open_pieces(node(3)).await.unwrap(), calling.link.open_pieces(node(1)).await.unwrap()];
    let accepted = [called.pieces.recv().await.unwrap().1, one.pieces.recv().await.unwrap().1];
    let is_closed = async { while one.events.recv().await != Some(LinkEvent::Down { node: node(5) }) {} };
    timeout(4 * SOON, is_closed).await.expect("the idle link is closed");
    for (mut opened, mut accepted) in opened.into_iter().zip(accepted) {
        opened.write_u8(7).await.unwrap();
        assert_eq!(accepted.read_u8().await.unwrap(), 7);
    }
}

/// Starts a member that replies to every peer exchange request with `answer`.
async fn start_scripted_peer(
    number: u8,
    members: &BTreeSet<NodeId>,
    answer: Vec<u8>,
) -> (String, JoinHandle<()>) {
    let (address, mut swarm) = bare_swarm(number, members, |all| all).await;
    let mut asks = swarm.behaviour().streams.new_control().accept(peers::PROTOCOL).unwrap();
    let running = tokio::spawn(async move {
        loop {
            tokio::select! {
                _ = swarm.select_next_some() => {}
                Some((_, mut stream)) = asks.next() => {
                    let answer = answer.clone();
                    tokio::spawn(async move {
                        streams::greet(&mut stream).await.unwrap();
                        stream.write_all(&answer).await.unwrap();
                        stream.close().await
                    });
                }
            }
        }
    });
    (address, running)
}

fn answer(entries: &Vec<NodeAddresses>) -> Vec<u8> {
    let bytes = codec::encode(entries);
    [&u32::try_from(bytes.len()).unwrap().to_be_bytes()[..], &bytes].concat()
}

fn node_addresses(about: u8, addresses: &[String]) -> NodeAddresses {
    let binary = |text: &String| text.parse::<Multiaddr>().unwrap().to_vec();
    NodeAddresses { node: node(about), addresses: addresses.iter().map(binary).collect() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hints_about_non_members_count_only_after_admission() {
    let everybody = nodes([1, 2, 3, 66]);
    let three = start(3, &everybody).await;
    let stranger = start(66, &everybody).await;
    let hints = answer(&vec![
        node_addresses(66, &stranger.link.own_addresses()),
        node_addresses(3, &three.link.own_addresses()),
    ]);
    let (address, scripted) = start_scripted_peer(2, &everybody, hints).await;
    let one = start(1, &nodes([1, 2, 3])).await;
    one.link.learn_addresses(node(2), &[address]);
    wait_for_links(&one, 2).await;
    assert_eq!(one.link.connected().into_iter().collect::<BTreeSet<_>>(), nodes([2, 3]));
    one.link.send(node(66), b"to a stranger".to_vec());
    wait_for("the drop", || (one.link.traffic().frames_dropped == 1).then_some(())).await;
    one.link.admit(everybody);
    wait_for_links(&one, 3).await;
    scripted.abort();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_hint_does_not_prevent_a_later_link() {
    let members = nodes([1, 2, 3]);
    let three = start(3, &members).await;
    let nowhere = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let false_address = format!("/ip4/127.0.0.1/udp/{}/quic-v1", nowhere.local_addr().unwrap().port());
    let hints = answer(&vec![node_addresses(3, &[false_address])]);
    let (address, scripted) = start_scripted_peer(2, &members, hints).await;
    let one = start(1, &members).await;
    one.link.learn_addresses(node(2), &[address]);
    wait_for_links(&one, 1).await;
    wait_for("the asks", || (one.link.traffic().peers_asked >= 2).then_some(())).await;
    introduce(&one, &three);
    wait_for_links(&one, 2).await;
    scripted.abort();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_answer_that_breaks_the_protocol_ends_the_link() {
    let members = nodes([1, 2, 3]);
    let garbage = [&8u32.to_be_bytes()[..], &[0xff; 8]].concat();
    let crowd = answer(&vec![node_addresses(3, &[]); peers::ANSWER_NODES_MAX + 1]);
    for (broken, reason) in
        [(u32::MAX.to_be_bytes().to_vec(), "4294967295 bytes"), (garbage, "malformed"), (crowd, "bounds")]
    {
        let (address, scripted) = start_scripted_peer(2, &members, broken).await;
        let mut one = start(1, &members).await;
        one.link.learn_addresses(node(2), &[address]);
        let why = one
            .event("the refusal", |event| match event {
                LinkEvent::Refused { peer, why } if peer == Some(node(2)) => Some(why),
                _ => None,
            })
            .await;
        assert!(why.contains(reason), "{why}");
        assert!(one.link.traffic().peers_misbehaved >= 1);
        one.event("Down", |event| (event == LinkEvent::Down { node: node(2) }).then_some(())).await;
        scripted.abort();
    }
}
