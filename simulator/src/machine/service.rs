//! Models a service's real health and the probes that observe it.

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::health::{Health, HealthNumbers, HealthReport};
use groundswell_protocol::trust::probe::Probe;
use serde::{Deserialize, Serialize};

use crate::generator::mix;
use crate::scenario::notation::{Milliseconds, Permille, Written};
use crate::world::links::ClassName;
use crate::world::queue::Moment;

/// How a release behaves on the machines that run it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum HealthModel {
    #[default]
    Good,
    /// Fails this many milliseconds after each activation.
    FailsAfter(#[serde(with = "Written::<Milliseconds>")] u64),
    /// Fails immediately on a fixed subset of machines, given in permille.
    FailsOn(#[serde(with = "Written::<Permille>")] u32),
    /// Crashes the machine this many milliseconds after each activation or start. The machine reboots.
    CrashesHost(#[serde(with = "Written::<Milliseconds>")] u64),
    /// Fails immediately and corrupts state, so that older versions fail too.
    SpoilsState,
    /// Does not start: the switch fails and the previous version runs again.
    FailsAtBoot,
    /// Exhausts a resource between one and two times this many milliseconds after each start, depending on the machine.
    Leaks(#[serde(with = "Written::<Milliseconds>")] u64),
    /// Fails immediately on machines of this class only.
    FailsOnClass(ClassName),
    /// Fails immediately but passes its probes.
    Lies,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServiceCondition {
    pub works: bool,
    pub passes_probes: bool,
}

impl HealthModel {
    /// The service's condition on a machine, `milliseconds` after it started.
    pub fn condition(self, machine: u32, class: &str, milliseconds: u64) -> ServiceCondition {
        let works = match self {
            Self::Good | Self::CrashesHost(_) => true,
            Self::FailsAfter(after) => milliseconds < after,
            Self::FailsOn(permille) => mix(u64::from(machine)) % 1000 >= u64::from(permille),
            Self::Leaks(after) => milliseconds < after + mix(u64::from(machine) + 1) % after.max(1),
            Self::FailsOnClass(bad) => class != bad.as_str(),
            Self::SpoilsState | Self::FailsAtBoot | Self::Lies => false,
        };
        ServiceCondition { works, passes_probes: works || self == Self::Lies }
    }
}

/// The probe state of one component. Lost in a crash.
#[derive(Debug)]
pub struct Prober {
    /// Distinguishes this prober's events from those of earlier ones.
    pub serial: u64,
    /// The slot's tree when the probing began.
    pub tree: Digest,
    /// Milliseconds between probes.
    pub period: u64,
    probes: Vec<Probe>,
    since: Moment,
    passed: u32,
    failed: u32,
    failed_in_a_row: u32,
    passed_in_a_row: u32,
    verdict: Health,
    reported: Option<(Moment, Health)>,
}

/// Interval between reports while health is unchanged.
const REPORT_AGAIN_MILLISECONDS: u64 = 10_000;
/// Period for a component without probes: it is healthy when it runs.
const NO_PROBE_PERIOD: u64 = 1_000;

impl Prober {
    pub fn new(serial: u64, now: Moment, tree: Digest, probes: Vec<Probe>) -> Self {
        let period = probes.iter().map(|p| u64::from(p.period_ms)).min().unwrap_or(NO_PROBE_PERIOD);
        Self {
            serial,
            tree,
            period: period.max(1),
            probes,
            since: now,
            passed: 0,
            failed: 0,
            failed_in_a_row: 0,
            passed_in_a_row: 0,
            verdict: Health::Unknown,
            reported: None,
        }
    }

    pub fn first_probe_at(&self) -> Moment {
        let delay = self.probes.iter().map(|p| u64::from(p.initial_delay_ms)).max().unwrap_or(0);
        self.since.after_milliseconds(delay.max(50))
    }

    pub fn failed_in_a_row(&self) -> u32 {
        self.failed_in_a_row
    }

    /// Records one probe result. Returns a report if one is due.
    pub fn record_result(&mut self, now: Moment, works: bool) -> Option<HealthReport> {
        if works {
            self.passed += 1;
            self.passed_in_a_row += 1;
            self.failed_in_a_row = 0;
        } else {
            self.failed += 1;
            self.failed_in_a_row += 1;
            self.passed_in_a_row = 0;
        }
        let needed = |of: fn(&Probe) -> u32| self.probes.iter().map(of).max().unwrap_or(1).max(1);
        if self.failed_in_a_row >= needed(|p| p.failure_threshold) {
            self.verdict = Health::Unhealthy;
        } else if self.passed_in_a_row >= needed(|p| p.success_threshold) {
            self.verdict = Health::Healthy;
        }
        let due = self.reported.is_none_or(|(at, verdict)| {
            verdict != self.verdict || now.milliseconds_since(at) >= REPORT_AGAIN_MILLISECONDS
        });
        due.then(|| self.report(now))
    }

    fn report(&mut self, now: Moment) -> HealthReport {
        self.reported = Some((now, self.verdict));
        let after = now.milliseconds_since(self.since);
        HealthReport {
            health: self.verdict,
            numbers: HealthNumbers {
                passed: self.passed,
                failed: self.failed,
                failed_in_a_row: self.failed_in_a_row,
                restarts: 0,
                slowest_micros: 900,
                after_ms: u32::try_from(after).unwrap_or(u32::MAX),
            },
            note: match self.verdict {
                Health::Unhealthy => format!("GET /health answered 500 {} times", self.failed_in_a_row),
                Health::Healthy | Health::Unknown => String::new(),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_fails_where_and_when_its_model_specifies() {
        let works = |spec: HealthModel, machine, at| spec.condition(machine, "edge", at).works;
        assert!(works(HealthModel::Good, 1, u64::MAX));
        assert!(works(HealthModel::FailsAfter(5), 1, 4) && !works(HealthModel::FailsAfter(5), 1, 5));
        let class = |name| HealthModel::FailsOnClass(ClassName::new(name).expect("a good name"));
        assert!(!works(class("edge"), 1, 0) && works(class("server"), 1, 0));
        let bad = (0..1000).filter(|machine| !works(HealthModel::FailsOn(200), *machine, 0)).count();
        assert!((150..250).contains(&bad), "{bad}");
        let fails_at =
            |machine| (0..).find(|at| !works(HealthModel::Leaks(100), machine, *at)).expect("it leaks");
        let times: Vec<u64> = (0..50).map(fails_at).collect();
        assert!(times.iter().all(|at| (100..200).contains(at)) && times.iter().any(|at| *at != times[0]));
    }

    #[test]
    fn probes_match_real_health_unless_the_service_lies() {
        assert_eq!(
            HealthModel::Lies.condition(1, "", 0),
            ServiceCondition { works: false, passes_probes: true }
        );
        for spec in
            [HealthModel::Good, HealthModel::SpoilsState, HealthModel::FailsAfter(3), HealthModel::Leaks(9)]
        {
            for at in [0, 5, 50] {
                let ServiceCondition { works, passes_probes: shows_healthy } = spec.condition(3, "", at);
                assert_eq!(works, shows_healthy);
            }
        }
    }
}
