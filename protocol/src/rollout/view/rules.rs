//! How the state of a member's rules enters its class.
//!
//! A member whose stop rule is pending counts as doubtful at once. So another is opened beside it, and the two failures
//! that a stop needs take the rule's time once, not twice.

use super::{MemberClass, View, ViewContext};
use crate::measure::reading::Standing;
use crate::time::Span;

impl View {
    /// Call with each vote of the member.
    pub fn record_standing(&mut self, rank: u32, standing: Standing) {
        match standing {
            Standing::Clear => self.standings.remove(&rank),
            _ => self.standings.insert(rank, standing),
        };
    }
}

/// When a member whose rules are still not clear is replaced.
pub(super) fn patience_ends(context: &ViewContext<'_>, bake_ends: Span) -> Span {
    let period = context.roster.bearable(context.plan.report_period());
    Span(bake_ends.0.saturating_add(context.plan.trial_time().max(period.times(3)).0))
}

impl Standing {
    pub(super) fn before_bake(self, is_overdue: bool) -> MemberClass {
        match self {
            Self::MayFail | Self::Firing => MemberClass::Suspect,
            Self::MayHold if is_overdue => MemberClass::Suspect,
            Self::NotKnown if is_overdue => MemberClass::Unmeasured,
            _ => MemberClass::Open,
        }
    }

    /// In a large wave some value is always beyond its limit for a moment, so only a rule that fires undoes a bake.
    pub(super) fn after_bake(self) -> MemberClass {
        if self == Self::Firing { MemberClass::Suspect } else { MemberClass::Good }
    }
}
