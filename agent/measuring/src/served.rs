//! What a component has answered in the last 90 days, whatever version ran. It is kept in `services/NAME/served`.
//!
//! Spans of time are merged as they age, so a few hundred of them answer for any period. While the agent runs they age
//! by the monotonic clock. The wall clock only tells for how long the agent was away.

use std::fmt::Write;
use std::path::PathBuf;

use groundswell_protocol::measure::Served;
use groundswell_protocol::measure::budget::OVER_MAX_S;
use groundswell_release::disk::{read_bounded, write_atomic};
use groundswell_units::clock::unix_seconds;
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// Spans are merged while their width stays within their age divided by this, or within [`WIDTH_MIN_S`].
const PARTS: i64 = 32;
const WIDTH_MIN_S: i64 = 2;
/// The time between two writes is a tenth of the objective's period, within these.
const SAVE_MIN_S: i64 = 5;
const SAVE_MAX_S: i64 = 300;
const FILE_BYTES_MAX: usize = 256 << 10;

/// The requests in a span of time. Times are seconds of this run; those of earlier runs are negative.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Span {
    from: i64,
    to: i64,
    bad: u64,
    total: u64,
}

impl Span {
    /// Parses a line that was written `away_s` seconds before this run began.
    fn parse(line: &str, away_s: i64) -> Option<Self> {
        let numbers: Vec<u64> = line.split(' ').map(|word| word.parse().ok()).collect::<Option<_>>()?;
        let [age, width, bad, total] = numbers[..] else { return None };
        if width == 0 || bad > total {
            return None;
        }
        let to = -away_s - i64::from(u32::try_from(age).ok()?);
        let from = to - i64::from(u32::try_from(width).ok()?);
        Some(Self { from, to, bad, total })
    }
}

/// All spans, the oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Spans(Vec<Span>);

impl Spans {
    /// Counts requests for the second that ends `now`. Then drops expired spans, and merges old ones.
    fn add(&mut self, now: i64, bad: u64, total: u64) {
        self.0.push(Span { from: now - 1, to: now, bad: bad.min(total), total });
        self.0.retain(|span| now - span.to < i64::from(OVER_MAX_S));
        self.0.dedup_by(|newer, older| {
            let fits = newer.to - older.from <= ((now - newer.to) / PARTS).max(WIDTH_MIN_S);
            if fits {
                older.to = newer.to;
                older.bad = older.bad.saturating_add(newer.bad);
                older.total = older.total.saturating_add(newer.total);
            }
            fits
        });
    }

    /// Adds up the last `over_s` seconds. A span that began before the period counts in proportion.
    fn sum(&self, now: i64, over_s: u32) -> Served {
        let mut served = Served { over_s, bad: 0, total: 0 };
        let start = now - i64::from(over_s);
        for span in self.0.iter().filter(|span| span.to > start) {
            let inside = i128::from(span.to - span.from.max(start));
            let width = i128::from(span.to - span.from);
            let part = |count| u64::try_from(i128::from(count) * inside / width).unwrap_or(count);
            served.bad = served.bad.saturating_add(part(span.bad));
            served.total = served.total.saturating_add(part(span.total));
        }
        served
    }

    /// The time of writing, then age, width, bad and total of each span. The newest come first and outlast a cut.
    fn to_text(&self, now: i64, unix_s: u64) -> String {
        let mut text = format!("{unix_s}\n");
        for Span { from, to, bad, total } in self.0.iter().rev() {
            let _ = writeln!(text, "{} {} {bad} {total}", now - to, to - from);
        }
        text
    }

    /// Reads up to the first damaged line. A clock that went back counts as no time away.
    fn from_text(text: &str, unix_s: u64) -> Self {
        let mut lines = text.split_inclusive('\n').map_while(|line| line.strip_suffix('\n'));
        let Some(written) = lines.next().and_then(|line| line.parse::<u64>().ok()) else {
            return Self::default();
        };
        let away = i64::from(u32::try_from(unix_s.saturating_sub(written)).unwrap_or(u32::MAX));

        let mut spans: Vec<Span> = Vec::new();
        for line in lines {
            let Some(span) = Span::parse(line, away) else { break };
            let is_out_of_order = spans.last().is_some_and(|newer| span.to > newer.to);
            if is_out_of_order {
                break;
            }
            spans.push(span);
        }
        spans.reverse();
        Self(spans)
    }
}

/// A component's counts of requests and errors, from which its error budget is computed.
pub(super) struct ServedLog {
    path: PathBuf,
    opened: Instant,
    spans: Spans,
    saved_at: i64,
    is_changed: bool,
    /// The latest write, which returns whether it succeeded.
    saving: Option<JoinHandle<bool>>,
}

impl ServedLog {
    pub(super) async fn open(path: PathBuf) -> Self {
        let file = path.clone();
        let bytes = tokio::task::spawn_blocking(move || read_bounded(&file, FILE_BYTES_MAX).ok()).await;
        let text = String::from_utf8_lossy_owned(bytes.ok().flatten().unwrap_or_default());
        let spans = Spans::from_text(&text, unix_seconds());
        Self { path, opened: Instant::now(), spans, saved_at: 0, is_changed: false, saving: None }
    }

    fn now(&self) -> i64 {
        self.opened.elapsed().as_secs().cast_signed()
    }

    pub(super) fn add(&mut self, bad: u64, total: u64) {
        if total > 0 {
            self.spans.add(self.now(), bad, total);
            self.is_changed = true;
        }
    }

    pub(super) fn served(&self, over_s: u32) -> Served {
        self.spans.sum(self.now(), over_s)
    }

    /// Starts a write if it is time for one. Does not wait for the disk. What could not be written stays in memory,
    /// and is written next time.
    pub(super) async fn save_if_due(&mut self, over_s: Option<u32>) {
        let pause =
            over_s.map_or(SAVE_MAX_S, |over_s| (i64::from(over_s) / 10).clamp(SAVE_MIN_S, SAVE_MAX_S));
        if self.now() - self.saved_at >= pause && self.saving.as_ref().is_none_or(JoinHandle::is_finished) {
            self.save().await;
        }
    }

    pub(super) async fn close(mut self) {
        self.save().await;
        self.finish_saving().await;
    }

    async fn save(&mut self) {
        let failed_before = !self.finish_saving().await;
        let is_changed = std::mem::take(&mut self.is_changed);
        if !is_changed && !failed_before {
            return;
        }
        self.saved_at = self.now();
        let path = self.path.clone();
        let text = self.spans.to_text(self.saved_at, unix_seconds());
        self.saving = Some(tokio::task::spawn_blocking(move || {
            let written = write_atomic(&path, text.as_bytes(), 0o600);
            if !failed_before && let Err(problem) = &written {
                tracing::warn!("The error budget is kept only in memory: {}: {}.", problem.what, problem.why);
            }
            written.is_ok()
        }));
    }

    /// Waits for the latest write. Returns false if it failed.
    async fn finish_saving(&mut self) -> bool {
        let Some(saving) = self.saving.take() else { return true };
        saving.await.unwrap_or(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u32 = 86_400;

    #[test]
    fn a_few_hundred_spans_answer_for_a_minute_and_for_90_days() {
        let mut spans = Spans::default();
        let mut now = 0;
        // One request a second, and every tenth is bad.
        for (step, count) in [(1_000, 9_000), (10, 1_000)] {
            for _ in 0..count {
                now += step;
                spans.add(now, step.unsigned_abs() / 10, step.unsigned_abs());
            }
        }
        assert!(spans.0.len() < 600, "{}", spans.0.len());
        for over_s in [60, 3_600, DAY, 30 * DAY, 90 * DAY] {
            let Served { bad, total, .. } = spans.sum(now, over_s);
            let exact = u64::from(over_s);
            assert!(
                total.abs_diff(exact) <= exact / 50 && bad.abs_diff(exact / 10) <= exact / 500,
                "{over_s}: {total}"
            );
        }
    }

    #[test]
    fn the_time_away_ages_it_and_a_clock_that_went_back_loses_nothing() {
        let mut spans = Spans::default();
        spans.add(10, 5, 100);
        spans.add(50, 1, 10);
        let text = spans.to_text(50, 1_000_000);
        let totals = |unix_s| [60, DAY].map(|over_s| Spans::from_text(&text, unix_s).sum(0, over_s).total);
        assert_eq!(
            [1_000_000, 1_000_030, 1_000_100, 7].map(totals),
            [[110, 110], [10, 110], [0, 110], [110, 110]]
        );
    }

    #[test]
    fn a_torn_file_keeps_its_whole_lines() {
        let mut spans = Spans::default();
        (1..=3).for_each(|index| spans.add(index * 10, 11, 100));
        let text = spans.to_text(30, 5_000);
        for end in 0..=text.len() {
            let whole = text[..end].matches('\n').count().saturating_sub(1) as u64;
            let torn = format!("{}\0\0\0\n", &text[..end]);
            for text in [&text[..end], &torn] {
                let served = Spans::from_text(text, 5_000).sum(0, 60);
                assert_eq!((served.bad, served.total), (11 * whole, 100 * whole));
            }
        }
    }

    #[tokio::test]
    async fn what_could_not_be_written_is_written_later() {
        let place = tempfile::tempdir().unwrap();
        let path = place.path().join("served");
        std::fs::create_dir(&path).unwrap();
        let mut log = ServedLog::open(path.clone()).await;
        log.add(2, 50);
        log.save().await;
        while !log.saving.as_ref().unwrap().is_finished() {
            tokio::task::yield_now().await;
        }
        std::fs::remove_dir(&path).unwrap();
        log.close().await;
        assert_eq!(ServedLog::open(path).await.served(600), Served { over_s: 600, bad: 2, total: 50 });
    }
}
