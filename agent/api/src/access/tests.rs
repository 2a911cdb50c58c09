//! Wires and lines in memory.

use std::io::ErrorKind;

use groundswell_protocol::identity::KeyPair;
use tokio::time::timeout;

use super::line::WINDOW_CHUNKS;
use super::*;

fn machine() -> KeyPair {
    KeyPair::from_seed(&[1; 32])
}

async fn shake_hands(near: &mut Wire, far: &mut Wire) -> Digest {
    let key = machine();
    let node = key.public();
    let (ours, theirs) = tokio::join!(near.encrypt_to(&node), far.encrypt_as(&key));
    let hash = ours.unwrap();
    assert_eq!(hash, theirs.unwrap());
    hash
}

async fn lines() -> (Line, Line) {
    let (mut near, mut far) = Wire::pair();
    shake_hands(&mut near, &mut far).await;
    (Line::start(near), Line::start(far))
}

async fn accept(line: &mut Line) -> Pipe {
    let Ok(Event::Opened(pipe)) = line.event().await else { panic!("no pipe was opened") };
    pipe
}

#[tokio::test(start_paused = true)]
async fn only_the_named_machine_completes_the_handshake() {
    let (mut near, mut far) = Wire::pair();
    let node = machine().public();
    let other = KeyPair::from_seed(&[2; 32]);
    let (ours, theirs) = tokio::join!(near.encrypt_to(&node), far.encrypt_as(&other));
    assert!(ours.is_err() && theirs.is_err());
}

#[tokio::test]
async fn a_relay_sees_no_plain_text_and_a_frame_counts_once() {
    let (mut near, mut relay_in) = Wire::pair();
    let (mut relay_out, mut far) = Wire::pair();
    tokio::select! {
        _ = shake_hands(&mut near, &mut far) => {}
        () = relay_in.join(&mut relay_out, SILENCE_MAX) => panic!("the relay has ended"),
    }
    near.send(b"customers").await.unwrap();
    let seen = relay_in.receive(SILENCE_MAX).await.unwrap();
    assert!(!String::from_utf8_lossy(&seen).contains("customers"));

    relay_out.send(&seen).await.unwrap();
    relay_out.send(&seen).await.unwrap();
    assert_eq!(far.receive(SILENCE_MAX).await.unwrap(), b"customers");
    assert_eq!(far.receive(SILENCE_MAX).await.unwrap_err().kind(), ErrorKind::InvalidData);
}

#[tokio::test(start_paused = true)]
async fn a_slow_reader_stops_its_writer_and_nothing_else() {
    let (mut near, mut far) = lines().await;
    let sending = near.open();
    let mut receiving = accept(&mut far).await;
    sending.writer.write(&vec![7; WINDOW_CHUNKS * CHUNK_BYTES]).await.unwrap();
    assert!(timeout(SILENCE_MAX * 3, sending.writer.write(b"more")).await.is_err());

    near.say(&Message::Interrupt);
    assert!(matches!(far.event().await, Ok(Event::Said(Message::Interrupt))));
    let mut received: Vec<u8> = Vec::new();
    tokio::try_join!(sending.writer.finish(), receiving.reader.copy_to(&mut received)).unwrap();
    assert_eq!(received.len(), WINDOW_CHUNKS * CHUNK_BYTES);
}

#[tokio::test]
async fn a_cut_is_no_clean_end() {
    let (mut near, mut far) = lines().await;
    let sending = near.open();
    let mut receiving = accept(&mut far).await;
    sending.writer.write(b"half").await.unwrap();
    assert_eq!(receiving.reader.read().await.unwrap().unwrap(), b"half");
    drop(near);
    assert!(receiving.reader.read().await.is_err());
    assert!(far.event().await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_silent_end_counts_as_gone() {
    let (near, _silent) = Wire::pair();
    let mut line = Line::start(near);
    assert!(line.event().await.is_err_and(|error| error.kind() == ErrorKind::TimedOut));
}
