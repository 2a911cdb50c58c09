//! Tests how much slow or dead peers delay the others, in virtual time.

use std::collections::VecDeque;

use super::model::{Behaviour, Swarm, healthy, id};
use super::*;
use crate::transfer::piece_hashes::PIECE_BYTES;
use crate::transfer::wire::Have;

/// 64 pieces a second, as in the benchmarks with real nodes.
const UPLINK_RATE: u64 = 4 << 20;

/// The fault injected into the last receivers.
#[derive(Clone, Copy)]
enum PeerFault {
    None,
    /// It sends at a hundredth of the rate, and is not waited for.
    Slow,
    /// This many vanish half-way.
    Dead(usize),
}

/// Results in thousandths: of the time bound, of the blob, and of the total payload.
#[derive(Debug)]
struct DownloadResult {
    time: u64,
    published: u64,
    duplicates: u64,
}

/// Lower bound on the completion time, in milliseconds.
fn bound(receivers: usize, bytes: usize) -> u64 {
    let receivers = receivers as u64;
    let bytes = bytes as u64;
    (bytes * 1000 / UPLINK_RATE).max(receivers * bytes * 1000 / (UPLINK_RATE * (receivers + 1)))
}

fn run(receivers: usize, bytes: usize, fault: PeerFault, seed: u64) -> DownloadResult {
    let bound = bound(receivers, bytes);
    let mut behaviours = healthy(receivers);
    if let PeerFault::Dead(dead) = fault {
        behaviours[receivers + 1 - dead..].fill(Behaviour::Vanishes(Time(1000 + bound / 2)));
    }
    let mut swarm = Swarm::new(bytes, &behaviours, seed, None);
    swarm.delay = Span(1);
    (0..=receivers).for_each(|number| swarm.set_uplink(number, UPLINK_RATE));
    if let PeerFault::Slow = fault {
        swarm.set_uplink(receivers, UPLINK_RATE / 100);
        swarm.ignored.insert(id(receivers));
    }
    swarm.announce_publisher();
    let took = swarm.run(Span::seconds(600)).unwrap();
    let judged = swarm.members.iter().filter(|(id, _)| !swarm.ignored.contains(id));
    let wasted: u64 = judged.map(|(_, member)| member.wasted).sum();
    DownloadResult {
        time: took.0 * 1000 / bound,
        published: swarm.permille_from(0),
        duplicates: wasted * 1000 / (bytes as u64 * receivers as u64),
    }
}

#[test]
fn a_peer_at_a_hundredth_of_the_rate_delays_the_others_by_less_than_a_tenth() {
    let runs = |ill| (1..=4).map(|seed| run(8, 8 << 20, ill, seed)).collect::<Vec<_>>();
    let well = runs(PeerFault::None);
    let slow = runs(PeerFault::Slow);
    let sum = |runs: &[DownloadResult], of: fn(&DownloadResult) -> u64| runs.iter().map(of).sum::<u64>();
    let time = |runs| sum(runs, |run| run.time);
    assert!(time(&slow) < time(&well) * 11 / 10, "{slow:?} beside {well:?}");
    assert!(sum(&slow, |run| run.published) <= 4 * 1050, "{slow:?}");
    assert!(slow.iter().all(|run| run.published <= 1100 && run.duplicates <= 5), "{slow:?}");
}

#[test]
fn peers_that_vanish_cost_the_others_a_quarter_of_a_second_and_next_to_no_duplicates() {
    let well = run(10, 8 << 20, PeerFault::None, 1);
    let ill = run(10, 8 << 20, PeerFault::Dead(2), 1);
    let cost = ill.time.saturating_sub(well.time) * bound(10, 8 << 20) / 1000;
    assert!(cost <= 250, "{cost} ms: {ill:?} beside {well:?}");
    assert!(ill.duplicates <= 20, "{ill:?}");
}

/// Few enough pieces that the download counts as nearly complete from the start.
const FEW: u32 = 20;

/// A download with requests in flight to `peers`, which have every piece.
fn downloading_from(peers: &[NodeId], pieces: u32) -> (Download, Vec<Action>) {
    let content = vec![3; (pieces * PIECE_BYTES) as usize];
    let hashes = Arc::new(PieceHashes::of(&content).unwrap());
    let blob = hashes.blob();
    let bytes = hashes.bytes();
    let none = PieceSet::none(hashes.pieces());
    let mut download = Download::new(id(0), blob, bytes, none, Some(hashes), 1);
    let mut out = Vec::new();
    for peer in peers {
        download.handle(Time(0), DownloadEvent::PeerFound { peer: *peer, hinted: true }, &mut out);
        let have = Have::new(blob, bytes, &PieceSet::all(pieces), Vec::new());
        download.handle(
            Time(0),
            DownloadEvent::Answered { peer: *peer, answer: Answer::Have(have) },
            &mut out,
        );
    }
    (download, out)
}

fn count_cancels(out: &[Action]) -> usize {
    let is_cancel = |action: &&Action| matches!(action, Action::Send { ask: Ask::Cancel { .. }, .. });
    out.iter().filter(is_cancel).count()
}

#[test]
fn cancels_requests_to_a_silent_peer_unless_this_node_stalled() {
    let (mut download, mut out) = downloading_from(&[id(1), id(2)], FEW);
    let mut now = Time(0);
    while now < Time(9000) && count_cancels(&out) == 0 {
        now = now.max(download.next_deadline().unwrap());
        download.handle(now, DownloadEvent::Alive { peer: id(2) }, &mut out);
        download.handle(now, DownloadEvent::Wake, &mut out);
    }
    assert!(count_cancels(&out) > 0 && now < Time(9000));
    let (mut download, mut out) = downloading_from(&[id(1), id(2)], FEW);
    download.handle(Time(20_000), DownloadEvent::Wake, &mut out);
    assert_eq!(count_cancels(&out), 0, "nobody could be heard meanwhile");
}

#[test]
fn retries_a_lagging_peer_when_no_other_is_left() {
    let (mut download, mut out) = downloading_from(&[id(1), id(2)], FEW);
    let mut now = Time(0);
    while count_cancels(&out) == 0 && now < Time(9000) {
        now = now.max(download.next_deadline().unwrap());
        download.handle(now, DownloadEvent::Alive { peer: id(2) }, &mut out);
        download.handle(now, DownloadEvent::Wake, &mut out);
    }
    // The silent peer recovers and the other disconnects.
    download.handle(now, DownloadEvent::Lost { peer: id(2) }, &mut out);
    download.handle(now, DownloadEvent::Alive { peer: id(1) }, &mut out);
    out.clear();
    let limit = now + Span::seconds(5);
    let asked = |out: &[Action]| {
        out.iter()
            .any(|action| matches!(action, Action::Send { peer, ask: Ask::Request { .. } } if *peer == id(1)))
    };
    while !asked(&out) && now < limit {
        now = now.max(download.next_deadline().unwrap()) + Span(1);
        download.handle(now, DownloadEvent::Wake, &mut out);
    }
    assert!(asked(&out));
}

#[test]
fn never_cancels_requests_to_the_only_holder() {
    let (mut download, mut out) = downloading_from(&[id(1)], FEW);
    let mut now = Time(0);
    while now < Time(5000) {
        now = now.max(download.next_deadline().unwrap());
        download.handle(now, DownloadEvent::Alive { peer: id(1) }, &mut out);
        download.handle(now, DownloadEvent::Wake, &mut out);
        now = now + Span(1);
    }
    assert_eq!(count_cancels(&out), 0);
}

/// Time until requests to a stuck peer are cancelled, while another peer sends one of 300 pieces every 10 ms.
fn time_until_cancel(is_responsive: bool) -> Span {
    let (mut download, mut out) = downloading_from(&[id(1), id(2)], 300);
    let blob = download.blob();
    let data = vec![3; PIECE_BYTES as usize];
    let mut coming = VecDeque::new();
    for now in (0..3000).step_by(10).map(Time) {
        for action in out.drain(..) {
            match action {
                Action::Send { peer, ask: Ask::Request { piece, .. } } if peer == id(1) => {
                    coming.push_back(piece);
                }
                Action::Send { peer, ask: Ask::Cancel { .. } } if peer == id(2) => return Span(now.0),
                _ => {}
            }
        }
        if let Some(piece) = coming.pop_front() {
            let answer = Answer::Piece { blob, piece, data: data.clone() };
            download.handle(now, DownloadEvent::Answered { peer: id(1), answer }, &mut out);
        }
        if is_responsive {
            download.handle(now, DownloadEvent::Alive { peer: id(2) }, &mut out);
        }
        download.handle(now, DownloadEvent::Wake, &mut out);
    }
    panic!("waited for until the end");
}

#[test]
fn before_the_endgame_a_responsive_peer_gets_more_time_than_a_silent_one() {
    assert!((1500..1600).contains(&time_until_cancel(true).0));
    assert!((350..500).contains(&time_until_cancel(false).0));
}
