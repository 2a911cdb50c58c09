//! Calls between two members, over a channel that loses datagrams.

use groundswell_api::calls::{Caller as _, REACH_WITHIN, request};
use groundswell_protocol::identity::PublicKey;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{Instant, sleep};

use super::patience::{PATIENCE_MIN, SILENCE_KEPT};
use super::*;
use crate::datagrams::memory::MemoryChannel;
use crate::testing::TestMembers;

const CALLER: NodeId = PublicKey([1; 32]);
const CALLEE: NodeId = PublicKey([2; 32]);
const STRANGER: NodeId = PublicKey([3; 32]);

fn start(channel: &MemoryChannel, node: NodeId) -> (Tunnels, mpsc::Receiver<(NodeId, PieceStream)>) {
    let (datagrams, inbox) = channel.open(node);
    let (accepted, calls) = mpsc::channel(CALLS_MAX);
    let tunnels = Tunnels::new(datagrams);
    tokio::spawn(tunnels.clone().run(inbox, |node| *node != STRANGER, accepted));
    (tunnels, calls)
}

/// Makes a call in which both ends take their time, and checks that it is served once and leaves nothing behind.
async fn assert_answered(channel: &MemoryChannel, answer: &[u8], pause: Duration) {
    let (caller, _) = start(channel, CALLER);
    let (callee, mut calls) = start(channel, CALLEE);
    let serving = async {
        let (_, mut stream) = calls.recv().await.unwrap();
        assert_eq!(stream.read_u8().await.unwrap(), 7);
        sleep(pause).await;
        stream.write_all(answer).await.unwrap();
    };
    let mut read = Vec::new();
    let calling = async {
        let mut answers = caller.call(CALLEE, vec![7]).await.unwrap();
        sleep(2 * pause).await;
        answers.read_to_end(&mut read).await.unwrap();
    };
    tokio::join!(serving, calling);
    assert!(read == answer);

    sleep(2 * LOST_AFTER).await;
    assert!(calls.is_empty(), "it was served once");
    assert!(caller.made.0.lock().is_empty() && callee.taken.0.lock().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_short_call_takes_one_datagram_each_way() {
    let channel = MemoryChannel::default();
    assert_answered(&channel, b"yes", Duration::ZERO).await;
    assert_eq!(channel.wires().sent, 2);
}

#[tokio::test(start_paused = true)]
async fn a_call_is_served_once_whichever_datagram_is_lost_and_however_slow_its_ends_are() {
    let long = Vec::from_iter((0..251_u8).cycle().take(4 * PART_MAX));
    for lost in 1..=12 {
        for answer in [&long[..3], &long[..]] {
            for pause in [Duration::ZERO, 3 * LOST_AFTER] {
                let channel = MemoryChannel::default();
                channel.wires().loses = lost;
                assert_answered(&channel, answer, pause).await;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_outlasts_the_search_for_another_way() {
    let channel = MemoryChannel::default();
    channel.wires().cut_off.insert(CALLEE);
    let mending = async {
        sleep(Duration::from_secs(12)).await;
        channel.wires().cut_off.clear();
    };
    tokio::join!(assert_answered(&channel, b"yes", Duration::ZERO), mending);
}

#[tokio::test(start_paused = true)]
async fn a_call_is_served_once_if_all_its_copies_arrive() {
    let channel = MemoryChannel::default();
    channel.wires().delays.insert(CALLEE, Duration::from_secs(14));
    assert_answered(&channel, b"yes", Duration::ZERO).await;
}

async fn assert_fails_after(caller: &Tunnels, time: Duration) {
    let began = Instant::now();
    let error = caller.call(CALLEE, vec![7]).await.err().unwrap();
    assert_eq!(error.kind(), io::ErrorKind::NotConnected);
    assert_eq!(began.elapsed().as_secs(), time.as_secs());
}

#[tokio::test(start_paused = true)]
async fn a_dead_member_is_waited_for_once_until_it_is_heard_or_forgotten() {
    let channel = MemoryChannel::default();
    let (caller, _) = start(&channel, CALLER);
    assert_fails_after(&caller, REACH_WITHIN).await;
    assert_fails_after(&caller, PATIENCE_MIN).await;
    sleep(SILENCE_KEPT).await;
    assert_fails_after(&caller, REACH_WITHIN).await;

    let (_, _calls) = start(&channel, CALLEE);
    assert!(caller.call(CALLEE, vec![7]).await.is_ok());
    channel.wires().cut_off.insert(CALLEE);
    assert_fails_after(&caller, REACH_WITHIN).await;
}

#[tokio::test(start_paused = true)]
async fn a_report_is_given_up_after_ten_seconds_and_spares_the_next_call_that_time() {
    let (caller, _) = start(&MemoryChannel::default(), CALLER);
    let members = TestMembers::new(3);
    let mut peers = members.peers(0);
    peers.use_tunnels(caller.clone());
    let began = Instant::now();
    assert!(peers.ask(CALLEE, &request::Report).await.is_err());
    assert_eq!(began.elapsed().as_secs(), 10);
    assert_fails_after(&caller, PATIENCE_MIN).await;
}

#[tokio::test(start_paused = true)]
async fn a_stranger_gets_no_answer() {
    let channel = MemoryChannel::default();
    let (stranger, _) = start(&channel, STRANGER);
    let (_, calls) = start(&channel, CALLEE);
    assert_fails_after(&stranger, REACH_WITHIN).await;
    assert!(calls.is_empty());
}

#[tokio::test(start_paused = true)]
async fn each_end_notices_when_the_other_has_gone() {
    let channel = MemoryChannel::default();
    let (caller, _) = start(&channel, CALLER);
    let (_, mut calls) = start(&channel, CALLEE);
    let began = Instant::now();
    drop(caller.call(CALLEE, Vec::new()).await.unwrap());
    let (_, mut stream) = calls.recv().await.unwrap();
    assert!(stream.read_u8().await.is_err() && began.elapsed() < LOST_AFTER);

    let mut answers = caller.call(CALLEE, Vec::new()).await.unwrap();
    let (_, mut stream) = calls.recv().await.unwrap();
    channel.wires().cut_off.insert(CALLEE);
    assert!(answers.read_u8().await.is_err() && stream.read_u8().await.is_err());
}

#[tokio::test(start_paused = true)]
async fn one_member_gets_only_a_part_of_the_table() {
    let channel = MemoryChannel::default();
    let (datagrams, mut inbox) = channel.open(CALLER);
    let (callee, _calls) = start(&channel, CALLEE);
    for id in 0..=PER_MEMBER_MAX as u64 {
        datagrams.send(CALLEE, datagram::encode(Kind::Open, id, 0, &[]));
    }
    let (_, refusal) = inbox.recv().await.unwrap();
    assert_eq!(datagram::decode(&refusal).unwrap().kind, Kind::Gone);
    assert_eq!(callee.taken.0.lock().len(), PER_MEMBER_MAX);
}

#[tokio::test]
async fn bulk_takes_a_link() {
    let (tunnels, _) = start(&MemoryChannel::default(), CALLER);
    let carries =
        |call: Call, bytes: &[u8]| tunnels.carries(&CALLEE, &message::encode(&call, bytes).unwrap());
    assert!(carries(Call::Report, &[]));
    assert!(!carries(Call::Report, &[0; PART_MAX]));
    assert!(!carries(Call::Blobs { digests: Vec::new() }, &[]));
}

#[test]
fn the_bytes_are_pinned_and_malformed_ones_are_refused() {
    let encoded = datagram::encode(Kind::LastPart, 1, 2, b"x");
    assert_eq!(encoded, b"\x05\x01\0\0\0\0\0\0\0\x02\0\0\0x");
    assert_eq!(datagram::decode(&encoded[..12]), None);
    assert_eq!(datagram::decode(&[8; 13]), None);
    assert_eq!(datagram::decode(&[0; 14 + PART_MAX]), None);
}
