//! Tests transfers of many small blobs, as in a source tree.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hundreds_of_small_blobs_share_one_round_trip() {
    let fleet = TestFleet::new();
    let mut incoming = fleet.net.join(id(9));
    let receiver = fleet.node(2);
    let wants = (0..1_000).map(|seed| want(&content(2_000, seed))).collect();
    receiver.transfer.fetch_many(wants, vec![id(9)]).unwrap();
    let (_, mut stream) = incoming.recv().await.unwrap();
    // Nothing is answered.
    let mut asked = BTreeSet::new();
    while asked.len() < 256 {
        let ask = timeout(TIMEOUT, read_message::<Ask>(&mut stream, || {})).await.unwrap().unwrap().unwrap();
        if let Ask::Subscribe { blob } = ask {
            assert!(asked.insert(blob), "asked again after only {} blobs", asked.len());
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_blob_published_during_its_own_fetch_is_served() {
    let fleet = TestFleet::new();
    let blob = content(2_000, 1);
    let publisher = fleet.node(1);
    let mut receiver = fleet.node(2);
    publisher.transfer.fetch(want(&blob), vec![receiver.id]).unwrap();
    receiver.transfer.fetch(want(&blob), vec![publisher.id]).unwrap();
    publisher.until(|transfer| !transfer.progress().is_empty()).await;
    publisher.transfer.announce(vec![publisher.store.insert(&blob).unwrap()]).unwrap();
    receiver.stored(&[want(&blob)]).await;
}
