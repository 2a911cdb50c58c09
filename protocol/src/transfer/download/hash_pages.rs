//! Fetches a blob's piece hashes, page by page, before any piece is requested.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::events::Action;
use super::peer::PeerState;
use super::{Download, PieceHashes};
use crate::identity::NodeId;
use crate::time::{Span, Time};
use crate::transfer::wire::{Ask, HASHES_PER_PAGE};

/// Wait for the next page before also trying another peer. It doubles per peer, since our own link may be the slow
/// part.
const INITIAL_TIMEOUT: Span = Span::seconds(1);
/// Pages that are asked for at a time. The holder queues only so many answers.
const PAGES_IN_FLIGHT: u16 = 128;

/// The pages received from one peer so far.
pub(super) struct HashFetch {
    pub(super) peer: NodeId,
    pages: BTreeMap<u16, Vec<[u8; 32]>>,
    /// Time of the request or of the latest page.
    since: Time,
}

impl Download {
    fn hash_page_count(&self) -> u16 {
        let pages = PieceHashes::values_needed(self.bytes).div_ceil(HASHES_PER_PAGE);
        u16::try_from(pages).expect("BUG: piece hashes fill at most 1,024 pages")
    }

    /// Asks one peer, and another whenever the latest times out. The first complete set wins.
    pub(super) fn request_hashes(&mut self, now: Time, out: &mut Vec<Action>) {
        let timeout = INITIAL_TIMEOUT.times(1 << self.hash_fetches.len().saturating_sub(1).min(6));
        let is_late = |last: &HashFetch| last.since + timeout <= now;
        if self.hashes.is_some() || !self.hash_fetches.last().is_none_or(is_late) {
            return;
        }
        let holders = self.peers.iter().filter(|(_, peer)| {
            peer.state == PeerState::Ready
                && peer.pages == 0
                && (peer.pieces.held() > 0 || !peer.partial_offers.is_empty())
        });
        let holders: Vec<NodeId> = holders.map(|(id, _)| *id).collect();
        let Some(id) = self.pick(&holders) else { return };
        let pages = self.hash_page_count();
        for page in 0..pages.min(PAGES_IN_FLIGHT) {
            out.push(Action::Send { peer: id, ask: Ask::Hashes { blob: self.blob, page } });
        }
        self.hash_fetches.push(HashFetch { peer: id, pages: BTreeMap::new(), since: now });
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.pages = usize::from(pages);
            peer.update_timers(now);
        }
    }

    pub(super) fn on_hash_page(
        &mut self,
        now: Time,
        id: NodeId,
        page: u16,
        values: Vec<[u8; 32]>,
        out: &mut Vec<Action>,
    ) {
        let needed = self.hash_page_count();
        let mut fetch = self.hash_fetches.iter_mut().find(|fetch| fetch.peer == id);
        let is_new = |fetch: &mut &mut HashFetch| page < needed && fetch.pages.insert(page, values).is_none();
        if !fetch.as_mut().is_none_or(is_new) {
            return;
        }
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.pages = peer.pages.saturating_sub(1);
            peer.update_timers(now);
        }
        let Some(fetch) = fetch else { return };
        fetch.since = now;
        let next = page + PAGES_IN_FLIGHT;
        if next < needed {
            out.push(Action::Send { peer: id, ask: Ask::Hashes { blob: self.blob, page: next } });
        }
        if fetch.pages.len() < usize::from(needed) {
            return;
        }
        let pages = std::mem::take(&mut fetch.pages);
        match PieceHashes::checked(self.blob, self.bytes, pages.into_values().flatten().collect()) {
            Ok(hashes) => {
                let hashes = Arc::new(hashes);
                self.hashes = Some(hashes.clone());
                self.hash_fetches.clear();
                out.push(Action::StoreHashes(hashes));
            }
            Err(_) => self.ban(now, id, out),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::DownloadEvent;
    use super::super::model::id;
    use super::*;
    use crate::digest::Digest;
    use crate::transfer::wire::{Answer, Have, Message};
    use crate::transfer::{BLOB_BYTES_MAX, PieceSet, piece_count};

    #[test]
    fn the_hashes_of_the_largest_blob_are_asked_for_in_a_window() {
        let blob = Digest([1; 32]);
        let pieces = piece_count(BLOB_BYTES_MAX);
        let mut download = Download::new(id(0), blob, BLOB_BYTES_MAX, PieceSet::none(pieces), None, 1);
        let mut out = Vec::new();
        let peer = id(1);
        download.handle(Time(0), DownloadEvent::PeerFound { peer, hinted: true }, &mut out);
        let mut held = PieceSet::none(pieces);
        held.insert(pieces - 1);
        let answer = Answer::Have(Have::new(blob, BLOB_BYTES_MAX, &held, vec![id(0); 8]));
        let answer = Answer::decode(&answer.encode()).unwrap();
        download.handle(Time(0), DownloadEvent::Answered { peer, answer }, &mut out);

        let mut answered = 0;
        while let Some(action) = out.pop() {
            let Action::Send { ask: Ask::Hashes { page, .. }, .. } = action else { continue };
            assert!(out.len() <= usize::from(PAGES_IN_FLIGHT) + 1);
            answered += 1;
            let answer = Answer::Hashes { blob, page, values: vec![[0; 32]] };
            download.handle(Time(0), DownloadEvent::Answered { peer, answer }, &mut out);
        }
        assert_eq!(answered, download.hash_page_count());
    }

    #[test]
    fn retries_hashes_with_other_peers_and_accepts_the_first_answer() {
        let hashes = PieceHashes::of(&[7; 200_000]).unwrap();
        let blob = hashes.blob();
        let bytes = hashes.bytes();
        let pieces = hashes.pieces();
        let mut download = Download::new(id(0), blob, bytes, PieceSet::none(pieces), None, 1);
        let mut out = Vec::new();
        for peer in (1..=3).map(id) {
            download.handle(Time(0), DownloadEvent::PeerFound { peer, hinted: true }, &mut out);
            let answer = Answer::Have(Have::new(blob, bytes, &PieceSet::all(pieces), Vec::new()));
            download.handle(Time(0), DownloadEvent::Answered { peer, answer }, &mut out);
        }
        let mut asked = Vec::new();
        let mut now = Time(0);
        while now < Time(5000) {
            asked.extend(out.drain(..).filter_map(|action| match action {
                Action::Send { peer, ask: Ask::Hashes { .. } } => Some((peer, now)),
                _ => None,
            }));
            now = download.next_deadline().unwrap();
            download.handle(now, DownloadEvent::Wake, &mut out);
        }
        let (peers, times): (Vec<NodeId>, Vec<Time>) = asked.into_iter().unzip();
        assert_eq!(times, [Time(0), Time(1000), Time(3000)]);
        assert!(peers[0] != peers[1] && peers[1] != peers[2] && peers[2] != peers[0]);
        let answer = Answer::hash_page(&hashes, 0);
        download.handle(now, DownloadEvent::Answered { peer: peers[0], answer }, &mut out);
        assert!(out.iter().any(|action| matches!(action, Action::StoreHashes(_))));
    }
}
