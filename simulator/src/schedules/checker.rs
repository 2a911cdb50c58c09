//! Judges the runs of a task from outside.

use std::collections::BTreeSet;

use groundswell_protocol::lease::scheduled::Gap;
use groundswell_protocol::time::{Time, UnixSeconds};

/// The last runs may still be waiting when the play ends.
const UNJUDGED_S: u64 = 180;

#[derive(Default)]
pub(super) struct Checker {
    started: BTreeSet<UnixSeconds>,
    gaps: Vec<Gap>,
    pub(super) violations: Vec<String>,
}

impl Checker {
    /// Checks S20. `beside` is a machine on which a run goes on.
    pub(super) fn note_start(&mut self, now: Time, machine: usize, due: UnixSeconds, beside: Option<usize>) {
        if !self.started.insert(due) {
            self.violations.push(format!("at {now:?} machine {machine} starts the run of {due} again"));
        }
        if let Some(other) = beside {
            self.violations.push(format!("at {now:?} machine {machine} starts a run beside machine {other}"));
        }
    }

    pub(super) fn note_gap(&mut self, gap: Gap) {
        self.gaps.push(gap);
    }

    /// Checks that each minute has a run or a report. Only a run reports a gap, so runs must also have begun again.
    pub(super) fn check_progress(&mut self, end: UnixSeconds) {
        for due in (super::BEGINS + 60..end - UNJUDGED_S).step_by(60) {
            let is_reported = self.gaps.iter().any(|gap| (gap.from..gap.before).contains(&due));
            if !self.started.contains(&due) && !is_reported {
                self.violations.push(format!("the run of {due} has neither started nor been reported"));
            }
        }
    }
}
