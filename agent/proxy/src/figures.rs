//! Sums up how fast and how much a language model generates.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A sum of millionths, and the number that it is to be divided by.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mean {
    pub sum: u64,
    pub count: u64,
}

impl Mean {
    pub(crate) fn of_time(time: Duration, count: u64) -> Self {
        Self { sum: u64::try_from(time.as_micros()).unwrap_or(u64::MAX), count }
    }

    pub(crate) fn of_number(number: u64) -> Self {
        Self { sum: number.saturating_mul(1_000_000), count: 1 }
    }

    pub fn value(self) -> Option<i64> {
        i64::try_from(self.sum.checked_div(self.count)?).ok()
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Figures {
    /// This time and the next are those of streams.
    pub first_token: Mean,
    pub token_gap: Mean,
    /// The time of answers that come whole, for each answer and for each token.
    pub whole_answer: Mean,
    pub whole_answer_by_token: Mean,
    pub answer_tokens: Mean,
    /// The share of answers that name no end, or were cut before their client's limit.
    pub unfinished: Mean,
}

impl Figures {
    /// Returns the number of answers, including streams that their clients have left.
    pub fn answers(&self) -> u64 {
        self.first_token.count.saturating_add(self.whole_answer.count)
    }

    pub fn merge(&mut self, other: &Self) {
        *self = self.combine(other, u64::saturating_add);
    }

    pub(crate) fn since(&self, earlier: &Self) -> Self {
        self.combine(earlier, u64::saturating_sub)
    }

    fn combine(&self, other: &Self, with: fn(u64, u64) -> u64) -> Self {
        let both = |one: Mean, other: Mean| Mean {
            sum: with(one.sum, other.sum),
            count: with(one.count, other.count),
        };
        Self {
            first_token: both(self.first_token, other.first_token),
            token_gap: both(self.token_gap, other.token_gap),
            whole_answer: both(self.whole_answer, other.whole_answer),
            whole_answer_by_token: both(self.whole_answer_by_token, other.whole_answer_by_token),
            answer_tokens: both(self.answer_tokens, other.answer_tokens),
            unfinished: both(self.unfinished, other.unfinished),
        }
    }
}
