//! The classes that a juror puts members in, and their counts.

use serde::{Deserialize, Serialize};

use crate::time::Span;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tally {
    /// Healthy, baked, and not silent since.
    pub good: u32,
    /// Failed while the old version is healthy, or silent after trying.
    pub bad: u32,
    /// Failed, or silent together with its zone: the release may not be to blame.
    pub doubt: u32,
    /// Of the doubtful, those that are silent together with their zone.
    #[serde(default)]
    pub zone_out: u32,
    /// Of the doubtful, those that run the release while a rule is pending, fires or is not known.
    #[serde(default)]
    pub by_rules: u32,
    /// Of those, the ones whose rules are only not known.
    #[serde(default)]
    pub not_known: u32,
    /// To be replaced by opening one rank more: bad, doubtful, skipped, too late, or gone after the bake.
    pub lost: u32,
    /// Heard from, and ready to begin: they wait for their turn, while another component is on trial there.
    #[serde(default)]
    pub waiting: u32,
    /// Of the lost, those that are heard from: they still fetch, or have waited for their turn for longer than the
    /// plan's `hold_s`. They may begin later, so the rollout is not done without them.
    #[serde(default)]
    pub overdue: u32,
    /// Of the lost, those that are out of space or cannot fetch or build the release.
    #[serde(default)]
    pub blocked: u32,
    /// Of the lost, those that wait for a window or for the end of a pin on their ring. It is not done without them.
    #[serde(default)]
    pub deferred: u32,
    /// Of the lost, those with a pin of their own.
    #[serde(default)]
    pub pinned: u32,
    /// Shut down in order during their trial or bake. As many as are good, or one, count as lost.
    #[serde(default)]
    pub left: u32,
    /// Of the good, those in the rings before the current one.
    #[serde(default)]
    pub earlier_good: u32,
    /// The same of the lost. They are not replaced.
    #[serde(default)]
    pub earlier_lost: u32,
    /// The same of the pinned.
    #[serde(skip)]
    pub earlier_pinned: u32,
    /// Of the lost in the current ring, those that have the release while an operator wants nothing to run there.
    #[serde(skip)]
    pub unstarted: u32,
    /// It is a rollback that failures do not hold.
    #[serde(skip)]
    pub accepts_failures: bool,
    /// Of the jurors that are members: how many are good, and how many are good or lost.
    #[serde(skip)]
    pub jurors: (u32, u32),
    /// The requests that the members of the current ring have served with it, up to the plan's `enough`.
    #[serde(default)]
    pub requests: u32,
    /// Members of the current ring whose trial is finding errors, or that have yet to say who is to blame.
    #[serde(default)]
    pub erring: u32,
    /// A member has failed with more requests than all others have passed with, and no machine is left to bring more.
    #[serde(default)]
    pub is_unrefuted: bool,
    /// Bad and doubtful nodes at which nothing more opens.
    pub hold_at: u32,
    /// Bad nodes at which it ends.
    pub stop_at: u32,
    /// Fresh jurors, this node among them.
    pub fresh_jurors: u32,
    /// When, on the juror's clock, time alone will next change the count.
    #[serde(skip)]
    pub next: Option<Span>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum MemberClass {
    /// Undecided.
    #[default]
    Open,
    /// Heard from, and waits for its turn.
    Waiting,
    /// Heard from, and has not begun for so long that another is opened in its place.
    Overdue,
    /// Out of space, or cannot fetch or build the release.
    Blocked,
    Good,
    Bad,
    /// Bad, unless its zone is out.
    Silent,
    Doubt,
    /// Doubtful while a rule is pending or fires.
    Suspect,
    /// Doubtful while a rule is not known.
    Unmeasured,
    Deferred,
    Pinned,
    /// Silent since it ended in order.
    Left,
    Lost,
}

impl MemberClass {
    /// Whether it has failed, or is about to.
    pub(super) fn is_failure(self) -> bool {
        matches!(self, Self::Bad | Self::Doubt | Self::Suspect)
    }

    /// While it cannot try again, its failure stands. Replaced like one that never began, it would let a bad release reach
    /// one machine after another.
    pub(super) fn before_retry(self) -> Self {
        match self {
            Self::Lost | Self::Overdue | Self::Blocked | Self::Deferred | Self::Pinned => Self::Doubt,
            other => other,
        }
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counts {
    pub(super) waiting: u32,
    pub(super) overdue: u32,
    pub(super) blocked: u32,
    pub(super) good: u32,
    pub(super) bad: u32,
    pub(super) silent: u32,
    pub(super) doubt: u32,
    pub(super) suspect: u32,
    pub(super) unmeasured: u32,
    pub(super) deferred: u32,
    pub(super) pinned: u32,
    pub(super) left: u32,
    pub(super) lost: u32,
}

impl Counts {
    /// Bad or doubtful.
    pub(super) fn failures(&self) -> u32 {
        self.bad + self.silent + self.doubt + self.suspect + self.unmeasured
    }

    pub(super) fn all_lost(&self) -> u32 {
        // A release that shuts machines down must not get one after the other.
        let replaced = self.left.min(self.good.max(1));
        self.lost + self.overdue + self.blocked + self.deferred + self.pinned + replaced + self.failures()
    }

    pub(super) fn exchange(&mut self, before: MemberClass, after: MemberClass) {
        self.of(before).into_iter().for_each(|count| *count -= 1);
        self.of(after).into_iter().for_each(|count| *count += 1);
    }

    fn of(&mut self, counted: MemberClass) -> Option<&mut u32> {
        match counted {
            MemberClass::Open => None,
            MemberClass::Waiting => Some(&mut self.waiting),
            MemberClass::Overdue => Some(&mut self.overdue),
            MemberClass::Blocked => Some(&mut self.blocked),
            MemberClass::Good => Some(&mut self.good),
            MemberClass::Bad => Some(&mut self.bad),
            MemberClass::Silent => Some(&mut self.silent),
            MemberClass::Doubt => Some(&mut self.doubt),
            MemberClass::Suspect => Some(&mut self.suspect),
            MemberClass::Unmeasured => Some(&mut self.unmeasured),
            MemberClass::Deferred => Some(&mut self.deferred),
            MemberClass::Pinned => Some(&mut self.pinned),
            MemberClass::Left => Some(&mut self.left),
            MemberClass::Lost => Some(&mut self.lost),
        }
    }
}
