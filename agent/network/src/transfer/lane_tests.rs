//! Tests that the bytes of a higher lane go first, and that lower lanes still get theirs.

use super::*;
use groundswell_api::network::Offence;

const RATE: u64 = 2 << 20;

fn publish(holder: &Node, count: u32, bytes: usize, seed: u32) -> Vec<Want> {
    let blobs: Vec<Vec<u8>> = (0..count).map(|index| content(bytes, seed + index)).collect();
    for blob in &blobs {
        holder.store.insert(blob).unwrap();
    }
    blobs.iter().map(|blob| want(blob)).collect()
}

/// A critical blob is wanted while `count` normal ones arrive. Returns how many other bytes arrived before it.
async fn overtake(count: u32, caps_sender: bool) -> u64 {
    let fleet = TestFleet::new();
    let holder = fleet.node(1);
    let mut receiver = fleet.node(2);
    let normal = publish(&holder, count, (6 << 20) / count as usize, 100);
    let critical = publish(&holder, 1, 2 << 20, 1);
    let capped = if caps_sender {
        holder.transfer.set_caps(Caps { upload_bytes_per_second: Some(RATE), ..Caps::default() })
    } else {
        receiver.transfer.set_caps(Caps { download_bytes_per_second: Some(RATE), ..Caps::default() })
    };
    capped.unwrap();
    receiver.transfer.fetch_many(normal.clone(), vec![holder.id]).unwrap();
    receiver.until(|transfer| transfer.counters().downloaded_bytes > 500_000).await;

    let before = receiver.transfer.counters().downloaded_bytes;
    receiver.transfer.fetch_in_lane(critical.clone(), vec![holder.id], Lane::Critical).unwrap();
    receiver.until(|transfer| transfer.holds_back(Lane::Normal)).await;
    assert!(!receiver.transfer.holds_back(Lane::Critical));
    receiver.until(|_| receiver.store.is_complete(&critical[0].blob)).await;
    let others = receiver.transfer.counters().downloaded_bytes - before - critical[0].bytes;

    assert!(receiver.stored(&[normal, critical].concat()).await.is_empty());
    receiver.until(|transfer| !transfer.holds_back(Lane::Low)).await;
    assert_eq!(receiver.transfer.offences().of(Offence::Unasked), 0);
    others
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_critical_blob_overtakes_on_a_capped_link() {
    let (large, many, received) = tokio::join!(overtake(1, true), overtake(96, true), overtake(96, false));
    // Only what was under way. An even share would be 2 MiB, and waiting in line over 5.
    assert!([large, many, received].iter().all(|others| *others < 1 << 20), "{large} {many} {received}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_higher_lane_that_nobody_serves_holds_nothing_up() {
    let fleet = TestFleet::new();
    let holder = fleet.node(1);
    let mut receiver = fleet.node(2);
    // More than are downloaded at once.
    let unserved = |seed| (seed..seed + 100).map(|seed| want(&content(70_000, seed))).collect();
    receiver.transfer.fetch_in_lane(unserved(1_000), Vec::new(), Lane::Critical).unwrap();
    receiver.transfer.fetch_in_lane(unserved(2_000), vec![holder.id], Lane::High).unwrap();
    let low = publish(&holder, 40, 70_000, 1);
    receiver.transfer.fetch_in_lane(low.clone(), vec![holder.id], Lane::Low).unwrap();
    receiver.stored(&low).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_blob_of_two_releases_goes_in_the_higher_lane() {
    let mut fleet = TestFleet::new();
    fleet.limits.caps.upload_bytes_per_second = Some(RATE);
    let holder = fleet.node(1);
    let receiver = fleet.node(2);
    let shared = publish(&holder, 1, 500_000, 1);
    let normal = publish(&holder, 1, 6 << 20, 2);
    receiver.transfer.fetch_many(normal.clone(), vec![holder.id]).unwrap();
    receiver.transfer.fetch_in_lane(shared.clone(), vec![holder.id], Lane::Low).unwrap();
    receiver.transfer.fetch_in_lane(shared.clone(), vec![holder.id], Lane::High).unwrap();
    receiver.until(|_| receiver.store.is_complete(&shared[0].blob)).await;
    assert!(!receiver.store.is_complete(&normal[0].blob));
}
