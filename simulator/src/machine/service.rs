//! Models the probes that observe a service.

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::health::{Health, HealthNumbers, HealthReport};
use groundswell_protocol::trust::probe::Probe;

use crate::time::Moment;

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
    restarts: u32,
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
            restarts: 0,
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

    /// Returns a report if the process has ended since the last probe.
    pub fn record_restarts(&mut self, now: Moment, restarts: u32) -> Option<HealthReport> {
        if restarts <= self.restarts {
            return None;
        }
        self.restarts = restarts;
        self.passed_in_a_row = 0;
        self.verdict = Health::Unhealthy;
        Some(HealthReport { note: "its process has ended".to_owned(), ..self.report(now) })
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
                restarts: self.restarts,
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
