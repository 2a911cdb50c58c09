//! Decides whether something other than the upgrade explains a harm (L14). No IO: `steps` asks the other machines.
//!
//! Only a turn that was under way when the harm began can explain it. So a real harm counts at most one turn later,
//! however closely the turns follow each other.

use std::collections::BTreeSet;
use std::time::Duration;

use groundswell_protocol::identity::NodeId;
use tokio::time::Instant;

use crate::jobs::Circumstances;

const ASK_EVERY: Duration = Duration::from_secs(3);
/// Other machines may notice the same outage so much later.
const SECOND_LOOK_WITHIN: Duration = Duration::from_secs(5);
/// Errors stay in the figures after their cause has gone, and a service may have to start again.
const AFTERMATH: Duration = Duration::from_secs(60);
/// A trouble of another machine that began so much earlier is not the same.
const SAME_ONSET_WITHIN: Duration = Duration::from_secs(180);
/// A harm that returns sooner is still the same.
const OVER_AFTER: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Cause {
    #[error("that began during another machine's turn")]
    OtherTurn,
    #[error("machines without the upgrade have that too")]
    AlsoWithoutUpgrade,
}

/// What is known of the present harm.
#[derive(Default)]
pub(super) struct Alibi(Option<Case>);

struct Case {
    began: Instant,
    seen_at: Instant,
    asked_at: Instant,
    /// The machines whose turn it was when it began.
    suspects: BTreeSet<NodeId>,
    /// Its latest explanation, and when that was found.
    cause: Option<(Cause, Instant)>,
}

impl Alibi {
    /// Notes that there is a harm.
    pub(super) fn note_harm(&mut self, now: Instant) {
        if let Some(case) = &mut self.0 {
            case.seen_at = now;
        }
    }

    pub(super) fn note_health(&mut self, now: Instant) {
        self.0.take_if(|case| now >= case.seen_at + OVER_AFTER);
    }

    pub(super) fn is_inquiry_due(&self, now: Instant) -> bool {
        self.0.as_ref().is_none_or(|case| now >= case.asked_at + ASK_EVERY)
    }

    pub(super) fn learn(&mut self, found: &Circumstances, now: Instant) {
        let case = self.0.get_or_insert_with(|| Case {
            began: now,
            seen_at: now,
            asked_at: now,
            suspects: found.turns.clone(),
            // A machine that is on trial by now may just have been down.
            cause: (!found.turns.is_empty()).then_some((Cause::OtherTurn, now)),
        });
        case.asked_at = now;
        let age_max = now.duration_since(case.began) + SAME_ONSET_WITHIN;
        if !case.suspects.is_disjoint(&found.down) {
            case.cause = Some((Cause::OtherTurn, now));
        } else if found.troubled_without_upgrade.is_some_and(|age| age <= age_max) {
            case.cause = Some((Cause::AlsoWithoutUpgrade, now));
        }
    }

    pub(super) fn cause(&self, now: Instant) -> Option<Cause> {
        let (cause, found_at) = self.0.as_ref()?.cause?;
        (now < found_at + AFTERMATH).then_some(cause)
    }

    /// Whether the harm may be put down to the upgrade.
    pub(super) fn is_lacking(&self, now: Instant) -> bool {
        let has_looked_twice =
            self.0.as_ref().is_some_and(|case| case.asked_at >= case.began + SECOND_LOOK_WITHIN);
        has_looked_twice && self.cause(now).is_none()
    }
}

#[cfg(test)]
mod tests {
    use groundswell_release::sample::node;

    use super::*;

    /// Returns after how many seconds a lasting harm is blamed on the upgrade, if that is within an hour.
    fn blamed_after(circumstances_at: impl Fn(u64) -> Circumstances) -> Option<u64> {
        let began = Instant::now();
        let mut alibi = Alibi::default();
        (0..3_600).find(|second| {
            let now = began + Duration::from_secs(*second);
            alibi.note_harm(now);
            if alibi.is_inquiry_due(now) {
                alibi.learn(&circumstances_at(*second), now);
            }
            alibi.is_lacking(now)
        })
    }

    fn turn(number: u8, is_down: bool) -> Circumstances {
        let turns = BTreeSet::from([node(number)]);
        let down = if is_down { turns.clone() } else { BTreeSet::new() };
        Circumstances { turns, down, troubled_without_upgrade: None }
    }

    #[test]
    fn a_harm_that_nothing_else_explains_counts_within_seconds() {
        assert_eq!(blamed_after(|_| Circumstances::default()), Some(6));
    }

    #[test]
    fn a_harm_counts_only_if_it_outlasts_the_turn_in_which_it_began() {
        assert_eq!(blamed_after(|_| turn(2, true)), None);
        assert_eq!(blamed_after(|second| turn(2, second <= 300)), Some(360));
        assert_eq!(
            blamed_after(|_| turn(2, false)),
            Some(60),
            "two canaries do not excuse each other for long"
        );
    }

    #[test]
    fn later_turns_explain_nothing() {
        assert_eq!(blamed_after(|second| turn(if second <= 30 { 2 } else { 3 }, true)), Some(90));
    }

    #[test]
    fn only_a_new_trouble_of_a_machine_without_the_upgrade_explains_it() {
        let troubled = |age_s: Option<u64>| Circumstances {
            troubled_without_upgrade: age_s.map(Duration::from_secs),
            ..Circumstances::default()
        };
        assert_eq!(blamed_after(|second| troubled(second.checked_sub(4))), None);
        assert_eq!(blamed_after(|second| troubled((second <= 30).then_some(second))), Some(90));
        assert_eq!(blamed_after(|second| troubled(Some(second + 86_400))), Some(6));
    }
}
