//! Adapts the link's streams to the transfer's [`Streams`] interface, so that neither depends on the other.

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
        Ok(Box::new(self.0.open_pieces(peer).await?))
    }
}

/// Forwards incoming piece streams from the link to the transfer.
pub fn opened_by_peers(mut incoming: IncomingPieces) -> mpsc::Receiver<(NodeId, PieceStream)> {
    let (into, out_of) = mpsc::channel(1);
    tokio::spawn(async move {
        while let Some((peer, stream)) = incoming.recv().await {
            let stream: PieceStream = Box::new(stream);
            if into.send((peer, stream)).await.is_err() {
                return;
            }
        }
    });
    out_of
}

/// Limits piece uploads to the bandwidth that other programs leave unused on the uplink.
pub fn start_background_limit(uplink: Uplink, link: &Link, transfer: &Transfer) -> BackgroundLimit {
    let link = link.clone();
    let measured = transfer.clone();
    let limited = transfer.clone();
    let own = move || {
        let traffic = link.traffic();
        let uploaded_bytes = measured.counters().uploaded_bytes;
        OwnTraffic { sent_bytes: traffic.sent_bytes, received_bytes: traffic.received_bytes, uploaded_bytes }
    };
    BackgroundLimit::start(uplink, own, move |left| limited.set_background_limit(left).is_ok())
}
