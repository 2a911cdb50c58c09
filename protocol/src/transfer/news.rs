//! Batches announcements of newly received pieces.
//!
//! Most peers must learn of every piece, and each message costs a packet and two wake-ups. So announcements are
//! collected for [`NEWS_INTERVAL`] and sent as one message per peer.

use std::collections::BTreeMap;

use super::groups::{GroupSet, PartialPiece};
use super::wire::{Answer, PIECES_NAMED_MAX};
use crate::digest::Digest;
use crate::time::Span;

pub const NEWS_INTERVAL: Span = Span::milliseconds(40);

/// Unannounced complete and partial pieces of one blob. Bounded by its piece count.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct News {
    /// `None` for a complete piece.
    pieces: BTreeMap<u32, Option<GroupSet>>,
}

impl News {
    pub fn is_empty(&self) -> bool {
        self.pieces.is_empty()
    }

    pub fn add_complete(&mut self, piece: u32) {
        self.pieces.insert(piece, None);
    }

    pub fn add_partial(&mut self, begun: PartialPiece) {
        let known = self.pieces.entry(begun.piece).or_insert(Some(begun.here));
        *known = known.map(|_| begun.here);
    }

    /// The messages for one peer, omitting pieces that it already `has`.
    pub fn answers(&self, blob: Digest, has: impl Fn(u32) -> bool) -> Vec<Answer> {
        let lacking: Vec<(u32, Option<GroupSet>)> = self
            .pieces
            .iter()
            .map(|(piece, some)| (*piece, *some))
            .filter(|(piece, _)| !has(*piece))
            .collect();
        let answer = |batch: &[(u32, Option<GroupSet>)]| Answer::News {
            blob,
            gained: batch.iter().filter(|(_, some)| some.is_none()).map(|(piece, _)| *piece).collect(),
            partial: batch
                .iter()
                .filter_map(|(piece, some)| some.map(|here| PartialPiece { piece: *piece, here }))
                .collect(),
        };
        lacking.chunks(PIECES_NAMED_MAX).map(answer).collect()
    }
}

impl FromIterator<PartialPiece> for News {
    fn from_iter<I: IntoIterator<Item = PartialPiece>>(partial: I) -> Self {
        Self { pieces: partial.into_iter().map(|partial| (partial.piece, Some(partial.here))).collect() }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;
    use crate::transfer::wire::Message;

    const BLOB: Digest = Digest([7; 32]);

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(128))]

        #[test]
        fn announces_the_latest_state_of_each_missing_piece_once(
            arrivals in prop::collection::vec((0_u32..900, 0_u8..16), 0..900), has: BTreeSet<u16>,
        ) {
            let mut news = News::default();
            let mut gained = BTreeSet::new();
            let mut partial = BTreeMap::new();
            for (piece, groups) in arrivals {
                let here = GroupSet::from_bits(groups).unwrap();
                if here.is_empty() {
                    news.add_complete(piece);
                    gained.insert(piece);
                } else {
                    news.add_partial(PartialPiece { piece, here });
                    partial.insert(piece, here);
                }
            }
            let has = |piece| u16::try_from(piece).is_ok_and(|piece| has.contains(&(piece * 70)));
            let expected: Vec<u32> = gained.iter().copied().filter(|piece| !has(*piece)).collect();
            let lacks = |piece: &u32| !gained.contains(piece) && !has(*piece);
            let partial = partial.into_iter().map(|(piece, here)| PartialPiece { piece, here });
            let partial: Vec<PartialPiece> = partial.filter(|begun| lacks(&begun.piece)).collect();
            let mut received = (Vec::new(), Vec::new());
            for answer in news.answers(BLOB, has) {
                prop_assert_eq!(Answer::decode(&answer.encode()), Ok(answer.clone()), "within its bounds");
                let Answer::News { blob: BLOB, gained, partial } = answer else { panic!("not of that blob: {answer:?}") };
                received.0.extend(gained);
                received.1.extend(partial);
            }
            prop_assert_eq!(received, (expected, partial));
        }
    }
}
