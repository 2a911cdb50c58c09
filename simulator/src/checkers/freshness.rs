//! Tracks a machine's contact with jurors between the opening of its rank and its activation. It needs fresh beacons
//! and acknowledgements of its announcement from enough of them.

use std::sync::Arc;

use groundswell_protocol::facts::SignedFact;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::reader::DecodedFrame;
use groundswell_protocol::wire::frame::Frame;

/// The tag of a beacon's body: see the table of `facts::fact`.
const BEACON_TAG: u8 = 8;

/// A bit set of jury seats. Kept small because half a fleet may be tracked at once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Seats(u64);

impl Seats {
    fn insert(&mut self, seat: Option<usize>) {
        self.0 |= seat.and_then(|seat| u32::try_from(seat).ok()).map_or(0, bit);
    }

    pub(super) fn count_except(self, seat: Option<usize>) -> usize {
        let mut own_seat = Self::default();
        own_seat.insert(seat);
        (self.0 & !own_seat.0).count_ones() as usize
    }
}

fn bit(seat: u32) -> u64 {
    1_u64.checked_shl(seat).expect("BUG: no jury has more seats than there are bits")
}

/// Jurors that a machine has heard from since it learnt that its rank is open.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct JurorContact {
    /// Jurors whose beacons arrived.
    beacons: Seats,
    /// Its latest request for news, if it asks for that in the place of beacons.
    question: Option<Question>,
    /// Jurors that acknowledged the machine's announcement.
    pub(super) acknowledged: Seats,
}

#[derive(Clone, Copy, Debug)]
struct Question {
    nonce: u64,
    answered: Seats,
    /// The machine has not yet acted on the answers.
    is_open: bool,
}

impl JurorContact {
    /// A relayed beacon may be of any age, so a machine that asks for news has only the answers to go by.
    pub(super) fn fresh(&self) -> Seats {
        self.question.map_or(self.beacons, |question| question.answered)
    }

    pub(super) fn on_question(&mut self, nonce: u64) {
        if self.question.is_none_or(|question| question.nonce != nonce) {
            self.question = Some(Question { nonce, answered: Seats::default(), is_open: true });
        }
    }

    pub(super) fn on_stage(&mut self, stage: Stage) {
        if stage == Stage::Freshening {
            self.question = None;
        } else if let Some(question) = &mut self.question {
            question.is_open = false;
        }
    }

    /// `seat` maps a node to its seat in the release's jury.
    pub(super) fn on_frame(
        &mut self,
        from: NodeId,
        heard: &DecodedFrame,
        seat: impl Fn(&NodeId) -> Option<usize>,
    ) {
        if let DecodedFrame::Direct(frame) = heard
            && let Frame::ForAgents { frame, .. } = &**frame
        {
            // The core rejects nested `ForAgents` frames.
            if let Ok(frame) = Frame::decode(frame) {
                self.on_frame(from, &DecodedFrame::Direct(Arc::new(frame)), seat);
            }
            return;
        }
        let mut take = |fact: &SignedFact| {
            if let ([one], Some(&BEACON_TAG)) = (fact.signatures.as_slice(), fact.body.first()) {
                self.beacons.insert(seat(&one.key));
            }
        };
        let frame = match heard {
            DecodedFrame::Gossip(Ok(fact)) => return take(&fact.signed),
            DecodedFrame::Gossip(Err(_)) => return,
            DecodedFrame::Direct(frame) => &**frame,
        };
        match frame {
            Frame::Gossip(fact) => take(fact),
            Frame::Digest { beacon, yours, .. } | Frame::Summary { beacon, yours, .. } => {
                beacon.iter().chain(yours).for_each(take);
            }
            Frame::Seen { .. } => self.acknowledged.insert(seat(&from)),
            // Members of a drawn jury exchange beacons in these frames.
            Frame::Facts { facts, .. } => facts.iter().for_each(take),
            Frame::News(news) => {
                if let Some(question) = &mut self.question
                    && question.is_open
                    && question.nonce == news.nonce
                {
                    question.answered.insert(seat(&from));
                }
            }
            Frame::Want { .. }
            | Frame::PackedFacts { .. }
            | Frame::FactsOffer { .. }
            | Frame::FactsRequest { .. }
            | Frame::NewsRequest { .. }
            | Frame::VotesHeld { .. }
            | Frame::Offer { .. }
            | Frame::DocumentRequest { .. }
            | Frame::Patch { .. }
            | Frame::Published { .. }
            | Frame::PublisherRequest { .. }
            | Frame::Publishers { .. }
            | Frame::Missed { .. }
            | Frame::Placement(_)
            | Frame::Device(_)
            | Frame::ForAgents { .. }
            | Frame::LeaseRequest { .. }
            | Frame::LeaseAnswer { .. }
            | Frame::FirstLeaseRequest { .. }
            | Frame::LeasePending { .. }
            | Frame::RollCall
            | Frame::AdoptionsRequest
            | Frame::Adoptions(_)
            | Frame::Present { .. }
            | Frame::CheckRequest { .. } => {}
        }
    }
}
