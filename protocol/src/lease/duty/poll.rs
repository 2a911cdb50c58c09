//! One question to the grantors, and the count of their answers.

use super::{Outcome, Standing, Step};
use crate::identity::NodeId;
use crate::time::{Span, Time};

/// An answer that takes longer is not counted, so the driver may give the request up.
pub const ANSWER_TIMEOUT: Span = Span::seconds(4);

/// A request for the driver to deliver, and to hand back with the answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    pub grantor: NodeId,
    /// With the id of this machine, it makes the [`super::Holder`].
    pub token: u64,
    pub step: Step,
    /// Keeps a late answer from counting for a later question.
    pub(super) poll: u64,
}

pub(super) struct Poll {
    id: u64,
    pub(super) asked_at: Time,
    pending: Vec<NodeId>,
    pub(super) granted: usize,
    pub(super) taken: usize,
    /// How many grantors know the outcome.
    pub(super) ended: usize,
    pub(super) outcome: Option<Outcome>,
}

impl Poll {
    pub(super) fn new(id: u64, now: Time, grantors: Vec<NodeId>) -> Self {
        Self { id, asked_at: now, pending: grantors, granted: 0, taken: 0, ended: 0, outcome: None }
    }

    pub(super) fn deadline(&self) -> Time {
        self.asked_at + ANSWER_TIMEOUT
    }

    pub(super) fn is_over(&self, now: Time) -> bool {
        self.pending.is_empty() || now >= self.deadline()
    }

    /// Counts each grantor's first answer to this question, if it comes in time.
    pub(super) fn count(&mut self, now: Time, request: &Request, standing: Option<Standing>) {
        if request.poll != self.id || self.is_over(now) || !self.pending.contains(&request.grantor) {
            return;
        }
        self.pending.retain(|grantor| *grantor != request.grantor);
        match standing {
            Some(Standing::Granted) => self.granted += 1,
            Some(Standing::Taken) => self.taken += 1,
            Some(Standing::Ended(outcome)) => {
                self.ended += 1;
                self.outcome = Some(outcome);
            }
            Some(Standing::Free) | None => {}
        }
    }
}
