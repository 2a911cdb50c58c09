//! What a service's own probes and its exits add to the verdict of the plan's probes, in a trial and after it.

use groundswell_protocol::facts::health::{Health, HealthReport};
use groundswell_running::health::{ONLY_THE_PROCESS, note};

/// Once a release is done nothing is undone for it, so a probe that allows more failures shows after this many.
const FAILURES_SHOWN: u32 = 3;

/// The latest reports of the definition's probes. One that has made no try yet has none.
#[derive(Debug, Default)]
pub(crate) struct OwnHealth {
    pub(crate) ready: Option<HealthReport>,
    pub(crate) live: Option<HealthReport>,
}

/// Returns whether the verdict may have changed.
pub(crate) fn update(latest: &mut Option<HealthReport>, mut report: HealthReport) -> bool {
    if report.numbers.passed == 0 && report.numbers.failed == 0 {
        return false;
    }
    let state = |report: &HealthReport| (report.health, report.numbers.failed_in_a_row > 0);
    // A restart begins the count anew, but only a success shows that it has helped.
    if report.numbers.failed_in_a_row > 0
        && latest.as_ref().is_some_and(|old| old.health == Health::Unhealthy)
    {
        report.health = Health::Unhealthy;
    }
    let before = latest.as_ref().map(state);
    Some(state(latest.insert(report))) != before
}

/// Makes the report no better than `health`.
pub(crate) fn worsen(report: &mut HealthReport, health: Health, why: &str) {
    if report.health == Health::Healthy || report.health == Health::Unknown && health == Health::Unhealthy {
        report.health = health;
        report.note = note(why);
    }
}

impl OwnHealth {
    /// A probe that fails, but not yet often enough, leaves the health open.
    pub(crate) fn judge(&self, report: &mut HealthReport, is_confirmed: bool) {
        let mut passing = Vec::new();
        for (name, own) in [("[ready]", &self.ready), ("[live]", &self.live)] {
            let Some(own) = own else { continue };
            let failures = own.numbers.failed_in_a_row;
            if failures == 0 && own.health != Health::Unhealthy {
                passing.push(name);
                continue;
            }
            let has_failed = own.health == Health::Unhealthy || is_confirmed && failures >= FAILURES_SHOWN;
            let health = if has_failed { Health::Unhealthy } else { Health::Unknown };
            worsen(report, health, &format!("its {name} probe fails: {}", own.note));
            report.numbers.failed = report.numbers.failed.saturating_add(own.numbers.failed);
            report.numbers.failed_in_a_row = report.numbers.failed_in_a_row.max(failures);
        }
        let own = match passing[..] {
            [one] => format!("its {one} probe passes"),
            [one, other] => format!("its {one} and {other} probes pass"),
            _ => return,
        };
        if report.health == Health::Healthy {
            report.note =
                if report.note == ONLY_THE_PROCESS { own } else { note(&format!("{}; {own}", report.note)) };
        }
    }
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::facts::health::HealthNumbers;

    use super::*;

    fn report(health: Health, failed_in_a_row: u32, note: &str) -> HealthReport {
        let numbers = HealthNumbers { passed: 1, failed_in_a_row, ..HealthNumbers::default() };
        HealthReport { health, numbers, note: note.to_owned() }
    }

    #[test]
    fn a_probe_that_fails_is_never_healthy_and_stays_failed_until_it_passes() {
        let mut own = OwnHealth::default();
        let mut after = |health, failures, is_confirmed| {
            update(&mut own.live, report(health, failures, "404"));
            let mut all = report(Health::Healthy, 0, ONLY_THE_PROCESS);
            own.judge(&mut all, is_confirmed);
            (all.health, all.note)
        };
        assert_eq!(after(Health::Healthy, 0, false), (Health::Healthy, "its [live] probe passes".to_owned()));
        assert_eq!(
            after(Health::Healthy, 1, true),
            (Health::Unknown, "its [live] probe fails: 404".to_owned())
        );
        assert_eq!(after(Health::Healthy, 3, false).0, Health::Unknown, "a trial allows what the probe does");
        assert_eq!(after(Health::Healthy, 3, true).0, Health::Unhealthy);
        assert_eq!(after(Health::Unhealthy, 10, false).0, Health::Unhealthy);
        assert_eq!(after(Health::Unknown, 1, false).0, Health::Unhealthy, "it was restarted");
        assert_eq!(after(Health::Healthy, 0, false).0, Health::Healthy);
    }
}
