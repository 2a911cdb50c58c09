//! Smoothed estimates of request times and of the gaps between pieces.

use crate::time::Span;

/// Mean and deviation of how long requests take (RFC 6298, with integers), queueing included.
#[derive(Default)]
pub(super) struct RoundTrip {
    /// Eight times the mean, in milliseconds; zero before the first sample.
    mean_8: u64,
    /// Four times the deviation.
    deviation_4: u64,
    samples: u32,
}

/// Separate timings for peers inside and outside the site, which are not comparable.
#[derive(Default)]
pub(super) struct TimingsByLocality {
    inside: Timings,
    outside: Timings,
}

impl TimingsByLocality {
    pub(super) fn of(&self, is_outside: bool) -> &Timings {
        if is_outside { &self.outside } else { &self.inside }
    }

    pub(super) fn of_mut(&mut self, is_outside: bool) -> &mut Timings {
        if is_outside { &mut self.outside } else { &mut self.inside }
    }
}

/// Timings pooled over comparable peers.
#[derive(Default)]
pub(super) struct Timings {
    /// From request to answer.
    pub(super) request: RoundTrip,
    /// Between consecutive pieces from one peer.
    pub(super) gap: RoundTrip,
}

/// Until the gap is known, a peer counts as silent after this multiple of the request time.
const FALLBACK_SILENCE_FACTOR: u64 = 4;

const FALLBACK_SILENCE_MIN: Span = Span::seconds(1);

impl Timings {
    /// The longest expected gap between pieces. `None` without samples.
    pub(super) fn silence_threshold(&self) -> Option<Span> {
        let guess = || {
            self.request
                .estimate()
                .map(|request| request.times(FALLBACK_SILENCE_FACTOR).max(FALLBACK_SILENCE_MIN))
        };
        self.gap.reliable_estimate().or_else(guess)
    }
}

/// Samples needed for a reliable estimate.
const SAMPLES_MIN: u32 = 4;

impl RoundTrip {
    pub(super) fn sample(&mut self, took: Span) {
        let took = took.0.max(1);
        self.samples = self.samples.saturating_add(1);
        if self.mean_8 == 0 {
            self.mean_8 = took * 8;
            self.deviation_4 = took * 2;
            return;
        }
        let error = took.abs_diff(self.mean_8 / 8);
        self.deviation_4 = self.deviation_4 - self.deviation_4 / 4 + error;
        self.mean_8 = self.mean_8 - self.mean_8 / 8 + took;
    }

    pub(super) fn mean(&self) -> Span {
        Span(self.mean_8 / 8)
    }

    pub(super) fn reliable_estimate(&self) -> Option<Span> {
        self.estimate().filter(|_| self.samples >= SAMPLES_MIN)
    }

    pub(super) fn estimate(&self) -> Option<Span> {
        (self.mean_8 > 0).then(|| Span(self.mean_8 / 8 + self.deviation_4))
    }
}
