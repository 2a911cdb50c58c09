//! Adds the results of a service's own `[ready]` and `[live]` probes to the verdict of the plan's probes, in a trial
//! and after it. No IO: `probes` runs them all.

use groundswell_protocol::facts::health::{Health, HealthReport};
use groundswell_running::health::note;

/// Once a release is done nothing is undone for it, so a probe that allows more failures shows after this many.
const FAILURES_SHOWN: u32 = 3;

/// The latest reports of the definition's probes. One that has made no try yet has none.
#[derive(Debug, Default)]
pub(crate) struct OwnHealth {
    pub(crate) ready: Option<HealthReport>,
    pub(crate) live: Option<HealthReport>,
}

/// What [`OwnHealth::judge`] must know beside the report.
#[derive(Clone, Copy)]
pub(crate) struct ReportContext {
    /// The version's rollout is complete, and no trial is under way.
    pub(crate) is_confirmed: bool,
    /// The plan's probes check no more than that the process runs.
    pub(crate) probes_only_the_process: bool,
}

/// Stores a probe's report as its `latest`. Returns whether the verdict may have changed.
pub(crate) fn update(latest: &mut Option<HealthReport>, mut report: HealthReport) -> bool {
    let has_tried = report.numbers.passed > 0 || report.numbers.failed > 0;
    if !has_tried {
        return false;
    }

    // A restart begins the count anew, but only a success shows that it has helped.
    let was_unhealthy = latest.as_ref().is_some_and(|old| old.health == Health::Unhealthy);
    if was_unhealthy && last_try_failed(&report) {
        report.health = Health::Unhealthy;
    }

    let has_changed = match latest {
        Some(old) => old.health != report.health || last_try_failed(old) != last_try_failed(&report),
        None => true,
    };
    *latest = Some(report);
    has_changed
}

fn last_try_failed(report: &HealthReport) -> bool {
    report.numbers.failed_in_a_row > 0
}

/// Makes the report no better than `health`.
pub(crate) fn worsen(report: &mut HealthReport, health: Health, why: &str) {
    if report.health == Health::Healthy || (report.health == Health::Unknown && health == Health::Unhealthy) {
        report.health = health;
        report.note = note(why);
    }
}

impl OwnHealth {
    /// Adds these results to `report`, which is from the plan's probes. A probe that fails, but not yet often enough,
    /// makes the health unknown.
    pub(crate) fn judge(&self, report: &mut HealthReport, context: ReportContext) {
        let mut passing = Vec::new();
        for (name, latest) in [("[ready]", &self.ready), ("[live]", &self.live)] {
            let Some(latest) = latest else { continue };
            let failures = latest.numbers.failed_in_a_row;
            if failures == 0 && latest.health != Health::Unhealthy {
                passing.push(name);
                continue;
            }

            let has_failed =
                latest.health == Health::Unhealthy || (context.is_confirmed && failures >= FAILURES_SHOWN);
            let health = if has_failed { Health::Unhealthy } else { Health::Unknown };
            worsen(report, health, &format!("its {name} probe fails: {}", latest.note));
            report.numbers.failed = report.numbers.failed.saturating_add(latest.numbers.failed);
            report.numbers.failed_in_a_row = report.numbers.failed_in_a_row.max(failures);
        }

        if report.health == Health::Healthy {
            note_passing_probes(report, &passing, context);
        }
    }
}

fn note_passing_probes(report: &mut HealthReport, names: &[&str], context: ReportContext) {
    let passing = match names {
        [name] => format!("its {name} probe passes"),
        [first, second] => format!("its {first} and {second} probes pass"),
        _ => return,
    };
    if context.probes_only_the_process && !last_try_failed(report) {
        // The note so far claims that nothing but the process is probed, which is not true here.
        report.note = passing;
    } else {
        report.note = note(&format!("{}; {passing}", report.note));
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
    fn passing_probes_replace_only_the_note_of_a_process_probe_that_passes() {
        let own = OwnHealth { ready: None, live: Some(report(Health::Healthy, 0, "")) };
        for (probes_only_the_process, failures, expected) in [
            (true, 0, "its [live] probe passes"),
            (true, 1, "plan; its [live] probe passes"),
            (false, 0, "plan; its [live] probe passes"),
        ] {
            let mut judged = report(Health::Healthy, failures, "plan");
            own.judge(&mut judged, ReportContext { is_confirmed: false, probes_only_the_process });
            assert_eq!(judged.note, expected);
        }
    }

    #[test]
    fn a_probe_that_fails_is_never_healthy_and_stays_failed_until_it_passes() {
        let mut own = OwnHealth::default();
        let mut after = |health, failures, is_confirmed| {
            update(&mut own.live, report(health, failures, "404"));
            let mut all = report(Health::Healthy, 0, "the process runs");
            own.judge(&mut all, ReportContext { is_confirmed, probes_only_the_process: true });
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
