//! Runs one source of samples in a task of its own, so that a round need not wait for it.

use std::time::Duration;

use groundswell_protocol::measure::{Histogram, Metric, Missing, ONE, Sample, Value};
use groundswell_release::definition::LoadKind;
use groundswell_scrape::Failure;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

/// How long one request or command may take.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);
/// A source that is silent this long hangs, as on a network file system that is gone.
const SILENCE_MAX: Duration = Duration::from_secs(15);

/// A metric's sample, or why there is none.
pub(super) type Outcome = Result<Sample, Failure>;

/// What one reading of a source has found.
#[derive(Clone, Debug, Default)]
pub(super) struct Findings {
    pub(super) samples: Vec<(Metric, Outcome)>,
    /// Loads that no metric holds.
    pub(super) totals: Vec<(LoadKind, Value)>,
}

pub(super) fn failure(missing: Missing, why: impl Into<String>) -> Failure {
    Failure { missing, why: why.into() }
}

/// Returns `part / whole` in millionths, the unit of all samples. With a `whole` of 1, it converts a count.
pub(super) fn share(part: u64, whole: u64) -> Value {
    Value::try_from(i128::from(part) * i128::from(ONE) / i128::from(whole.max(1))).unwrap_or(Value::MAX)
}

impl Findings {
    pub(super) fn one(metric: Metric, outcome: Outcome) -> Self {
        Self { samples: vec![(metric, outcome)], totals: Vec::new() }
    }

    pub(super) fn failed(metrics: impl IntoIterator<Item = Metric>, failure: &Failure) -> Self {
        let samples = metrics.into_iter().map(|metric| (metric, Err(failure.clone()))).collect();
        Self { samples, totals: Vec::new() }
    }

    /// What a round without news delivers: levels stay, and no request counts twice.
    fn without_counts(mut self) -> Self {
        for sample in self.samples.iter_mut().filter_map(|(_, outcome)| outcome.as_mut().ok()) {
            match sample {
                Sample::Share { bad, count } => (*bad, *count) = (0, 0),
                Sample::Mean { sum, count } => (*sum, *count) = (0, 0),
                Sample::Histogram(histogram) => *histogram = Histogram::default(),
                Sample::Level(_) | Sample::Missing(_) => {}
            }
        }
        self
    }
}

/// Something that is read once a round, such as an endpoint or a command. `S` is what the source remembers between
/// readings. Dropping this lets a reading run to its end.
#[derive(Default)]
pub(super) struct Source<S> {
    state: S,
    reading: Option<Reading<S>>,
    /// What is delivered while a reading is late.
    last: Findings,
}

struct Reading<S> {
    began: Instant,
    task: JoinHandle<Completed<S>>,
}

/// The result of a reading.
struct Completed<S> {
    state: S,
    findings: Findings,
    ended: Instant,
}

impl<S: Default + Send + 'static> Source<S> {
    /// Begins a reading unless one is under way, and waits at most `patience`. A late result comes with a later round.
    pub(super) async fn sample<F>(&mut self, patience: Duration, read: impl FnOnce(S) -> F) -> Findings
    where
        F: Future<Output = (S, Findings)> + Send + 'static,
    {
        let mut wait = patience;
        let mut next_read = None;
        if self.reading.is_none() {
            self.begin(read);
        } else {
            // One that is late already holds up no further round.
            wait = Duration::ZERO;
            next_read = Some(read);
        }

        let Some(Reading { began, task }) = &mut self.reading else { return self.unchanged() };
        let began = *began;
        match timeout(wait, task).await {
            Ok(Ok(Completed { state, findings, ended })) => {
                self.state = state;
                self.reading = None;
                self.last = findings.clone().without_counts();
                if ended - began > patience
                    && let Some(read) = next_read
                {
                    // It is slow, so the next round's reading begins now.
                    self.begin(read);
                }
                findings
            }
            // The panic has been logged. The next reading starts from nothing.
            Ok(Err(_)) => {
                *self = Self { state: S::default(), reading: None, last: Findings::default() };
                Findings::default()
            }
            Err(_) if began.elapsed() < SILENCE_MAX => self.unchanged(),
            Err(_) => Findings::failed(
                self.last.samples.iter().map(|(metric, _)| metric.clone()),
                &failure(Missing::TooSlow, format!("there was no answer within {SILENCE_MAX:?}")),
            ),
        }
    }

    /// Returns the last findings again, without their counts of requests.
    pub(super) fn unchanged(&self) -> Findings {
        self.last.clone()
    }

    fn begin<F>(&mut self, read: impl FnOnce(S) -> F)
    where
        F: Future<Output = (S, Findings)> + Send + 'static,
    {
        let reading = read(std::mem::take(&mut self.state));
        let task = tokio::spawn(async move {
            let (state, findings) = reading.await;
            Completed { state, findings, ended: Instant::now() }
        });
        self.reading = Some(Reading { began: Instant::now(), task });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_millis(500);

    /// Rounds of a second, with readings that take these times and find one request each.
    async fn requests_by_round(rounds: usize, times_ms: &'static [u64]) -> Vec<Result<u64, Missing>> {
        let mut source = Source::<usize>::default();
        let mut found = Vec::new();
        for _ in 0..rounds {
            let began = Instant::now();
            let read = |index: usize| async move {
                tokio::time::sleep(Duration::from_millis(times_ms[index])).await;
                (index + 1, Findings::one(Metric::ErrorRatio, Ok(Sample::Share { bad: 0, count: 1 })))
            };
            found.push(match source.sample(PATIENCE, read).await.samples.pop() {
                Some((_, Ok(Sample::Share { count, .. }))) => Ok(count),
                Some((_, Err(failure))) => Err(failure.missing),
                _ => Err(Missing::NotMeasured),
            });
            assert!(began.elapsed() <= PATIENCE);
            tokio::time::sleep_until(began + 2 * PATIENCE).await;
        }
        found
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_reading_counts_once_and_delays_no_round() {
        let found = requests_by_round(7, &[10, 2_200, 10, 10, 10]).await;
        assert_eq!(found, [1, 0, 0, 0, 1, 1, 1].map(Ok));
    }

    #[tokio::test(start_paused = true)]
    async fn a_source_that_hangs_stops_repeating_itself() {
        let found = requests_by_round(18, &[10, 1_000_000]).await;
        assert_eq!((found[10], found[17]), (Ok(0), Err(Missing::TooSlow)));
    }
}
