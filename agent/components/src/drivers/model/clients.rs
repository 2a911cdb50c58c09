//! Remembers what a model's clients have got lately, and compares a version on trial with that. No IO.
//!
//! The core judges errors, refusals and waits, as for any service. This adds what only generated text has.

use std::ops::Range;
use std::time::Duration;

use groundswell_protocol::measure::traffic::UNANSWERED_AFTER;
use groundswell_proxy::control::{Report, Route};
use groundswell_proxy::figures::Figures;
use tokio::time::Instant;

use super::comparison::{Conditions, find_decline, overlong_tokens};

/// A sample has at least this many answers, and lasts at least this long.
const SAMPLE_ANSWERS: u64 = 5;
const SAMPLE_TIME: Duration = Duration::from_secs(3);
/// How many samples of each version a verdict needs.
const SAMPLES_MIN: usize = 3;
const SAMPLES_KEPT: usize = 64;
/// How long one bad sample keeps a trial from passing.
const DOUBT_TIME: Duration = Duration::from_secs(10);
/// How long a trial waits for its first sample, however brief it is meant to be.
const FIRST_SAMPLE_WAIT_MAX: Duration = Duration::from_secs(10);
const LATELY: Duration = Duration::from_secs(15 * 60);

#[derive(Default)]
struct Samples {
    full: Vec<Figures>,
    open: Figures,
    opened_at: Option<Instant>,
}

impl Samples {
    /// Returns whether the round has completed a sample.
    fn add(&mut self, round: &Figures, now: Instant) -> bool {
        self.open.merge(round);
        let opened_at = *self.opened_at.get_or_insert(now);
        if self.open.answers() < SAMPLE_ANSWERS || now < opened_at + SAMPLE_TIME {
            return false;
        }
        if self.full.len() == SAMPLES_KEPT {
            self.full.remove(0);
        }
        self.full.push(std::mem::take(&mut self.open));
        self.opened_at = Some(now);
        true
    }
}

#[derive(Default)]
struct Trial {
    is_compared: bool,
    samples: Samples,
    first_sample_wait: Duration,
    /// It has answered a client, or its validation.
    has_answered: bool,
    has_waiting_clients: bool,
    /// When clients were first and last seen to wait, since any of them got an answer.
    stall: Option<Range<Instant>>,
    doubted_until: Option<Instant>,
    failure: Option<String>,
}

impl Trial {
    /// Whether its first sample may yet come.
    fn awaits_first_sample(&self, now: Instant) -> bool {
        let is_time_left = self.samples.opened_at.is_none_or(|at| now < at + self.first_sample_wait);
        self.samples.full.is_empty() && is_time_left
    }

    fn follow_stall(&mut self, round: &Report, now: Instant) {
        // Clients that give up and try again leave gaps.
        let have_clients_left = self.stall.as_ref().is_some_and(|stall| now > stall.end + DOUBT_TIME);
        if round.for_model().requests > 0 || have_clients_left {
            self.stall = None;
        } else if round.waiting > 0 {
            self.stall.get_or_insert(now..now).end = now;
        }
    }
}

#[derive(Default)]
pub(super) struct Clients {
    /// All but the trial are of versions that have passed their trial.
    usual: Samples,
    answered_at: Option<Instant>,
    answered_quickly_at: Option<Instant>,
    /// The longest mean wait in any round lately.
    longest_wait: Duration,
    longest_wait_at: Option<Instant>,
    trial: Trial,
}

fn is_lately(at: Option<Instant>, now: Instant) -> bool {
    at.is_some_and(|at| now < at + LATELY)
}

impl Clients {
    /// `trial_time` is that of a full trial, which fails if it has no verdict for long.
    pub(super) fn begin_trial(&mut self, is_compared: bool, is_validated: bool, trial_time: Duration) {
        let first_sample_wait = FIRST_SAMPLE_WAIT_MAX.min(trial_time / 2);
        self.trial = Trial { is_compared, first_sample_wait, has_answered: is_validated, ..Trial::default() };
        if !is_compared {
            // It is meant to differ, and its successor will be like it.
            self.usual = Samples::default();
        }
    }

    pub(super) fn end_trial(&mut self) {
        self.trial = Trial::default();
    }

    pub(super) fn were_seen_lately(&self, now: Instant) -> bool {
        is_lately(self.answered_at, now)
    }

    /// Returns the route that tells the current version's proxies what is usual.
    pub(super) fn route(&self, is_on_trial: bool, now: Instant) -> Route {
        let mut route =
            Route { answers_quickly: is_lately(self.answered_quickly_at, now), ..Route::default() };
        if is_on_trial && self.trial.is_compared {
            route.overlong_tokens = overlong_tokens(&self.usual.full);
        }
        route
    }

    /// Takes in a round of a version that is not on trial.
    pub(super) fn add_usual(&mut self, round: &Report, now: Instant) {
        self.usual.add(&round.served.generated, now);
        let served = round.for_model();
        if served.requests <= served.errors {
            return;
        }
        self.answered_at = Some(now);
        let wait = Duration::from_micros(served.microseconds.unsigned_abs() / served.requests);
        if wait < Duration::from_millis(UNANSWERED_AFTER.0) {
            self.answered_quickly_at = Some(now);
        }
        if wait > self.longest_wait || !is_lately(self.longest_wait_at, now) {
            self.longest_wait = wait;
            self.longest_wait_at = Some(now);
        }
    }

    /// Takes in a round of the version on trial. Returns why it has failed, the first time that this is known.
    pub(super) fn add_tried(&mut self, round: &Report, now: Instant) -> Option<String> {
        let trial = &mut self.trial;
        trial.has_answered |= round.for_model().requests > 0;
        trial.has_waiting_clients = round.waiting > 0;
        trial.follow_stall(round, now);
        let has_new_sample = trial.samples.add(&round.served.generated, now);
        if !has_new_sample
            || !trial.is_compared
            || trial.failure.is_some()
            || self.usual.full.len() < SAMPLES_MIN
        {
            return None;
        }

        let decline_in_last = |count: usize| {
            let latest = trial.samples.full.rchunks_exact(count).next()?;
            find_decline(latest, &self.usual.full, Conditions::ApartWithClients)
        };
        trial.doubted_until = decline_in_last(1).map(|_| now + DOUBT_TIME);
        trial.failure = decline_in_last(SAMPLES_MIN);
        trial.failure.clone()
    }

    pub(super) fn failure(&self) -> Option<String> {
        self.trial.failure.clone()
    }

    /// Says why the trial must not pass yet.
    pub(super) fn doubt(&self, now: Instant) -> Option<&'static str> {
        if self.trial.doubted_until.is_some_and(|until| now < until) {
            return Some("its latest answers are unlike the old version's");
        }
        let has_usual = self.usual.full.len() >= SAMPLES_MIN && self.were_seen_lately(now);
        if has_usual && self.trial.awaits_first_sample(now) {
            // The canary cannot show that it generates as well on this machine's hardware.
            return Some("its answers are yet to be compared with the old version's");
        }
        if self.trial.is_compared
            && self.were_seen_lately(now)
            && let Some(stall) = &self.trial.stall
            && stall.end - stall.start > self.longest_wait
        {
            return Some("its clients wait longer than the old version's did, and none gets an answer");
        }
        if self.trial.has_waiting_clients && !self.trial.has_answered && !self.were_seen_lately(now) {
            return Some("it has answered no client yet; if it is that slow, give [model] a `validation`");
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use groundswell_proxy::figures::Mean;

    use super::*;

    const TRIAL_TIME: Duration = Duration::from_secs(30);

    fn round(gap_ms: u64) -> Report {
        let mut report = Report::default();
        report.served.generated.first_token = Mean { sum: 0, count: SAMPLE_ANSWERS };
        report.served.generated.token_gap = Mean { sum: gap_ms * 1_000, count: 1 };
        report
    }

    #[test]
    fn a_burst_of_slow_answers_holds_a_trial_and_lasting_ones_fail_it() {
        let mut clients = Clients::default();
        let mut now = Instant::now();
        for _ in 0..5 {
            now += SAMPLE_TIME;
            clients.add_usual(&round(20), now);
        }
        clients.begin_trial(true, true, TRIAL_TIME);
        for gap_ms in [20, 20, 500, 500, 20, 500, 500] {
            now += SAMPLE_TIME;
            assert_eq!(clients.add_tried(&round(gap_ms), now), None);
            assert_eq!(clients.doubt(now).is_some(), gap_ms > 20);
        }
        assert!(clients.add_tried(&round(500), now + SAMPLE_TIME).is_some());
    }

    #[test]
    fn a_brief_trial_waits_for_one_sample_but_not_for_clients_that_have_left() {
        let mut answered = round(20);
        answered.served.requests = SAMPLE_ANSWERS;
        for (later, wait) in [(&answered, SAMPLE_TIME), (&Report::default(), FIRST_SAMPLE_WAIT_MAX)] {
            let mut clients = Clients::default();
            let mut now = Instant::now();
            for _ in 0..5 {
                now += SAMPLE_TIME;
                clients.add_usual(&answered, now);
            }
            clients.begin_trial(true, true, TRIAL_TIME);
            clients.add_tried(later, now);
            assert!(clients.doubt(now + wait / 2).is_some());
            clients.add_tried(later, now + wait);
            assert_eq!(clients.doubt(now + wait), None);
        }
    }

    #[test]
    fn the_successor_of_a_slow_model_may_be_as_slow_but_must_not_hang() {
        let mut answered = Report::default();
        answered.served.requests = 1;
        answered.served.microseconds = 8_000_000;
        let mut waiting = Report::default();
        waiting.waiting += 1;
        let began = Instant::now();
        let at = |second| began + Duration::from_secs(second);

        for (relief, second) in [(&answered, 13), (&Report::default(), 30)] {
            let mut clients = Clients::default();
            clients.add_usual(&answered, began);
            clients.begin_trial(true, true, TRIAL_TIME);
            for second in 0..12 {
                clients.add_tried(&waiting, at(second));
                assert_eq!(clients.doubt(at(second)).is_some(), second > 8);
            }
            clients.add_tried(relief, at(second));
            assert_eq!(clients.doubt(at(second)), None);
        }
    }

    #[test]
    fn a_first_release_passes_only_once_a_waiting_client_has_an_answer() {
        let mut clients = Clients::default();
        let now = Instant::now();
        let mut report = Report::default();
        report.waiting += 1;
        for requests in [0, 1] {
            report.served.requests = requests;
            clients.add_tried(&report, now);
            assert_eq!(clients.doubt(now).is_some(), requests == 0);
            assert!(!clients.route(true, now).answers_quickly);
        }
    }
}
