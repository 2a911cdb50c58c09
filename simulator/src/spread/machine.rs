//! State of one simulated machine: its download, serving side and uplink.

use std::collections::BTreeMap;

use groundswell_protocol::transfer::PieceSet;
use groundswell_protocol::transfer::download::Download;
use groundswell_protocol::transfer::news::News;
use groundswell_protocol::transfer::serving::Serving;
use groundswell_protocol::transfer::upload::Upload;

use super::uplink::SimUplink;

pub(super) struct SpreadMachine {
    /// `None` for the publisher and once complete.
    pub(super) download: Option<Download>,
    pub(super) held: PieceSet,
    pub(super) serving: Serving,
    pub(super) uplink: SimUplink,
    /// Peers with an incoming stream, and when each last asked.
    pub(super) answered: BTreeMap<u32, u64>,
    pub(super) is_online: bool,
    /// Incremented on each departure.
    pub(super) boot: u32,
    /// The download's next wake-up. `u64::MAX` for none.
    pub(super) wakes_at: u64,
    /// When the download last got `Alive` for each peer.
    pub(super) alive_at: BTreeMap<u32, u64>,
    /// Pieces not yet announced.
    pub(super) news: News,
    /// Earliest time of the next announcement.
    pub(super) news_at: u64,
    pub(super) left_at: u64,
    /// Total time offline.
    pub(super) away: u64,
    /// Time online until the download completed.
    pub(super) took: Option<u64>,
    pub(super) payload_sent: u64,
}

impl SpreadMachine {
    pub(super) fn new(held: PieceSet) -> Self {
        Self {
            download: None,
            held,
            serving: Serving::new(Upload::new(None)),
            uplink: SimUplink::default(),
            answered: BTreeMap::new(),
            is_online: true,
            boot: 0,
            wakes_at: u64::MAX,
            alive_at: BTreeMap::new(),
            news: News::default(),
            news_at: 0,
            left_at: 0,
            away: 0,
            took: None,
            payload_sent: 0,
        }
    }
}
