//! What the fronts share for one name and one authority. The types that hold a key have no `Debug`.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::fronts::{Fronts, Holders};
use crate::identity::NodeId;
use crate::time::UnixSeconds;

const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

/// How long a front may work on an order in one attempt.
pub const ORDER_SECONDS_MAX: u64 = 2 * MINUTE;
/// A claim also covers the exchanges before and after the order.
const CLAIM_SECONDS: u64 = ORDER_SECONDS_MAX + 30;
/// The longest wait that an authority can ask for. No limit of Let's Encrypt spans more.
const WAIT_SECONDS_MAX: u64 = 7 * DAY;
/// Let's Encrypt gives a name five certificates a week, which retiring fronts one by one must not use up.
const BETWEEN_REPLACEMENTS: u64 = 2 * DAY;

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    account: Option<SharedAccount>,
    issued: Option<Issued>,
    attempt: Option<Attempt>,
}

#[derive(Clone, PartialEq, Eq)]
pub struct Account {
    pub thumbprint: String,
    /// PKCS #8, as PEM.
    pub key: String,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Certificate {
    /// PEM, with the name's own certificate first.
    pub chain: String,
    /// PKCS #8, as PEM.
    pub key: String,
    pub not_before: UnixSeconds,
    pub not_after: UnixSeconds,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Failure {
    pub cause: Cause,
    /// What has happened and what to change, for people.
    pub why: String,
    pub retry_at: UnixSeconds,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// The name does not lead to its fronts.
    LeadsElsewhere,
    /// The authority is down or too slow.
    Unreachable,
    Refused,
    Limited,
    /// The machine cannot make or keep a key.
    Local,
}

// In the three parts of a record, the order of the fields decides a merge.

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct SharedAccount {
    serial: u64,
    thumbprint: String,
    /// They never grow, since other names with these same fronts may use the account too.
    holders: Holders,
    /// A later front lacks it. That answers challenges all the same, and makes a new account if it has to order.
    key: Option<String>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Issued {
    at: UnixSeconds,
    certificate: Certificate,
    /// It was ordered because a front had retired.
    is_replacement: bool,
    holders: Holders,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Attempt {
    /// When the certificate was issued that it is to follow. Any other certificate makes it void.
    follows: Option<UnixSeconds>,
    pub(super) number: u32,
    by: NodeId,
    has_failed: bool,
    /// Nobody begins another before this.
    pub(super) until: UnixSeconds,
    /// Its own, or else that of the attempt before.
    failure: Option<Failure>,
}

impl Issued {
    /// Leaves a third of the lifetime. That counts from the issue, since authorities backdate `not_before`.
    fn renewal(&self) -> UnixSeconds {
        let lifetime = self.certificate.not_after.saturating_sub(self.at);
        self.certificate.not_after - lifetime / 3
    }
}

impl Record {
    pub fn certificate(&self) -> Option<&Certificate> {
        self.issued.as_ref().map(|issued| &issued.certificate)
    }

    pub fn issued_at(&self) -> Option<UnixSeconds> {
        self.issued.as_ref().map(|issued| issued.at)
    }

    pub fn thumbprint(&self) -> Option<&str> {
        self.account.as_ref().map(|account| account.thumbprint.as_str())
    }

    /// Returns why the last order has failed, unless one has succeeded since.
    pub fn failure(&self) -> Option<&Failure> {
        self.attempt()?.failure.as_ref()
    }

    pub fn merge(&mut self, mut other: Self) {
        if let Some(ours) = &mut self.issued
            && let Some(theirs) = &mut other.issued
            && ours.certificate == theirs.certificate
        {
            ours.holders.add_all(&theirs.holders);
            theirs.holders.add_all(&ours.holders);
        }
        self.account = self.account.take().max(other.account);
        self.issued = self.issued.take().max(other.issued);
        self.attempt = self.attempt.take().max(other.attempt);
    }

    /// Returns what another front may have of this record.
    pub fn part_for(&self, front: &NodeId) -> Self {
        let mut part = self.clone();
        if let Some(account) = &mut part.account
            && !account.holders.contains(front)
        {
            account.key = None;
        }
        part
    }

    /// Returns the same, and notes that the front has the certificate's key from now on.
    pub fn hand_to(&mut self, front: &NodeId) -> Self {
        if let Some(issued) = &mut self.issued {
            issued.holders.insert(front);
        }
        self.part_for(front)
    }

    pub fn set_account(&mut self, account: Account, fronts: &BTreeSet<NodeId>) {
        self.account = Some(SharedAccount {
            serial: self.account.as_ref().map_or(0, |before| before.serial.saturating_add(1)),
            thumbprint: account.thumbprint,
            holders: Holders::of(fronts),
            key: Some(account.key),
        });
    }

    /// Ends an order that has brought a certificate, which these fronts are about to get.
    pub fn succeed(&mut self, certificate: Certificate, fronts: &BTreeSet<NodeId>, now: UnixSeconds) {
        let is_replacement = self.issued.as_ref().is_some_and(|before| now < before.renewal());
        let at = self.issued_at().map_or(now, |before| now.max(before.saturating_add(1)));
        self.issued = Some(Issued { at, certificate, is_replacement, holders: Holders::of(fronts) });
    }

    /// Ends an order that has failed. `retry_at` is what the authority has asked for, and the back-off may be longer.
    pub fn fail(&mut self, mut failure: Failure, now: UnixSeconds) {
        let Some(attempt) = &mut self.attempt else { return };
        let mut wait = failure.retry_at.saturating_sub(now).min(WAIT_SECONDS_MAX);
        if wait == 0 && failure.cause == Cause::Limited {
            wait = HOUR;
        }
        failure.retry_at = now.saturating_add(wait.max(back_off(attempt.number)));
        attempt.has_failed = true;
        attempt.until = failure.retry_at;
        attempt.failure = Some(failure);
    }

    pub(super) fn claim(&mut self, by: NodeId, now: UnixSeconds) -> Attempt {
        let number = self.attempt().map_or(1, |before| before.number.saturating_add(1));
        let attempt = Attempt {
            follows: self.issued_at(),
            number,
            by,
            has_failed: false,
            until: now.saturating_add(back_off(number).max(CLAIM_SECONDS)),
            failure: self.failure().cloned(),
        };
        self.attempt = Some(attempt.clone());
        attempt
    }

    pub(super) fn attempt(&self) -> Option<&Attempt> {
        self.attempt.as_ref().filter(|attempt| attempt.follows == self.issued_at())
    }

    pub(super) fn is_account_exposed(&self, fronts: Fronts<'_>) -> bool {
        self.account.as_ref().is_some_and(|account| fronts.has_retired(&account.holders))
    }

    pub(super) fn usable_account(&self, fronts: Fronts<'_>) -> Option<Account> {
        if self.is_account_exposed(fronts) {
            return None;
        }
        let account = self.account.clone()?;
        Some(Account { thumbprint: account.thumbprint, key: account.key? })
    }

    /// Returns when the next order may begin.
    pub(super) fn next_order(&self, fronts: Fronts<'_>, now: UnixSeconds) -> UnixSeconds {
        let due = self.due(fronts);
        match self.attempt() {
            // No rule makes a longer wait, so that would come from a wrong date.
            Some(attempt) if attempt.until.saturating_sub(now) <= WAIT_SECONDS_MAX + DAY => {
                due.max(attempt.until)
            }
            _ => due,
        }
    }

    fn due(&self, fronts: Fronts<'_>) -> UnixSeconds {
        let Some(issued) = &self.issued else { return 0 };
        if !fronts.has_retired(&issued.holders) {
            return issued.renewal();
        }
        if issued.is_replacement {
            return issued.renewal().min(issued.at.saturating_add(BETWEEN_REPLACEMENTS));
        }
        0
    }
}

/// Returns the wait after so many attempts. No hour has more than four, and Let's Encrypt allows five to fail.
fn back_off(attempts: u32) -> u64 {
    match attempts {
        0..=1 => MINUTE,
        2 => 4 * MINUTE,
        3 => 16 * MINUTE,
        4..=24 => HOUR,
        _ => 6 * HOUR,
    }
}
