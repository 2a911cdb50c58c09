//! Decides which machine sends a message.
//!
//! The census' first electors are witnesses, whatever their configuration. A sender asks them all. The first that answers
//! lends it the message for a while, unless any has heard that it was delivered. So a dead sender delays a message, a
//! dead witness changes nothing, and a split network may double it. The last witness is always the sender itself.

use std::collections::BTreeMap;
use std::time::Duration;

use groundswell_api::calls::{Caller, request};
use groundswell_api::receivers::{Answer, Item, Step};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::lease::LeaseTable;
use groundswell_protocol::time::{Span, Time};
use serde::{Deserialize, Serialize};

/// How many messages one call may name.
pub const ITEMS_MAX: usize = 100;
const REMEMBERED_MAX: usize = 4_096;
/// Longer than asking, one try and reporting it can take.
pub(super) const LEASE: Span = Span::seconds(30);
/// How often the witnesses are asked before a sender goes by a minority of them.
const ASKS_MAX: usize = 3;
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// What a witness knows.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Board {
    /// By matter.
    delivered: BTreeMap<Digest, Delivery>,
    /// Of all deliveries, to forget the oldest.
    turns: u64,
    #[serde(skip)]
    leases: LeaseTable<Digest, NodeId>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Delivery {
    revision: Digest,
    count: u64,
    turn: u64,
}

impl Board {
    pub fn answer(&mut self, caller: NodeId, step: Step, items: &[(Item, u64)], now: Time) -> Vec<Answer> {
        self.leases.expire(now, |_| LEASE);
        items
            .iter()
            .take(ITEMS_MAX)
            .map(|(item, count)| self.answer_one(caller, step, *item, *count, now))
            .collect()
    }

    fn answer_one(&mut self, caller: NodeId, step: Step, item: Item, count: u64, now: Time) -> Answer {
        let last = self.delivered.get(&item.matter);
        let answer = Answer {
            count: last.map_or(0, |last| last.count),
            is_delivered: last.is_some_and(|last| last.revision == item.revision),
            is_taken: self.leases.get(&item.matter).is_some_and(|holder| *holder != caller),
        };
        match step {
            Step::Claim if !answer.is_delivered && !answer.is_taken && self.leases.len() < REMEMBERED_MAX => {
                self.leases.grant(now, item.matter, caller);
            }
            Step::Release if !answer.is_taken => {
                self.leases.release(&item.matter);
            }
            Step::Claim | Step::Release => {}
            Step::Delivered => {
                self.leases.release(&item.matter);
                self.turns += 1;
                self.delivered
                    .insert(item.matter, Delivery { revision: item.revision, count, turn: self.turns });
                if self.delivered.len() > REMEMBERED_MAX {
                    let oldest = self.turns.saturating_sub(REMEMBERED_MAX as u64 * 3 / 4);
                    self.delivered.retain(|_, delivery| delivery.turn > oldest);
                }
            }
        }
        answer
    }
}

/// What the witnesses' answers add up to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claim {
    /// Report this count with its delivery.
    Mine(u64),
    Taken,
    Delivered,
}

/// Adds up the `answers` about one message, which are in the witnesses' order.
pub(super) fn decide(answers: &[Answer]) -> Claim {
    let (delivered, undelivered): (Vec<Answer>, Vec<Answer>) =
        answers.iter().partition(|answer| answer.is_delivered);
    let highest_count = |answers: &[Answer]| answers.iter().map(|answer| answer.count).max().unwrap_or(0);

    // A witness that was away may remember an earlier revision as the last, so the highest count decides.
    if highest_count(&delivered) > highest_count(&undelivered) {
        Claim::Delivered
    } else if undelivered.first().is_some_and(|answer| answer.is_taken) {
        Claim::Taken
    } else {
        Claim::Mine(highest_count(&undelivered).saturating_add(1))
    }
}

/// Reaches the members that decide about messages.
pub trait Witnesses: Caller + Clone + Send + 'static {
    /// Returns the witnesses in their order, with this machine among them.
    fn witnesses(&self) -> Vec<NodeId>;

    /// Tells all witnesses of a step, and returns their answers in order. Those that fail are left out.
    fn tell(&self, step: Step, items: Vec<(Item, u64)>) -> impl Future<Output = Vec<Vec<Answer>>> + Send {
        async move { self.gather(&self.witnesses(), &request::Witness { step, items }).await }
    }

    /// Asks for the right to send each of these messages.
    fn claim(&self, items: &[Item]) -> impl Future<Output = Vec<Claim>> + Send {
        async move {
            let asked: Vec<(Item, u64)> = items.iter().map(|item| (*item, 0)).collect();
            let mut by_witness = self.tell(Step::Claim, asked.clone()).await;
            // An agent that has just started has no links yet, and would take the others for dead.
            for _ in 1..ASKS_MAX {
                if by_witness.len() * 2 > self.witnesses().len() {
                    break;
                }
                tokio::time::sleep(ASK_AGAIN_AFTER).await;
                by_witness = self.tell(Step::Claim, asked.clone()).await;
            }
            let answers_about = |index| {
                by_witness.iter().filter_map(|answers| answers.get(index).copied()).collect::<Vec<Answer>>()
            };
            (0..items.len()).map(|index| decide(&answers_about(index))).collect()
        }
    }

    /// Returns whether this machine leaves the receiver's messages to others. In a large fleet whose machines all have
    /// the receiver, all but the first few do.
    fn stands_by(&self, receiver: &str) -> impl Future<Output = bool> + Send;
}
