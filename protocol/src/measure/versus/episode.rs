//! One symptom over time: when its trouble begins, is proven, and is over.
//!
//! There is no window. A trouble ends as soon as the requests after it say so, which takes a second on a busy site, and
//! it adds up for as long as it takes on a quiet one.

use super::fault::{Fault, Symptom};
use super::tally::Tally;
use crate::measure::statistics::Log;
use crate::time::{Span, Time};

/// At odds of 128:1, requests are not of a trouble that came before or after them.
pub(super) const APART_BITS: Log = 7;
/// So many proven troubles may end and be forgotten. Further ones add up.
const FORGIVEN_MAX: u8 = 2;
/// A suspicion that nothing renews lapses after this time.
pub(super) const SUSPICION_LASTS: Span = Span::seconds(60);
/// An error stays suspect for so many requests. A fault of every tenth recurs among them nine times in ten.
const REQUESTS_AFTER_ERROR: u64 = 24;

#[derive(Clone, Copy, Debug)]
struct Episode {
    /// Up to the last requests that were too bad.
    trouble: Tally,
    /// Since then.
    calm: Tally,
    began_at: Time,
    renewed_at: Time,
    proven_at: Option<Time>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Course {
    pub(super) all: Tally,
    /// The requests outside of episodes.
    well: Tally,
    episode: Option<Episode>,
    forgiven: u8,
    /// When a proven trouble last ended.
    pub(super) recovered_at: Option<Time>,
}

impl Course {
    pub(super) fn add(&mut self, round: Tally, now: Time) {
        self.all.add(round);
        if self.episode.is_none() && !round.exceeds() {
            return self.well.add(round);
        }
        let begun = Episode {
            trouble: Tally::default(),
            calm: Tally::default(),
            began_at: now,
            renewed_at: now,
            proven_at: None,
        };
        let episode = self.episode.get_or_insert(begun);
        episode.calm.add(round);
        if episode.calm.exceeds() {
            return episode.renew(now);
        }
        let whole = episode.whole();
        let is_over =
            episode.proven_at.is_some() && episode.calm.is_better_than(&episode.trouble, APART_BITS);
        if is_over && self.forgiven < FORGIVEN_MAX {
            self.well.add(episode.calm);
            self.forgiven += 1;
            self.recovered_at = Some(now);
            self.episode = None;
        } else if !whole.exceeds() {
            self.well.add(whole);
            self.episode = None;
        }
    }

    pub(super) fn forget_episode(&mut self) {
        self.episode = None;
    }

    pub(super) fn has_episode(&self) -> bool {
        self.episode.is_some()
    }

    pub(super) fn fault(&self, symptom: Symptom, now: Time) -> Option<Fault> {
        let episode = self.episode.as_ref()?;
        let has_lapsed = episode.proven_at.is_none() && now >= episode.renewed_at + SUSPICION_LASTS;
        let may_recur = symptom == Symptom::Errors && episode.whole().count <= REQUESTS_AFTER_ERROR;
        if has_lapsed || !may_recur && !episode.whole().is_suspect() {
            return None;
        }
        // If the requests have ceased altogether, the last ones stand.
        let is_last_word = episode.calm.count == 0 && now >= episode.renewed_at + SUSPICION_LASTS;
        let until = if is_last_word { now } else { episode.renewed_at };
        Some(Fault {
            symptom,
            tally: episode.trouble,
            lasted: until.since(episode.began_at),
            proven_for: episode.proven_at.map(|at| until.since(at)),
            has_served_well: self.well.is_better_than(&episode.trouble, APART_BITS),
            is_of_errors: symptom == Symptom::Errors,
        })
    }
}

impl Episode {
    fn renew(&mut self, now: Time) {
        self.trouble.add(std::mem::take(&mut self.calm));
        self.renewed_at = now;
        self.proven_at = self.trouble.is_proven().then(|| self.proven_at.unwrap_or(now));
    }

    fn whole(&self) -> Tally {
        let mut whole = self.trouble;
        whole.add(self.calm);
        whole
    }
}
