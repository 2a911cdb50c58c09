//! Tests transfers of many small blobs, as in a source tree.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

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

/// Passes a stream on. The answers of all such streams share one slow line, in turns of a packet.
async fn pass_slowly(
    near: PieceStream,
    far: PieceStream,
    line: Arc<tokio::sync::Mutex<()>>,
) -> io::Result<()> {
    /// 500 kbit/s.
    const PACKET_TIME: Duration = Duration::from_millis(24);
    let (mut asks, mut asker) = tokio::io::split(near);
    let (mut answers, mut holder) = tokio::io::split(far);
    tokio::spawn(async move { tokio::io::copy(&mut asks, &mut holder).await });
    let mut packet = [0; 1_500];
    while let length @ 1.. = answers.read(&mut packet).await? {
        let _turn = line.lock().await;
        tokio::time::sleep(PACKET_TIME * u32::try_from(length).unwrap() / 1_500).await;
        asker.write_all(&packet[..length]).await?;
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn two_holders_send_hardly_a_chunk_twice_over_a_slow_line() {
    let fleet = TestFleet::new();
    let chunks: Vec<Vec<u8>> = (0..64).map(|seed| content(50_000 + 1_000 * seed as usize, seed)).collect();
    let line = Arc::default();
    let mut holders = Vec::new();
    for number in [1, 2] {
        let holder = fleet.node(number);
        for chunk in &chunks {
            holder.store.insert(chunk).unwrap();
        }
        let direct = fleet.net.0.lock().unwrap()[&holder.id].clone();
        let mut incoming = fleet.net.join(holder.id);
        let line = Arc::clone(&line);
        tokio::spawn(async move {
            while let Some((peer, near)) = incoming.recv().await {
                let (far, holders_end) = tokio::io::duplex(1 << 20);
                direct.send((peer, Box::new(holders_end))).await.unwrap();
                tokio::spawn(pass_slowly(near, Box::new(far), Arc::clone(&line)));
            }
        });
        holders.push(holder);
    }

    let mut receiver = fleet.node(3);
    let wants: Vec<Want> = chunks.iter().map(|chunk| want(chunk)).collect();
    receiver.transfer.fetch_many(wants.clone(), vec![id(1), id(2)]).unwrap();
    receiver.stored(&wants).await;
    let needed: u64 = wants.iter().map(|want| want.bytes).sum();
    let sent: u64 = holders.iter().map(Node::uploaded).sum();
    assert!(sent < needed / 100 * 105, "{sent} for {needed}");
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
