//! Calls between two members, over a channel that loses datagrams.

use groundswell_protocol::identity::PublicKey;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{Instant, sleep};

use super::*;
use crate::datagrams::memory::MemoryChannel;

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
    assert!(caller.made.lock().is_empty() && callee.taken.lock().is_empty());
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
async fn a_stranger_gets_no_answer_and_gives_up_soon() {
    let channel = MemoryChannel::default();
    let (stranger, _) = start(&channel, STRANGER);
    let (_, calls) = start(&channel, CALLEE);
    let began = Instant::now();
    let error = stranger.call(CALLEE, vec![7]).await.err().unwrap();
    assert_eq!(error.kind(), io::ErrorKind::NotConnected);
    assert!(began.elapsed() < Duration::from_secs(6) && calls.is_empty());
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
    assert_eq!(callee.taken.lock().len(), PER_MEMBER_MAX);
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
