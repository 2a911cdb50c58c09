//! Connects the link, the transfer and the background limit, so that none of them depends on another.

use std::io;

use groundswell_protocol::identity::NodeId;
use tokio::sync::mpsc;

use crate::courtesy::{BackgroundLimit, OwnTraffic, Uplink};
use crate::link::{IncomingPieces, Link};
use crate::transfer::{PieceStream, Streams, Transfer};

/// Opens streams over a link.
#[derive(Clone)]
pub struct LinkStreams(pub Link);

impl Streams for LinkStreams {
    async fn open(&self, peer: NodeId) -> io::Result<PieceStream> {
        Ok(Box::new(self.0.open_pieces(peer).await?.resumable()))
    }

    fn is_distant(&self, peer: &NodeId) -> bool {
        self.0.routes_to(peer)
    }
}

/// Forwards incoming piece streams from the link to the transfer.
pub fn opened_by_peers(mut incoming: IncomingPieces) -> mpsc::Receiver<(NodeId, PieceStream)> {
    let (sender, receiver) = mpsc::channel(1);
    tokio::spawn(async move {
        while let Some((peer, stream)) = incoming.recv().await {
            let stream: PieceStream = Box::new(stream.resumable());
            if sender.send((peer, stream)).await.is_err() {
                return;
            }
        }
    });
    receiver
}

/// Limits piece uploads to the bandwidth that other programs leave unused on the uplink.
pub fn start_background_limit(uplink: Uplink, link: &Link, transfer: &Transfer) -> BackgroundLimit {
    let link = link.clone();
    let measured = transfer.clone();
    let limited = transfer.clone();
    let own_traffic = move || {
        let traffic = link.traffic();
        let uploaded_bytes = measured.counters().uploaded_bytes;
        OwnTraffic { sent_bytes: traffic.sent_bytes, received_bytes: traffic.received_bytes, uploaded_bytes }
    };
    BackgroundLimit::start(uplink, own_traffic, move |limit| limited.set_background_limit(limit).is_ok())
}
