//! Detects missing pieces that no reachable peer has.
//!
//! Peers reconnect and gain pieces, so a shortage is reported only after a grace period, usually [`SHORTAGE_GRACE`].

use serde::{Deserialize, Serialize};

use super::download::Download;
use super::piece_range;
use crate::time::{Span, Time};

/// Twice the longest retry interval for a peer that failed or had nothing.
pub const SHORTAGE_GRACE: Span = Span::seconds(30);

/// Only the first ranges are listed.
pub const RANGES_MAX: usize = 16;

/// Missing pieces that no reachable peer has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shortage {
    pub pieces: u32,
    /// Total pieces in the blob.
    pub of: u32,
    pub bytes: u64,
    /// Inclusive ranges in ascending order, at most [`RANGES_MAX`].
    pub ranges: Vec<(u32, u32)>,
    pub lasts_ms: u64,
}

/// Watches one download for a shortage.
#[derive(Clone, Debug)]
pub struct ShortageWatch {
    grace: Span,
    since: Option<Time>,
}

impl ShortageWatch {
    pub fn new(grace: Span) -> Self {
        Self { grace, since: None }
    }

    /// Call every few seconds. Returns a shortage once it has lasted for the grace period.
    pub fn check(&mut self, now: Time, download: &Download) -> Option<Shortage> {
        let mut unavailable = download.unavailable_pieces().peekable();
        // Whoever relies on feeders has not looked outside its site.
        if unavailable.peek().is_none() || download.relies_on_feeders(now) {
            self.since = None;
            return None;
        }
        let since = *self.since.get_or_insert(now);
        let lasts = now.since(since);
        if lasts < self.grace {
            return None;
        }
        let of = download.held().pieces();
        let mut shortage = Shortage { pieces: 0, of, bytes: 0, ranges: Vec::new(), lasts_ms: lasts.0 };
        let mut range = None;
        for piece in unavailable {
            shortage.pieces += 1;
            shortage.bytes += piece_range(download.bytes(), piece).map_or(0, |(_, length)| u64::from(length));
            range = match range {
                Some((first, last)) if last + 1 == piece => Some((first, piece)),
                earlier => {
                    shortage.add_range(earlier);
                    Some((piece, piece))
                }
            };
        }
        shortage.add_range(range);
        Some(shortage)
    }
}

impl Shortage {
    fn add_range(&mut self, range: Option<(u32, u32)>) {
        if self.ranges.len() < RANGES_MAX {
            self.ranges.extend(range);
        }
    }

    /// Formats the ranges, as in `0 to 3, 9 and more`.
    pub fn describe(&self) -> String {
        let range = |(first, last): &(u32, u32)| match first == last {
            true => first.to_string(),
            false => format!("{first} to {last}"),
        };
        let named: u64 = self.ranges.iter().map(|(first, last)| u64::from(last - first) + 1).sum();
        let more = if named < u64::from(self.pieces) { " and more" } else { "" };
        format!("{}{more}", self.ranges.iter().map(range).collect::<Vec<_>>().join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::digest::Digest;
    use crate::identity::{NodeId, PublicKey};
    use crate::transfer::PIECE_BYTES;
    use crate::transfer::PieceSet;
    use crate::transfer::download::DownloadEvent;
    use crate::transfer::wire::{Answer, Have};

    const BLOB: Digest = Digest([3; 32]);
    const PIECES: u32 = 200;

    fn bytes() -> u64 {
        u64::from(PIECES) * u64::from(PIECE_BYTES) - 36
    }

    fn set(pieces: impl Iterator<Item = u32>) -> PieceSet {
        let mut set = PieceSet::none(PIECES);
        pieces.for_each(|piece| assert!(set.insert(piece)));
        set
    }

    fn deliver(download: &mut Download, now: Time, peer: NodeId, event: impl Fn(NodeId) -> DownloadEvent) {
        download.handle(now, DownloadEvent::PeerFound { peer, hinted: true }, &mut Vec::new());
        download.handle(now, event(peer), &mut Vec::new());
    }

    fn has(pieces: &PieceSet) -> impl Fn(NodeId) -> DownloadEvent + '_ {
        move |peer| {
            let have = Have::new(BLOB, bytes(), pieces, Vec::new());
            DownloadEvent::Answered { peer, answer: Answer::Have(have) }
        }
    }

    #[test]
    fn reports_unavailable_pieces_after_the_grace_period_until_a_peer_has_them() {
        let held = set(0..10);
        let mut download = Download::new(PublicKey([1; 32]), BLOB, bytes(), held, None, 7);
        let mut watch = ShortageWatch::new(SHORTAGE_GRACE);
        let one = PublicKey([2; 32]);
        let other = PublicKey([3; 32]);
        deliver(&mut download, Time(0), one, has(&set((10..100).chain(103..199))));
        assert_eq!(watch.check(Time(0), &download), None, "not at once");
        let shortage = watch.check(Time(0) + SHORTAGE_GRACE, &download).unwrap();
        assert_eq!((shortage.pieces, shortage.of, shortage.lasts_ms), (4, PIECES, SHORTAGE_GRACE.0));
        assert_eq!(shortage.ranges, [(100, 102), (199, 199)]);
        assert_eq!(shortage.bytes, 4 * u64::from(PIECE_BYTES) - 36);
        assert_eq!(shortage.describe(), "100 to 102, 199");

        deliver(&mut download, Time(31_000), other, has(&set(10..200)));
        assert_eq!(watch.check(Time(31_000), &download), None);
        deliver(&mut download, Time(32_000), other, |peer| DownloadEvent::Lost { peer });
        assert_eq!(watch.check(Time(32_000), &download), None, "the grace period restarts");
        assert!(watch.check(Time(32_000) + SHORTAGE_GRACE, &download).is_some());
    }

    #[test]
    fn lists_a_bounded_number_of_ranges_but_counts_all_pieces() {
        let held = set((0..PIECES).filter(|piece| piece % 2 == 0));
        let download = Download::new(PublicKey([1; 32]), BLOB, bytes(), held, None, 7);
        let mut watch = ShortageWatch::new(SHORTAGE_GRACE);
        watch.check(Time(0), &download);
        let shortage = watch.check(Time(60_000), &download).unwrap();
        assert_eq!((shortage.pieces, shortage.ranges.len()), (PIECES / 2, RANGES_MAX));
        assert!(shortage.describe().ends_with("31 and more"), "{}", shortage.describe());
    }
}
