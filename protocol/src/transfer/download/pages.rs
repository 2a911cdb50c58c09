//! Fetches a blob's piece hashes, page by page, before any piece is requested.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::door::Action;
use super::peer::Standing;
use super::{Download, Outline};
use crate::identity::NodeId;
use crate::time::{Span, Time};
use crate::transfer::wire::{Ask, OUTLINE_PAGE_VALUES};

/// Wait for the next page before also trying another peer. It doubles per peer, since our own link may be the slow
/// part.
const FIRST_PATIENCE: Span = Span::seconds(1);

/// The pages received from one peer so far.
pub(super) struct OutlineFetch {
    pub(super) peer: NodeId,
    pages: BTreeMap<u16, Vec<[u8; 32]>>,
    /// Time of the request or of the latest page.
    since: Time,
}

impl Download {
    fn outline_pages(&self) -> u16 {
        let pages = Outline::values_needed(self.bytes).div_ceil(OUTLINE_PAGE_VALUES);
        u16::try_from(pages).expect("BUG: piece hashes fill at most 137 pages")
    }

    /// Asks one peer, and another whenever the latest times out. The first complete set wins.
    pub(super) fn ask_outline(&mut self, now: Time, out: &mut Vec<Action>) {
        let patience = FIRST_PATIENCE.times(1 << self.outline_fetches.len().saturating_sub(1).min(6));
        let is_late = |last: &OutlineFetch| last.since + patience <= now;
        if self.outline.is_some() || !self.outline_fetches.last().is_none_or(is_late) {
            return;
        }
        let holders = self.peers.iter().filter(|(_, peer)| {
            peer.standing == Standing::Ready
                && peer.pages == 0
                && (peer.pieces.held() > 0 || !peer.begun.is_empty())
        });
        let holders: Vec<NodeId> = holders.map(|(id, _)| *id).collect();
        let Some(id) = self.pick(&holders) else { return };
        let pages = self.outline_pages();
        for page in 0..pages {
            out.push(Action::Send { peer: id, ask: Ask::Outline { blob: self.blob, page } });
        }
        self.outline_fetches.push(OutlineFetch { peer: id, pages: BTreeMap::new(), since: now });
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.pages = usize::from(pages);
            peer.note_owed(now);
        }
    }

    pub(super) fn page_came(
        &mut self,
        now: Time,
        id: NodeId,
        page: u16,
        values: Vec<[u8; 32]>,
        out: &mut Vec<Action>,
    ) {
        let needed = self.outline_pages();
        let mut fetch = self.outline_fetches.iter_mut().find(|fetch| fetch.peer == id);
        let is_new =
            |fetch: &mut &mut OutlineFetch| page < needed && fetch.pages.insert(page, values).is_none();
        if !fetch.as_mut().is_none_or(is_new) {
            return;
        }
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.pages = peer.pages.saturating_sub(1);
            peer.note_owed(now);
        }
        let Some(fetch) = fetch else { return };
        fetch.since = now;
        if fetch.pages.len() < usize::from(needed) {
            return;
        }
        let pages = std::mem::take(&mut fetch.pages);
        match Outline::checked(self.blob, self.bytes, pages.into_values().flatten().collect()) {
            Ok(outline) => {
                let outline = Arc::new(outline);
                self.outline = Some(outline.clone());
                self.outline_fetches.clear();
                out.push(Action::Outlined(outline));
            }
            Err(_) => self.ban(now, id, out),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::Event;
    use super::super::model::id;
    use super::*;
    use crate::transfer::PieceSet;
    use crate::transfer::wire::{Answer, Have};

    #[test]
    fn another_peer_is_soon_asked_for_the_outline_and_the_first_to_give_it_counts() {
        let outline = Outline::of(&[7; 200_000]).unwrap();
        let (blob, bytes, pieces) = (outline.blob(), outline.bytes(), outline.pieces());
        let mut download = Download::new(id(0), blob, bytes, PieceSet::none(pieces), None, 1);
        let mut out = Vec::new();
        for peer in (1..=3).map(id) {
            download.handle(Time(0), Event::Found { peer, hinted: true }, &mut out);
            let answer = Answer::Have(Have::new(blob, bytes, &PieceSet::all(pieces), Vec::new()));
            download.handle(Time(0), Event::Answered { peer, answer }, &mut out);
        }
        let mut asked = Vec::new();
        let mut now = Time(0);
        while now < Time(5000) {
            asked.extend(out.drain(..).filter_map(|action| match action {
                Action::Send { peer, ask: Ask::Outline { .. } } => Some((peer, now)),
                _ => None,
            }));
            now = download.next_deadline().unwrap();
            download.handle(now, Event::Wake, &mut out);
        }
        let (peers, times): (Vec<NodeId>, Vec<Time>) = asked.into_iter().unzip();
        assert_eq!(times, [Time(0), Time(1000), Time(3000)]);
        assert!(peers[0] != peers[1] && peers[1] != peers[2] && peers[2] != peers[0]);
        let answer = Answer::outline_page(&outline, 0);
        download.handle(now, Event::Answered { peer: peers[0], answer }, &mut out);
        assert!(out.iter().any(|action| matches!(action, Action::Outlined(_))));
    }
}
