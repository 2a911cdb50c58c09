//! Tests of the format of frames on a stream.

use std::assert_matches;

use futures::io::Cursor;
use groundswell_protocol::overlay::message::MARK;
use libp2p::core::transport::MemoryTransport;
use libp2p::swarm::SwarmEvent;
use libp2p::{Swarm, swarm};
use proptest::collection::vec;
use proptest::prelude::*;
use tokio::sync::Semaphore;

use super::compression::History;
use super::format::{BATCH, BATCH_BYTES_MAX, COMPRESSED, SINGLE, push_record};
use super::writing::Outlet;
use super::*;
use crate::link::identity::keypair;
use crate::link::outgoing::{QueuedFrame, SendQueues};
use crate::link::securing::secure;
use crate::link::settings::{DIRECT_FRAME_BYTES_MAX, OUTGOING_BYTES_MAX};

fn run<T>(future: impl Future<Output = T>) -> T {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_time().start_paused(true).build().unwrap().block_on(future)
}

fn write(frames: &[Vec<u8>], at_once: usize) -> Vec<u8> {
    let mut outlet = Outlet { stream: Vec::new(), format: Format::default() };
    for group in frames.chunks(at_once) {
        run(outlet.write(&Vec::from_iter(group.iter().map(Vec::as_slice)))).unwrap();
    }
    outlet.stream
}

fn read(mut bytes: &[u8]) -> Result<Vec<Vec<u8>>, ReadError> {
    let mut format = Format::default();
    let budget = ReceiveBudget::new(INCOMING_BYTES_MAX);
    let mut frames = Vec::new();
    while !bytes.is_empty() {
        let mut record = run(format.read(&mut bytes, &budget))?;
        while let Some(frame) = record.next_frame()? {
            frames.push(frame);
        }
    }
    Ok(frames)
}

fn read_record(kind: usize, content: &[u8]) -> Result<Vec<Vec<u8>>, ReadError> {
    let mut bytes = Vec::new();
    push_record(&mut bytes, kind, content);
    read(&bytes)
}

/// Returns a frame that begins with `first`, and cannot be compressed by itself.
fn noise(first: u8, size: usize) -> Vec<u8> {
    let mut frame = vec![first; size];
    blake3::Hasher::new().update(&[first]).finalize_xof().fill(&mut frame[1..]);
    frame
}

fn any_frame() -> impl Strategy<Value = Vec<u8>> {
    let size = prop_oneof![10 => 1..40_usize, 10 => 1..3_000_usize, 1 => 1..2 * BATCH_BYTES_MAX];
    (MARK - 2..=MARK, size).prop_map(|(first, size)| noise(first, size))
}

proptest! {
    #[test]
    fn frames_round_trip_in_order(frames in vec(any_frame(), 1..20), at_once in 1..8_usize) {
        let bytes = write(&frames, at_once);
        prop_assert!(read(&bytes).unwrap() == frames);
    }

    #[test]
    fn arbitrary_bytes_never_panic(bytes in vec(any::<u8>(), 0..64), kind in 0..4_usize) {
        let _ = read(&bytes);
        let _ = read_record(kind, &bytes);
    }
}

#[test]
fn the_format_keeps_its_bytes() {
    let frames = [vec![7, 8], vec![MARK]];
    assert_eq!(write(&frames, 2), [13, 2, 7, 8, 4, MARK]);
}

#[test]
fn a_repeat_costs_little_even_after_many_packets_of_the_overlay() {
    let mut frames = vec![noise(1, 500), vec![MARK; 10_000]];
    let before = write(&frames, 1).len();
    assert!(before > 10_500, "the overlay's frames are not compressed");
    frames.push(noise(1, 500));
    assert!(write(&frames, 1).len() < before + 50);
}

#[test]
fn lengths_outside_the_range_are_refused_before_anything_is_read() {
    let longest = DIRECT_FRAME_BYTES_MAX;
    let header_of = |length| {
        let mut bytes = Vec::new();
        push_record(&mut bytes, SINGLE, &vec![0; length]);
        bytes[..bytes.len() - length].to_vec()
    };
    assert_matches!(read(&header_of(longest + 1)), Err(ReadError::Length { .. }));
    assert_matches!(read(&header_of(longest)), Err(ReadError::Stream(_)), "truncated");
    assert_matches!(read_record(SINGLE, &[]), Err(ReadError::Length { .. }));
    assert_matches!(read(&[0xfc, 0xff, 0xff, 0x7f]), Err(ReadError::Length { .. }));
}

#[test]
fn malformed_and_oversized_batches_are_refused() {
    let oversized = History::default().compress(&vec![1; BATCH_BYTES_MAX + 2]).unwrap();
    for (kind, content) in [(COMPRESSED, oversized), (BATCH, vec![0]), (BATCH, vec![2, 1]), (3, vec![1, 1])] {
        assert_matches!(read_record(kind, &content), Err(ReadError::Malformed));
    }
}

#[test]
fn the_budget_counts_decompressed_bytes() {
    let bytes = write(&[vec![1; 10_000]], 1);
    let fits = |budget| run(Format::default().read(&mut &bytes[..], &ReceiveBudget::new(budget))).is_ok();
    assert!(fits(11_000) && !fits(9_000));
}

#[test]
fn a_failed_write_tells_whether_a_frame_may_have_arrived() {
    let may_have_arrived = |room: usize, frames: usize| {
        let stream = Cursor::new(vec![0_u8; room].into_boxed_slice());
        let mut outlet = Outlet { stream, format: Format::default() };
        run(outlet.write(&vec![&b"frame"[..]; frames])).unwrap_err().may_have_arrived
    };
    assert!(!may_have_arrived(0, 2) && !may_have_arrived(5, 1));
    assert!(may_have_arrived(10, 2));
}

fn swarm_in_memory(seed: u8) -> Swarm<libp2p_stream::Behaviour> {
    let key = keypair([seed; 32]);
    let transport = secure(MemoryTransport::default(), &key).unwrap();
    let config = swarm::Config::with_tokio_executor();
    Swarm::new(transport, libp2p_stream::Behaviour::new(), key.public().to_peer_id(), config)
}

/// Sends a burst to a peer, and returns in how many records it arrived.
async fn send_burst() -> usize {
    let mut receiver = swarm_in_memory(1);
    let to = node_of(receiver.local_peer_id()).unwrap();
    let mut incoming = receiver.behaviour().new_control().accept(PROTOCOL).unwrap();
    receiver.listen_on("/memory/0".parse().unwrap()).unwrap();
    let SwarmEvent::NewListenAddr { address, .. } = receiver.select_next_some().await else {
        panic!("no address")
    };
    tokio::spawn(receiver.count());

    let mut sender = swarm_in_memory(2);
    let control = sender.behaviour().new_control();
    sender.dial(address).unwrap();
    while !matches!(sender.select_next_some().await, SwarmEvent::ConnectionEstablished { .. }) {}
    tokio::spawn(sender.count());

    let frames = Vec::from_iter((0..2_000_u64).map(|number| number.to_be_bytes().to_vec()));
    let send_budget = Arc::new(Semaphore::new(OUTGOING_BYTES_MAX));
    let mut queues = SendQueues::default();
    for frame in &frames {
        let queued = QueuedFrame::new(frame.clone(), &send_budget).unwrap();
        assert!(queues.push(to, queued, std::time::Instant::now()));
    }
    tokio::spawn(write_frames(to, control, queues.unpark(&to).unwrap(), Arc::default()));

    let mut stream = incoming.next().await.unwrap().1;
    streams::greet(&mut stream).await.unwrap();
    let budget = ReceiveBudget::new(INCOMING_BYTES_MAX);
    let mut format = Format::default();
    let mut arrived = Vec::new();
    let mut records = 0;
    while arrived.len() < frames.len() {
        let mut record = format.read(&mut stream, &budget).await.unwrap();
        arrived.extend(std::iter::from_fn(|| record.next_frame().unwrap()));
        records += 1;
    }
    assert_eq!(arrived, frames);
    records
}

#[tokio::test]
async fn a_burst_travels_as_one_batch() {
    assert_eq!(timeout(PART_TIMEOUT, send_burst()).await, Ok(1));
}
