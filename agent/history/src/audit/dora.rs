//! The four DORA figures by component and month (UTC), from the audit log.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::trust::names::ComponentName;
use serde::Serialize;

use super::{Entry, Kind};

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Figures {
    pub component: ComponentName,
    /// `2027-01`.
    pub month: String,
    /// Releases that were done, without rollbacks.
    pub deployments: u32,
    /// The median from publishing to done.
    pub lead_time_ms: Option<u64>,
    /// Releases that were done, or stopped after machines were opened.
    pub changes: u32,
    /// Of those, the ones that were stopped, or rolled back later.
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

/// Takes entries in their order.
#[derive(Default)]
pub struct Dora {
    months: BTreeMap<(ComponentName, String), Month>,
    rollbacks: BTreeSet<RolloutId>,
    first_waves: BTreeMap<RolloutId, u64>,
    /// For each component, the month of the release that runs, and when its first wave was.
    running: BTreeMap<ComponentName, (String, Option<u64>)>,
}

fn month_of(unix_ms: u64) -> Option<String> {
    Some(jiff::Timestamp::from_millisecond(unix_ms.try_into().ok()?).ok()?.strftime("%Y-%m").to_string())
}

fn median(mut times: Vec<u64>) -> Option<u64> {
    times.sort_unstable();
    Some(times.get(times.len().checked_sub(1)? / 2)?.midpoint(times[times.len() / 2]))
}

impl Dora {
    pub fn add(&mut self, entry: &Entry) {
        let Some(rollout) = entry.rollout else { return };
        match entry.kind {
            Kind::Release if entry.rolls_back => drop(self.rollbacks.insert(rollout)),
            Kind::Wave => drop(self.first_waves.entry(rollout).or_insert(entry.unix_ms)),
            kind if kind.is_verdict() => drop(self.add_verdict(entry, rollout)),
            _ => {}
        }
    }

    fn add_verdict(&mut self, entry: &Entry, rollout: RolloutId) -> Option<()> {
        let first_wave = self.first_waves.remove(&rollout);
        let rolls_back = self.rollbacks.remove(&rollout);
        let component = entry.component.clone()?;
        let outcome = entry.outcome.as_ref()?;
        let name = month_of(entry.unix_ms).filter(|_| !entry.late)?;
        // None if the clock went back, or the agent learned of both moments at once.
        let since = |start: Option<u64>| entry.unix_ms.checked_sub(start?).filter(|ms| *ms > 0);
        let is_seen_live = since(outcome.began_unix_ms).is_some();
        let first_wave = first_wave.or(outcome.began_unix_ms).filter(|_| is_seen_live);
        match entry.kind {
            Kind::Done if rolls_back => {
                let (name, first_wave) = self.running.remove(&component)?;
                let month = self.months.get_mut(&(component, name))?;
                month.failures += 1;
                month.restore_times.extend(since(first_wave));
            }
            Kind::Done => {
                self.running.insert(component.clone(), (name.clone(), first_wave));
                let month = self.months.entry((component, name)).or_default();
                month.deployments += 1;
                month.changes += 1;
                month.lead_times.extend(since(outcome.began_unix_ms));
            }
            Kind::Stopped if outcome.open > 0 && !rolls_back => {
                let month = self.months.entry((component, name)).or_default();
                month.failures += 1;
                month.changes += 1;
                month.restore_times.extend(since(first_wave));
            }
            _ => {}
        }
        Some(())
    }

    pub fn finish(self) -> Vec<Figures> {
        let figures = |((component, name), month): ((ComponentName, String), Month)| Figures {
            component,
            month: name,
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
