//! Tests transfers between machines that keep only a few links.

use super::*;

/// Machines stand in a line, and each has links with the two beside it.
#[derive(Clone)]
struct LineStreams {
    streams: NetStreams,
    dialled: Arc<Mutex<Vec<NodeId>>>,
}

impl Streams for LineStreams {
    async fn open(&self, peer: NodeId) -> io::Result<PieceStream> {
        if self.is_distant(&peer) {
            self.dialled.lock().unwrap().push(peer);
        }
        self.streams.open(peer).await
    }

    fn is_distant(&self, peer: &NodeId) -> bool {
        peer.0[0].abs_diff(self.streams.me.0[0]) > 1
    }
}

fn node_in_line(fleet: &TestFleet, number: u8, dialled: &Arc<Mutex<Vec<NodeId>>>) -> Node {
    let folder = fleet.folders.path().join(number.to_string());
    let store = BlobStore::open(&folder, StoreLimits { total_bytes: 1 << 30 }).unwrap();
    let streams = NetStreams { me: id(number), net: fleet.net.clone() };
    let streams = LineStreams { streams, dialled: Arc::clone(dialled) };
    let incoming = fleet.net.join(id(number));
    let (transfer, events) =
        Transfer::start(id(number), store.clone(), Vec::new(), streams, incoming, fleet.limits);
    Node { id: id(number), store, transfer, events }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_blob_flows_through_neighbours_that_were_asked_before_they_had_it() {
    let fleet = TestFleet::new();
    let dialled = Arc::default();
    let blob = content(2_000, 1);
    let publisher = node_in_line(&fleet, 1, &dialled);
    publisher.store.insert(&blob).unwrap();
    let mut line: Vec<Node> = (2..=21).map(|number| node_in_line(&fleet, number, &dialled)).collect();
    for node in line.iter().rev() {
        let number = node.id.0[0];
        node.transfer.fetch(want(&blob), vec![id(number - 1), id(number + 1)]).unwrap();
    }
    // A pause of some seconds at each hop would exceed the timeout.
    line.last_mut().unwrap().stored(&[want(&blob)]).await;
    assert!(dialled.lock().unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_small_fetch_asks_its_neighbour_again_before_it_dials_and_then_ends_its_streams() {
    let fleet = TestFleet::new();
    let dialled = Arc::default();
    let bytes = content(2_000, 1);
    let distant = node_in_line(&fleet, 9, &dialled);
    distant.store.insert(&bytes).unwrap();
    let mut neighbour = fleet.net.join(id(1));
    let mut receiver = node_in_line(&fleet, 2, &dialled);
    receiver.transfer.fetch(want(&bytes), vec![id(1)]).unwrap();

    let (_, mut stream) = neighbour.recv().await.unwrap();
    let mut requests_before_dial = 0;
    let refer_until_closed = async {
        while let Ok(Some(ask)) = read_message::<Ask>(&mut stream, || {}).await {
            let answer = match ask {
                Ask::Subscribe { blob } => {
                    Answer::Have(Have::new(blob, 2_000, &PieceSet::all(1), Vec::new()))
                }
                Ask::Request { blob, piece, .. } => {
                    if dialled.lock().unwrap().is_empty() {
                        requests_before_dial += 1;
                    }
                    Answer::Refer { blob, piece, peers: vec![distant.id] }
                }
                _ => continue,
            };
            write_message(&mut stream, &answer.encode()).await.unwrap();
            flush(&mut stream).await.unwrap();
        }
    };
    // This is less than a stream may be idle during a fetch.
    timeout(Duration::from_secs(25), refer_until_closed).await.expect("the stream ends");
    assert!(requests_before_dial > 1);
    receiver.stored(&[want(&bytes)]).await;
}
