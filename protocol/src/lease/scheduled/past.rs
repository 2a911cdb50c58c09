//! What is known of a task's runs that are over. It has a bounded size, and forgets no start.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

use super::Gap;
use crate::lease::duty::{Holder, Outcome};
use crate::time::UnixSeconds;
use crate::trust::manifest::ReleaseOrder;
use crate::trust::names::to_note;

/// A single mark would do, if clocks never jumped ahead and back: after that it would bar all runs in between.
const STRETCHES_MAX: usize = 4;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// The time that the schedule gives it, which is also its name.
    pub due: UnixSeconds,
    pub started: UnixSeconds,
    /// Orders runs whatever the clocks say.
    pub number: u64,
    /// Tells the schedule that it followed from any other.
    pub schedule: u64,
    pub holder: Holder,
    pub state: RunState,
    /// The first of the runs just before it that were missed or interrupted.
    pub missed_from: Option<UnixSeconds>,
}

/// Of two accounts of one run, the greater knows more.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RunState {
    Running,
    /// Its lease has ended without an outcome.
    Interrupted,
    Failed(String),
    Succeeded,
}

impl Run {
    pub fn supersedes(&self, other: &Self) -> bool {
        if self.due == other.due {
            return self.state > other.state;
        }
        (self.number, self.due) > (other.number, other.due)
    }

    pub(super) fn ended(self, outcome: &Outcome) -> Self {
        let state = match outcome {
            Ok(()) => RunState::Succeeded,
            Err(why) => RunState::Failed(to_note(why)),
        };
        Self { state, ..self }
    }

    pub(super) fn gap(&self) -> Option<Gap> {
        self.missed_from.map(|from| Gap { from, before: self.due })
    }
}

/// When the fleet took a schedule up, after a done release without it. No run is owed for the time before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resumption {
    /// The last done release that lacked the schedule.
    pub after: ReleaseOrder,
    pub schedule: u64,
    pub at: UnixSeconds,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Past {
    /// All runs that were granted under earlier censuses than this are over, and are in `spent`.
    pub(super) census: u64,
    pub(super) last: Option<Run>,
    /// Stretches of time with both their ends, in order. No run that is due within one may start.
    spent: Vec<(UnixSeconds, UnixSeconds)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) resumed: Option<Resumption>,
}

impl Past {
    pub(super) fn record(&mut self, mut run: Run) {
        self.spend(run.due, run.due);
        if let RunState::Failed(why) = &mut run.state {
            *why = to_note(why);
        }
        if self.last.as_ref().is_none_or(|last| run.supersedes(last)) {
            self.last = Some(run);
        }
    }

    /// Keeps the latest resumption. Of two accounts of it the earlier counts, since a machine may have heard of it late.
    pub(super) fn note_resumption(&mut self, other: Option<Resumption>) {
        let known = self.resumed.into_iter().chain(other);
        self.resumed = known.max_by_key(|resumed| (resumed.after, Reverse(resumed.at), resumed.schedule));
    }

    pub(super) fn merge(&mut self, other: Self) {
        self.note_resumption(other.resumed);
        self.census = self.census.max(other.census);
        for (from, to) in other.spent.into_iter().take(STRETCHES_MAX) {
            self.spend(from, to);
        }
        if let Some(run) = other.last {
            self.record(run);
        }
    }

    pub(super) fn is_spent(&self, due: UnixSeconds) -> bool {
        self.latest_spent(due) == Some(due)
    }

    /// Returns the latest second that is spent, up to `limit`.
    pub(super) fn latest_spent(&self, limit: UnixSeconds) -> Option<UnixSeconds> {
        self.spent.iter().filter(|(from, _)| *from <= limit).map(|(_, to)| limit.min(*to)).max()
    }

    /// Whether the run's processes are known to be gone, so that a lease which is left for it means nothing.
    pub(super) fn has_outcome_of(&self, run: &Run) -> bool {
        self.last.as_ref().is_some_and(|last| last.due == run.due && last.state > RunState::Interrupted)
    }

    fn spend(&mut self, from: UnixSeconds, to: UnixSeconds) {
        self.spent.push((from, to));
        self.spent.sort_unstable();
        // The closest neighbours are joined, so the wide gap that a jump of the clock leaves stays open.
        loop {
            let distances = self.spent.windows(2).map(|pair| pair[1].0.saturating_sub(pair[0].1));
            let Some((distance, index)) = distances.zip(0_usize..).min() else { return };
            if distance > 0 && self.spent.len() <= STRETCHES_MAX {
                return;
            }
            let (_, end) = self.spent.remove(index + 1);
            self.spent[index].1 = end.max(self.spent[index].1);
        }
    }
}
