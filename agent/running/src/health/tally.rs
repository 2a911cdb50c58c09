//! Derives health from consecutive probe successes and failures. No clock, no IO.

use groundswell_protocol::facts::health::Health;
use groundswell_protocol::trust::probe::{Probe, ProbeAction};

/// One probe's results so far.
#[derive(Clone, Debug)]
pub(super) struct Tally {
    is_process_probe: bool,
    success_threshold: u32,
    failure_threshold: u32,
    successes: u32,
    failures: u32,
    health: Health,
    /// The reason for the last failure.
    failure: String,
    /// The remark that came with the last success.
    remark: Option<String>,
}

impl Tally {
    pub(super) fn new(probe: &Probe) -> Self {
        Self {
            is_process_probe: probe.action == ProbeAction::Process,
            success_threshold: probe.success_threshold,
            failure_threshold: probe.failure_threshold,
            successes: 0,
            failures: 0,
            health: Health::Unknown,
            failure: String::new(),
            remark: None,
        }
    }

    pub(super) fn succeeded(&mut self, remark: Option<String>) {
        self.remark = remark;
        self.failures = 0;
        self.successes = self.successes.saturating_add(1);
        if self.successes >= self.success_threshold {
            self.health = Health::Healthy;
        }
    }

    pub(super) fn failed(&mut self, why: String) {
        self.successes = 0;
        self.failures = self.failures.saturating_add(1);
        self.failure = why;
        if self.failures >= self.failure_threshold {
            self.health = Health::Unhealthy;
        }
    }

    pub(super) fn failures_in_a_row(&self) -> u32 {
        self.failures
    }

    fn describe_failure(&self) -> String {
        match self.failures {
            // Passing again, but not often enough yet.
            0 => {
                format!("{}; {} of {} successes since", self.failure, self.successes, self.success_threshold)
            }
            1 => self.failure.clone(),
            // A process probe's reason counts restarts, and a second number would be taken for the exits.
            _ if self.is_process_probe => self.failure.clone(),
            failures => format!("{}, {failures} times in a row", self.failure),
        }
    }
}

/// The worst health of all probes; `Unknown` is worse than `Healthy`.
pub(super) fn overall_health(tallies: &[Tally]) -> Health {
    let any_is = |health| tallies.iter().any(|tally| tally.health == health);
    if any_is(Health::Unhealthy) {
        Health::Unhealthy
    } else if any_is(Health::Unknown) {
        Health::Unknown
    } else {
        Health::Healthy
    }
}

/// Describes the overall health.
pub(super) fn explanation(tallies: &[Tally]) -> String {
    if let Some(failing) = tallies.iter().find(|tally| tally.health == Health::Unhealthy) {
        return failing.describe_failure();
    }
    if let Some(shaky) = tallies.iter().find(|tally| tally.failures > 0) {
        return shaky.describe_failure();
    }
    let passing = tallies.iter().filter(|tally| tally.health == Health::Healthy).count();
    let summary = match (passing, tallies.len()) {
        (_, 0) => "there is nothing to probe".to_owned(),
        (1, 1) if tallies[0].is_process_probe => "the process runs, and nothing else is probed".to_owned(),
        (1, 1) => "the probe passes".to_owned(),
        (passing, total) => format!("{passing} of {total} probes pass"),
    };
    match tallies.iter().find_map(|tally| tally.remark.as_ref()) {
        Some(remark) => format!("{summary}; {remark}"),
        None => summary,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn tally(success_threshold: u32, failure_threshold: u32) -> Tally {
        Tally::new(&Probe {
            success_threshold,
            failure_threshold,
            ..Probe::new(ProbeAction::Tcp { port: 0 })
        })
    }

    fn fail(tally: &mut Tally) {
        tally.failed("GET /health answered 500".to_owned());
    }

    #[test]
    fn checks_of_a_process_are_not_counted_beside_its_restarts() {
        let mut one = Tally::new(&Probe::new(ProbeAction::Process));
        (0..3).for_each(|_| one.failed("the process ended, restart 9".to_owned()));
        assert_eq!(one.describe_failure(), "the process ended, restart 9");
    }

    #[test]
    fn thresholds_count_consecutive_results() {
        let mut one = tally(2, 3);
        for _ in 0..2 {
            fail(&mut one);
            fail(&mut one);
            one.succeeded(None);
        }
        assert_eq!(one.health, Health::Unknown, "neither two successes nor three failures in a row");
        one.succeeded(None);
        assert_eq!(one.health, Health::Healthy);
        fail(&mut one);
        fail(&mut one);
        assert_eq!(one.health, Health::Healthy);
        fail(&mut one);
        assert_eq!(one.health, Health::Unhealthy);
        assert_eq!(one.describe_failure(), "GET /health answered 500, 3 times in a row");
        one.succeeded(None);
        assert_eq!(one.health, Health::Unhealthy);
        assert_eq!(one.describe_failure(), "GET /health answered 500; 1 of 2 successes since");
    }

    #[test]
    fn one_failing_probe_outweighs_all_others() {
        let mut good = tally(1, 1);
        let mut bad = tally(1, 1);
        let unknown = tally(1, 1);
        good.succeeded(None);
        fail(&mut bad);
        assert_eq!(overall_health(&[good.clone(), unknown.clone(), bad.clone()]), Health::Unhealthy);
        assert_eq!(explanation(&[good.clone(), unknown.clone(), bad]), "GET /health answered 500");
        assert_eq!(overall_health(&[good.clone(), unknown.clone()]), Health::Unknown);
        assert_eq!(explanation(&[good.clone(), unknown]), "1 of 2 probes pass");
        assert_eq!(overall_health(&[good.clone(), good.clone()]), Health::Healthy);
        assert_eq!(overall_health(&[]), Health::Healthy);
    }

    proptest! {
        #[test]
        fn health_follows_the_last_streak_that_reached_its_threshold(
            success in 1_u32..4, failure in 1_u32..4, tries in proptest::collection::vec(any::<bool>(), 0..40)
        ) {
            let mut tally = tally(success, failure);
            let mut expected = Health::Unknown;
            for end in 1..=tries.len() {
                let last = tries[end - 1];
                let run = tries[..end].iter().rev().take_while(|one| **one == last).count();
                let needed = if last { success } else { failure };
                if run >= usize::try_from(needed).expect("small") {
                    expected = if last { Health::Healthy } else { Health::Unhealthy };
                }
                if last { tally.succeeded(None) } else { fail(&mut tally) }
                prop_assert_eq!(tally.health, expected);
            }
        }
    }
}
