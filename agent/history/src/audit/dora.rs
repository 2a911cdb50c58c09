//! The four DORA figures by component and month (UTC), from the audit log.
//!
//! They are the usual measures of software delivery: deployments, lead time, change failure rate and time to restore.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::trust::names::ComponentName;
use serde::Serialize;

use super::{Entry, Kind};

/// The figures of one component in one month.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Figures {
    pub component: ComponentName,
    /// The month, such as `2027-01`.
    pub month: String,
    /// Releases that were done, without rollbacks.
    pub deployments: u32,
    /// The median from publishing to done.
    pub lead_time_ms: Option<u64>,
    /// Releases that were done, or stopped after machines were opened.
    pub changes: u32,
    /// The changes that were stopped, or rolled back later.
    pub failures: u32,
    pub change_failure_rate: f64,
    /// The median from a failed release's first wave to its stop, or to the end of its rollback.
    pub time_to_restore_ms: Option<u64>,
}

#[derive(Default)]
struct Month {
    deployments: u32,
    changes: u32,
    failures: u32,
    lead_times: Vec<u64>,
    restore_times: Vec<u64>,
}

/// Adds up the figures from a log's entries, which must come in their order.
#[derive(Default)]
pub struct Dora {
    months: BTreeMap<(ComponentName, String), Month>,
    rollbacks: BTreeSet<RolloutId>,
    /// When each unfinished rollout opened its first wave, in Unix milliseconds.
    first_waves: BTreeMap<RolloutId, u64>,
    /// The releases that were done, and have not counted as failures.
    deployments: BTreeMap<RolloutId, Deployment>,
    /// The release of each component that a rollback would count against.
    running: BTreeMap<ComponentName, RolloutId>,
}

/// A release that was done.
struct Deployment {
    month: String,
    first_wave: Option<u64>,
}

fn month_of(unix_ms: u64) -> Option<String> {
    let time = jiff::Timestamp::from_millisecond(unix_ms.try_into().ok()?).ok()?;
    Some(time.strftime("%Y-%m").to_string())
}

fn median(mut times: Vec<u64>) -> Option<u64> {
    if times.is_empty() {
        return None;
    }
    times.sort_unstable();
    let lower = times[(times.len() - 1) / 2];
    let upper = times[times.len() / 2];
    Some(lower.midpoint(upper))
}

impl Dora {
    pub fn add(&mut self, entry: &Entry) {
        let Some(rollout) = entry.rollout else { return };
        match entry.kind {
            Kind::Release if entry.rolls_back => {
                self.rollbacks.insert(rollout);
            }
            Kind::Wave => {
                self.first_waves.entry(rollout).or_insert(entry.unix_ms);
            }
            kind if kind.is_verdict() => self.add_verdict(entry, rollout),
            _ => {}
        }
    }

    /// Counts the end of a rollout, unless its time is unknown.
    fn add_verdict(&mut self, entry: &Entry, rollout: RolloutId) {
        let first_wave = self.first_waves.remove(&rollout);
        let rolls_back = self.rollbacks.remove(&rollout);
        if entry.late {
            return;
        }
        let Some(component) = entry.component.clone() else { return };
        let Some(outcome) = &entry.outcome else { return };
        let Some(month_name) = month_of(entry.unix_ms) else { return };

        // None if the clock went back, or the agent learned of both moments at once.
        let since = |start: Option<u64>| entry.unix_ms.checked_sub(start?).filter(|ms| *ms > 0);
        let is_seen_live = since(outcome.began_unix_ms).is_some();
        let first_wave = if is_seen_live { first_wave.or(outcome.began_unix_ms) } else { None };

        // A rollback undoes the running release, and a recall is the second verdict on a done one.
        let undone = match entry.kind {
            Kind::Done if rolls_back => self.running.remove(&component),
            Kind::Stopped => Some(rollout),
            _ => None,
        };
        if let Some(failed) = undone.and_then(|id| self.deployments.remove(&id)) {
            let month = self.months.entry((component, failed.month)).or_default();
            month.failures += 1;
            month.restore_times.extend(since(failed.first_wave));
            return;
        }

        match entry.kind {
            Kind::Done if !rolls_back => {
                self.running.insert(component.clone(), rollout);
                self.deployments.insert(rollout, Deployment { month: month_name.clone(), first_wave });
                let month = self.months.entry((component, month_name)).or_default();
                month.deployments += 1;
                month.changes += 1;
                month.lead_times.extend(since(outcome.began_unix_ms));
            }
            Kind::Stopped if outcome.open > 0 && !rolls_back => {
                let month = self.months.entry((component, month_name)).or_default();
                month.failures += 1;
                month.changes += 1;
                month.restore_times.extend(since(first_wave));
            }
            _ => {}
        }
    }

    pub fn finish(self) -> Vec<Figures> {
        let figures = |((component, month_name), month): ((ComponentName, String), Month)| Figures {
            component,
            month: month_name,
            deployments: month.deployments,
            lead_time_ms: median(month.lead_times),
            changes: month.changes,
            failures: month.failures,
            change_failure_rate: f64::from(month.failures) / f64::from(month.changes),
            time_to_restore_ms: median(month.restore_times),
        };
        self.months.into_iter().map(figures).collect()
    }
}

impl Figures {
    pub const HEADINGS: [&str; 6] =
        ["Component", "Month", "Deployments", "Lead time", "Change failure rate", "Time to restore"];

    /// Returns a row of the table under [`Self::HEADINGS`].
    pub fn cells(&self) -> [String; 6] {
        let time = |ms: Option<u64>| ms.map_or_else(|| "-".to_owned(), groundswell_units::formatting::span);
        [
            self.component.to_string(),
            self.month.clone(),
            self.deployments.to_string(),
            time(self.lead_time_ms),
            format!("{:.0} % ({} of {})", self.change_failure_rate * 100.0, self.failures, self.changes),
            time(self.time_to_restore_ms),
        ]
    }
}

#[cfg(test)]
mod tests {
    use groundswell_api::rollouts::RolloutRecord;
    use groundswell_protocol::node::record::Ending;
    use groundswell_release::sample;

    use super::*;

    #[test]
    fn a_recalled_release_is_one_change_that_has_failed() {
        let done = RolloutRecord {
            began_unix_ms: Some(1_000),
            ended_unix_ms: Some(2_000),
            ending: Some(Ending::Done),
            open: 12,
            ..RolloutRecord::of(&sample::rollout("web", 2))
        };
        let recalled = RolloutRecord {
            ended_unix_ms: Some(61_000),
            ending: Some(Ending::Stopped),
            is_recalled: true,
            ..done.clone()
        };
        let mut dora = Dora::default();
        for record in [done, recalled] {
            dora.add(&Entry::of_verdict(&record).unwrap());
        }
        let [figures] = &dora.finish()[..] else { panic!("one month") };
        assert_eq!((figures.changes, figures.failures, figures.time_to_restore_ms), (1, 1, Some(60_000)));
    }
}
