//! `failover` in `[state]`: when a standby takes over, and how much it may lose.

use std::time::Duration;

use groundswell_protocol::failover::{AFTER_MIN, LEASE, STANDBYS_MAX, Terms};
use groundswell_protocol::time::Span;
use groundswell_units::formatting::span;

use super::mistakes::{Mistake, bad_times, mistakes_if};
use super::{Definition, SwitchMode};

/// What the bound must leave for making a snapshot and sending it.
const SENDING_MIN: Duration = Duration::from_secs(10);
/// With four snapshots within the bound, one may fail and another be slow.
const SNAPSHOTS_WITHIN_BOUND: u32 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failover {
    pub after: Duration,
    pub lose_at_most: Duration,
}

impl Failover {
    pub(super) const DEFAULT_AFTER: Duration = Duration::from_secs(60);

    pub(super) fn snapshot_interval(self) -> Duration {
        self.lose_at_most / SNAPSHOTS_WITHIN_BOUND
    }
}

/// Why a failover could lose more than it may.
#[derive(Debug, thiserror::Error)]
enum RareSnapshots {
    #[error("failover needs scheduled snapshots: set `every` in [state]")]
    Unscheduled,
    #[error(
        "with a snapshot every {}, a failover can lose {}, since a copy must travel and a lease must end: raise \
         `lose_at_most`, or lower `every` in [state]",
        span(*every_ms), span(*loss_ms)
    )]
    TooRare { every_ms: u64, loss_ms: u64 },
}

fn to_span(time: Duration) -> Span {
    Span(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
}

impl Definition {
    pub fn failover(&self) -> Option<Terms> {
        let state = self.state.as_ref()?;
        let Failover { after, lose_at_most } = state.failover?;
        let standbys = usize::from(state.copies).min(STANDBYS_MAX);
        Some(Terms { after: to_span(after), lose_at_most: to_span(lose_at_most), standbys })
    }

    /// Says why its snapshots are too rare for a failover that may lose this much.
    fn check_loss_bound(&self, lose_at_most: Span) -> Result<(), RareSnapshots> {
        let Some(every) = self.snapshot_interval() else {
            return Err(RareSnapshots::Unscheduled);
        };
        let needed = to_span(every.saturating_add(SENDING_MIN)).0.saturating_add(LEASE.0);
        if needed <= lose_at_most.0 {
            return Ok(());
        }
        Err(RareSnapshots::TooRare { every_ms: to_span(every).0, loss_ms: needed })
    }

    pub(super) fn failover_mistakes(&self) -> Vec<Mistake> {
        const KEY: &str = "state.failover";
        let Some(state) = &self.state else { return Vec::new() };
        let Some(failover) = state.failover else { return Vec::new() };
        let has_several = self.is_on_each_machine || self.replica_rules().is_some_and(|rules| rules.max > 1);
        let mut found = bad_times(&[(KEY, Some(failover.after)), (KEY, Some(failover.lose_at_most))]);
        found.extend(mistakes_if(&[
            (to_span(failover.after) < AFTER_MIN, KEY, "`after` must be at least 30s, so that the owner has surely stopped"),
            (state.copies == 0, KEY, "`copies` is also the number of standbys, so it must be at least 1"),
            (has_several, KEY, "failover is for a service on one machine: write replicas = 1"),
            (self.is_exclusive, KEY, "failover allows only one writer already: remove `exclusive`"),
            (self.switch == Some(SwitchMode::Overlap), KEY, "with failover, versions do not overlap: remove `switch`"),
            (
                !self.has_process() || self.runs.existing_unit().is_some(),
                KEY,
                "failover needs a process that the agent can end with its lease: name it with `run` or `image`",
            ),
        ]));
        if let Err(why) = self.check_loss_bound(to_span(failover.lose_at_most)) {
            found.push((KEY.to_owned(), why.to_string()));
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(state: &str) -> Option<Definition> {
        Definition::parse(&format!("run = ['./db']\n[state]\n{state}")).ok()
    }

    #[test]
    fn one_line_sets_an_interval_that_meets_the_bound() {
        let definition = parse("failover = { after = '1m', lose_at_most = '2m' }").unwrap();
        assert_eq!(definition.snapshot_interval(), Some(Duration::from_secs(30)));
        assert_eq!(definition.failover().unwrap().standbys, 2);
        assert!(parse("failover.lose_at_most = '1m'\nevery = '30s'").is_some());
    }

    #[test]
    fn a_promise_that_cannot_be_kept_is_refused() {
        for rest in ["every = '31s'", "every = '0s'", "copies = 0", "failover.after = '29s'"] {
            assert!(parse(&format!("failover.lose_at_most = '1m'\n{rest}")).is_none(), "{rest}");
        }
        assert!(parse("failover.after = '1m'").is_none());
    }
}
