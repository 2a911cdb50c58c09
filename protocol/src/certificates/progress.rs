//! The rule that tells one front what to do next.

use super::fronts::Fronts;
use super::record::{Account, Attempt, ORDER_SECONDS_MAX, Record};
use crate::time::{Span, Time, UnixSeconds};

/// The time between two groups of fronts that take their turn.
const TURN: Span = Span::seconds(1);
/// How long a front waits for others. After a boot its links are not up yet, and a peer may have renewed meanwhile.
const PATIENCE: Span = Span::seconds(20);
/// All fronts learn of a name at about the same time. One that is unready for longer may never take part.
const START_TIME: Span = Span::seconds(5);
/// After so many attempts another front goes first, in case the fault lies with the machine.
const ATTEMPTS_IN_A_ROW: u32 = 3;

/// What the driver does before it asks again. It must have the record on disk before an order.
#[derive(Clone, PartialEq, Eq)]
pub enum Step {
    /// Nothing is due before this date, unless the record or the fronts change.
    Rest(UnixSeconds),
    Wait(Span),
    /// Exchange records with all fronts, and call [`Progress::exchanged`].
    Exchange,
    /// Call [`Record::set_account`], and tell all fronts.
    NewAccount,
    /// See that the name answers with this thumbprint, read the authority's clock, and call [`Progress::checked`].
    Check(String),
    /// Order, call [`Record::succeed`] or [`Record::fail`], and tell all fronts.
    Order(Account),
}

/// What an exchange has shown of the other fronts.
#[derive(Clone, Copy, Debug, Default)]
pub struct Heard {
    pub answers: usize,
    /// One of them is up, but would not answer a challenge yet.
    pub has_unready: bool,
}

/// How far a front has come on its way to an order. A restart forgets it.
#[derive(Default)]
pub struct Progress {
    due_since: Option<Time>,
    heard: Option<Heard>,
    checked: Option<String>,
    claim: Option<Attempt>,
}

impl Progress {
    pub fn exchanged(&mut self, heard: Heard) {
        self.heard = Some(heard);
    }

    pub fn checked(&mut self, thumbprint: String) {
        self.checked = Some(thumbprint);
    }

    /// Decides the next step, and may put a claim into the record. `date` is the authority's, once that has been read.
    pub fn step(&mut self, record: &mut Record, fronts: Fronts<'_>, now: Time, date: UnixSeconds) -> Step {
        // An exchange is evidence only for the step right after it.
        let heard = self.heard.take();
        let account = record.usable_account(fronts);
        if let Some(claim) = self.claim.take() {
            *self = Self::default();
            let has_time = date.saturating_add(ORDER_SECONDS_MAX) <= claim.until;
            let stands = heard.is_some() && has_time && record.attempt() == Some(&claim);
            if stands && let Some(account) = &account {
                return Step::Order(account.clone());
            }
        }

        // The fronts answer challenges for whoever has the account, so no back-off delays its replacement.
        let next_order = record.next_order(fronts, date);
        if date < next_order && !record.is_account_exposed(fronts) {
            *self = Self::default();
            return Step::Rest(next_order);
        }

        let turn = *self.due_since.get_or_insert(now) + delay(record, fronts);
        if now < turn {
            return Step::Wait(turn.since(now));
        }
        if let Some(account) = &account
            && self.checked.as_ref() != Some(&account.thumbprint)
        {
            return Step::Check(account.thumbprint.clone());
        }

        let Some(heard) = heard else { return Step::Exchange };
        let may_be_cut_off = heard.answers < fronts.present.len() / 2 && now < turn + PATIENCE;
        let is_too_early = heard.has_unready && account.is_some() && now < turn + START_TIME;
        if may_be_cut_off || is_too_early {
            // Each round asks every front, so many fronts make fewer rounds.
            let pause = Span::milliseconds(50).times(fronts.present.len() as u64);
            return Step::Wait(pause.max(Span::seconds(1)));
        }
        if account.is_none() {
            return Step::NewAccount;
        }
        self.claim = Some(record.claim(fronts.own, date));
        Step::Exchange
    }
}

/// Lets one front go first, then two, then four. This only saves calls: the claim decides who orders.
fn delay(record: &Record, fronts: Fronts<'_>) -> Span {
    let position = fronts.present.range(..fronts.own).count() as u64;
    let shift = record.attempt().map_or(0, |attempt| attempt.number / ATTEMPTS_IN_A_ROW);
    let rank = (position + u64::from(shift)) % fronts.present.len().max(1) as u64;
    TURN.times(u64::from((rank + 1).ilog2()))
}
