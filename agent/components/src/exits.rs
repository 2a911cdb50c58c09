//! Counts a service's unexpected exits, so that its health report can tell of a crash loop.

#[derive(Debug, Default)]
pub(crate) struct Exits {
    /// The supervisor's count at the last look.
    restarts_seen: u32,
    /// How often it has exited since anything was done about that.
    crashes: u32,
    fresh_starts: u32,
}

impl Exits {
    /// Takes the supervisor's count of restarts. Returns whether the service has exited since the last call.
    pub(crate) fn observe(&mut self, restarts: u32) -> bool {
        let has_exited = restarts > self.restarts_seen;
        self.restarts_seen = restarts;
        if has_exited {
            self.crashes = self.crashes.saturating_add(1);
        }
        has_exited
    }

    /// Returns the number of exits, if there were two more than instances without a stable time between them.
    pub(crate) fn crash_loop(&self, instances: u16) -> Option<u32> {
        let threshold = u32::from(instances) + 2;
        if self.crashes >= threshold { Some(self.crashes) } else { None }
    }

    pub(crate) fn forget_crashes(&mut self) {
        self.crashes = 0;
    }

    /// Resets the counts for new processes, which count their restarts from zero.
    pub(crate) fn forget_restarts(&mut self) {
        self.restarts_seen = 0;
        self.crashes = 0;
    }

    /// Records a switch or a deliberate restart, after which healing has all its steps ahead of it again.
    pub(crate) fn start_afresh(&mut self) {
        *self = Self { fresh_starts: self.fresh_starts.wrapping_add(1), ..Self::default() };
    }

    /// Returns a number that changes with each [`Self::start_afresh`].
    pub(crate) fn fresh_starts(&self) -> u32 {
        self.fresh_starts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crash_loop_needs_two_more_exits_than_instances() {
        let mut exits = Exits::default();
        assert_eq!([0, 1, 1, 2, 3].map(|restarts| exits.observe(restarts)), [false, true, false, true, true]);
        assert_eq!((exits.crash_loop(1), exits.crash_loop(2)), (Some(3), None));
        exits.forget_crashes();
        assert!(!exits.observe(3) && exits.crash_loop(1).is_none());
    }
}
