//! Remembers what a confirmation page has shown, so that sending its form does exactly that, and only once.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

const TICKETS_MAX: usize = 64;
const VALID_FOR: Duration = Duration::from_secs(600);

/// The tickets that were not redeemed yet, the newest first.
pub(crate) struct Tickets<T>(VecDeque<Pending<T>>);

struct Pending<T> {
    ticket: String,
    value: T,
    issued_at: Instant,
}

impl<T> Tickets<T> {
    pub(crate) fn new() -> Self {
        Self(VecDeque::new())
    }

    pub(crate) fn insert(&mut self, ticket: String, value: T) {
        self.remove_expired();
        self.0.truncate(TICKETS_MAX - 1);
        self.0.push_front(Pending { ticket, value, issued_at: Instant::now() });
    }

    pub(crate) fn redeem(&mut self, ticket: &str) -> Option<T> {
        self.remove_expired();
        let index = self.0.iter().position(|pending| pending.ticket == ticket)?;
        self.0.remove(index).map(|pending| pending.value)
    }

    fn remove_expired(&mut self) {
        self.0.retain(|pending| pending.issued_at.elapsed() < VALID_FOR);
    }
}
