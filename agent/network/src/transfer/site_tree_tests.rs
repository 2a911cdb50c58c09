//! Tests a site of a large fleet. Its machines have no links with each other, and each has its own holder outside.
//!
//! The clock is paused, since a machine that waits for seconds dials others, and a busy processor would make it wait.

use groundswell_protocol::transfer::site_tree::{FRONT, PARTNERS_MAX};

use super::*;

const SITE_SIZE: u8 = 20;

/// Holders outside have numbers above this.
const OUTSIDE: u8 = 100;

#[derive(Clone)]
struct SiteStreams {
    streams: NetStreams,
    dialled: Arc<Mutex<BTreeSet<NodeId>>>,
}

impl Streams for SiteStreams {
    async fn open(&self, peer: NodeId) -> io::Result<PieceStream> {
        if self.is_distant(&peer) {
            self.dialled.lock().unwrap().insert(peer);
        }
        self.streams.open(peer).await
    }

    fn is_distant(&self, peer: &NodeId) -> bool {
        peer.0[0] < OUTSIDE && !self.dialled.lock().unwrap().contains(peer)
    }
}

#[derive(Debug, Default)]
struct Outcome {
    entered_bytes: u64,
    dials_max: usize,
    /// The same without dials from or to the front, which follows any referral.
    dials_behind_front_max: usize,
}

/// Fetches `blobs` on all machines but the `dead`, and the `idle` ones, which only answer.
async fn fetch_in_site(blobs: &[Vec<u8>], dead: &[u8], idle: &[u8]) -> Outcome {
    let fleet = TestFleet::new();
    let _idle: Vec<Node> = idle.iter().map(|number| fleet.node(*number)).collect();
    let mut machines = Vec::new();
    for number in (1..=SITE_SIZE).filter(|number| !dead.contains(number) && !idle.contains(number)) {
        let holder = fleet.node(OUTSIDE + number);
        for blob in blobs {
            holder.store.insert(blob).unwrap();
        }
        let folder = fleet.folders.path().join(number.to_string());
        let store = BlobStore::open(&folder, StoreLimits { total_bytes: 1 << 30 }).unwrap();
        let streams = NetStreams { me: id(number), net: fleet.net.clone() };
        let streams = SiteStreams { streams, dialled: Arc::default() };
        let dialled = Arc::clone(&streams.dialled);
        let incoming = fleet.net.join(id(number));
        let (transfer, events) =
            Transfer::start(id(number), store.clone(), Vec::new(), streams, incoming, fleet.limits);
        machines.push((Node { id: id(number), store, transfer, events }, holder, dialled));
    }

    let order: Vec<NodeId> = (1..=SITE_SIZE).map(id).collect();
    let wants: Vec<Want> = blobs.iter().map(|blob| want(blob)).collect();
    for (node, holder, _) in &machines {
        let tree = SiteTree::new(node.id, &order, order.iter().copied().collect()).map(Arc::new);
        node.transfer.fetch_with_site(wants.clone(), vec![holder.id], Lane::Normal, tree).unwrap();
    }
    let mut outcome = Outcome::default();
    for (node, _, dialled) in &mut machines {
        node.stored(&wants).await;
        let counters = node.transfer.counters();
        outcome.entered_bytes += counters.downloaded_bytes - counters.site_bytes;
        outcome.dials_max = outcome.dials_max.max(dialled.lock().unwrap().len());
        let behind = &order[FRONT..];
        if behind.contains(&node.id) {
            let dials = dialled.lock().unwrap().iter().filter(|peer| behind.contains(peer)).count();
            outcome.dials_behind_front_max = outcome.dials_behind_front_max.max(dials);
        }
    }
    outcome
}

#[tokio::test(start_paused = true)]
async fn a_large_blob_enters_about_once_beside_dead_and_idle_machines() {
    let outcome = fetch_in_site(&[content(2 << 20, 1)], &[1, 6], &[5, 9]).await;
    assert!(outcome.entered_bytes <= 4 << 20, "{outcome:?}");
    assert!(outcome.dials_behind_front_max <= PARTNERS_MAX, "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn chunks_share_the_same_few_links_and_one_machine_of_the_front_is_enough() {
    let chunks: Vec<Vec<u8>> = (0..16).map(|seed| content(64 << 10, seed)).collect();
    let outcome = fetch_in_site(&chunks, &[1, 2], &[3]).await;
    assert!(outcome.entered_bytes <= 2 << 20, "{outcome:?}");
    assert!(outcome.dials_behind_front_max <= PARTNERS_MAX, "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn the_next_two_stand_in_for_a_dead_front() {
    let outcome = fetch_in_site(&[content(1 << 20, 1)], &[1, 2, 3, 4], &[]).await;
    assert!(outcome.entered_bytes < 3 << 20, "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn a_small_release_dials_nobody() {
    assert_eq!(fetch_in_site(&[content(100_000, 1)], &[], &[]).await.dials_max, 0);
}
