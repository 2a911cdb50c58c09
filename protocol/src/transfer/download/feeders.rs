//! The rules of a download in a [`SiteTree`]: behind the front, it leaves the site's uplink to its feeders.

use std::sync::Arc;

use super::peer::{Peer, PeerState};
use super::{ABSENT_PAUSE, Download};
use crate::identity::NodeId;
use crate::time::{Span, Time};
use crate::transfer::leases::Leases;
use crate::transfer::site_tree::SiteTree;

/// The time that feeders have to be dialled and to begin too. It counts from when the blob was wanted, so that a queue
/// of chunks waits only once.
const BEGIN_WAIT: Span = Span::seconds(5);

/// The time that they have to answer for a blob that was queued for longer.
const ANSWER_WAIT: Span = Span::milliseconds(500);

/// Retry interval for a feeder that has yet to begin. Its first piece may take longer than [`BEGIN_WAIT`].
const BEGIN_POLL: Span = Span::seconds(1);

/// What a download behind the front waits for.
pub(super) struct Feeding {
    tree: Arc<SiteTree>,
    /// Until then the feeders are assumed to take part.
    assumed_until: Time,
    /// Until then so is one whose answer is outstanding. Without an end, each chunk would wait for a dead feeder.
    awaited_until: Time,
    fed_at: Time,
}

impl Feeding {
    fn takes_part(&self, now: Time, feeder: &Peer) -> bool {
        match feeder.state {
            PeerState::Ready => true,
            PeerState::Absent(_) => false,
            PeerState::Asked | PeerState::Backoff(_) => feeder.failures == 0 && now < self.awaited_until,
        }
    }
}

impl Download {
    /// Takes the place of [`Self::with_site`] in a large fleet. The driver names the tree's partners as peers.
    pub fn with_site_tree(mut self, now: Time, wanted_at: Time, tree: &Arc<SiteTree>) -> Self {
        self = self.with_site(now, &tree.partners());
        self.locality.include(Arc::clone(tree));
        if tree.is_in_front() {
            self.leases = Leases::new(self.me, tree.rest_of_front().iter().copied(), self.blob);
            return self;
        }
        // Once it goes outside it asks no coordinator, but still leaves out what its peers in the site have.
        self.leases = Leases::default();
        let assumed_until = (wanted_at + BEGIN_WAIT).max(now + ANSWER_WAIT);
        let awaited_until = wanted_at + tree.patience();
        self.feeding = Some(Feeding { tree: Arc::clone(tree), assumed_until, awaited_until, fed_at: now });
        self
    }

    /// Sets the start of [`SiteTree::patience`]. The driver keeps it, since the feeders may be at work on other blobs.
    pub fn set_fed_at(&mut self, at: Time) {
        if let Some(feeding) = &mut self.feeding {
            feeding.fed_at = at;
        }
    }

    /// Whether it asks nobody outside the site, because a feeder has the blob or is fetching it.
    pub fn relies_on_feeders(&self, now: Time) -> bool {
        let Some(feeding) = &self.feeding else { return false };
        if now >= feeding.fed_at + feeding.tree.patience() {
            return false;
        }
        let takes_part = |id: &NodeId| self.peers.get(id).is_some_and(|peer| feeding.takes_part(now, peer));
        now < feeding.assumed_until || feeding.tree.feeders().iter().any(takes_part)
    }

    /// How long to leave a peer alone that does not have the blob.
    pub(super) fn absent_pause(&self, now: Time, id: &NodeId) -> Span {
        let Some(feeding) = &self.feeding else { return ABSENT_PAUSE };
        let may_begin = now < feeding.assumed_until && feeding.tree.feeders().contains(id);
        if may_begin { BEGIN_POLL } else { ABSENT_PAUSE }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Action, DownloadEvent};
    use super::*;
    use crate::digest::Digest;
    use crate::identity::PublicKey;
    use crate::transfer::PieceSet;
    use crate::transfer::shortage::ShortageWatch;
    use crate::transfer::wire::{Answer, Ask, Have};

    const BLOB: Digest = Digest([5; 32]);
    const FEEDER: NodeId = PublicKey([1; 32]);
    const OUTSIDER: NodeId = PublicKey([99; 32]);

    /// The fifth of its site, which has wanted the blob from the start and asks a feeder for it only now.
    fn begun_at(now: Time) -> Download {
        let order: Vec<NodeId> = (1..=5).map(|number| PublicKey([number; 32])).collect();
        let tree = Arc::new(SiteTree::new(order[4], &order, order.iter().copied().collect()).unwrap());
        let download = Download::new(order[4], BLOB, 9, PieceSet::none(1), None, 1);
        let mut download = download.with_site_tree(now, Time(0), &tree);
        let mut out = Vec::new();
        for peer in [OUTSIDER, FEEDER] {
            download.handle(now, DownloadEvent::PeerFound { peer, hinted: true }, &mut out);
        }
        assert!(!out.iter().any(|action| matches!(action, Action::Send { peer: OUTSIDER, .. })));
        download
    }

    /// The same machine, which has just got this answer from the feeder.
    fn behind_front(answer: Answer) -> Download {
        let mut download = begun_at(Time(0));
        let mut out = Vec::new();
        download.handle(Time(0), DownloadEvent::Answered { peer: FEEDER, answer }, &mut out);
        assert!(!out.iter().any(|action| matches!(action, Action::Send { peer: OUTSIDER, .. })));
        download
    }

    fn have(pieces: &PieceSet) -> Answer {
        Answer::Have(Have::new(BLOB, 9, pieces, Vec::new()))
    }

    /// Wakes the download at each deadline, until it sends something to `id`.
    fn asks_at(download: &mut Download, id: NodeId) -> Time {
        loop {
            let now = download.next_deadline().unwrap();
            assert!(now < Time(100_000));
            let mut out = Vec::new();
            download.handle(now, DownloadEvent::Wake, &mut out);
            if out.iter().any(|action| matches!(action, Action::Send { peer, .. } if *peer == id)) {
                return now;
            }
        }
    }

    #[test]
    fn a_slow_feeder_is_relied_on_until_nothing_has_arrived_for_long() {
        let mut download = behind_front(have(&PieceSet::none(1)));
        assert_eq!(ShortageWatch::new(Span(0)).check(Time(0), &download), None);
        download.set_fed_at(Time(20_000));
        assert_eq!(asks_at(&mut download, OUTSIDER).0 / 1_000, 50);
    }

    #[test]
    fn a_feeder_that_is_slow_to_answer_is_awaited_but_not_for_every_chunk() {
        let asked_at = asks_at(&mut begun_at(Time(10_000)), OUTSIDER);
        assert!((Time(15_000)..Time(21_000)).contains(&asked_at), "{asked_at:?}");
        assert!(asks_at(&mut begun_at(Time(40_000)), OUTSIDER) < Time(41_000));
    }

    #[test]
    fn a_lost_feeder_is_not_relied_on() {
        let mut download = behind_front(have(&PieceSet::none(1)));
        download.handle(Time(0), DownloadEvent::Lost { peer: FEEDER }, &mut Vec::new());
        assert_eq!(asks_at(&mut download, OUTSIDER).0 / 1_000, 5);
    }

    #[test]
    fn a_feeder_that_has_not_begun_is_asked_again_before_the_blob_comes_from_outside() {
        let mut download = behind_front(Answer::NotHere { blob: BLOB });
        assert_eq!(asks_at(&mut download, FEEDER), Time(1_000));
        let now = asks_at(&mut download, OUTSIDER);
        let mut out = Vec::new();
        download.handle(
            now,
            DownloadEvent::Answered { peer: OUTSIDER, answer: have(&PieceSet::all(1)) },
            &mut out,
        );
        let is_request =
            |action: &Action| matches!(action, Action::Send { peer: OUTSIDER, ask: Ask::Request { .. } });
        assert!(out.iter().any(is_request));
    }
}
