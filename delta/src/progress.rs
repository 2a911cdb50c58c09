//! Progress reporting while a delta is made.

/// Measured in units of roughly equal time. `total` does not change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    pub done: u64,
    pub total: u64,
}

pub(crate) struct ProgressMeter<'a> {
    on_progress: &'a mut dyn FnMut(Progress),
    progress: Progress,
}

impl<'a> ProgressMeter<'a> {
    pub(crate) fn new(total: u64, on_progress: &'a mut dyn FnMut(Progress)) -> Self {
        Self { on_progress, progress: Progress { done: 0, total } }
    }

    pub(crate) fn advance(&mut self, units: u64) {
        self.progress.done = self.progress.done.saturating_add(units).min(self.progress.total);
        (self.on_progress)(self.progress);
    }

    pub(crate) fn finish(&mut self) {
        self.advance(u64::MAX);
    }
}
