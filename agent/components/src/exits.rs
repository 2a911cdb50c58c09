//! Counts a service's unexpected exits.

#[derive(Debug, Default)]
pub(crate) struct Exits {
    /// The supervisor's count at the last look.
    restarts_seen: u32,
    /// Since anything was done about them.
    crashes: u32,
    fresh_starts: u32,
}

impl Exits {
    /// Returns whether it has exited since the last call.
    pub(crate) fn observe(&mut self, restarts: u32) -> bool {
        let has_exited = restarts > std::mem::replace(&mut self.restarts_seen, restarts);
        self.crashes = self.crashes.saturating_add(has_exited.into());
        has_exited
    }

    /// The exits so far, if there were two more than instances without a stable time between them.
    pub(crate) fn crash_loop(&self, instances: u16) -> Option<u32> {
        Some(self.crashes).filter(|crashes| *crashes >= u32::from(instances) + 2)
    }

    pub(crate) fn forget_crashes(&mut self) {
        self.crashes = 0;
    }

    /// New processes count their restarts from zero.
    pub(crate) fn forget_restarts(&mut self) {
        self.restarts_seen = 0;
        self.crashes = 0;
    }

    /// After a switch or a deliberate restart, healing has all its steps ahead of it again.
    pub(crate) fn start_afresh(&mut self) {
        *self = Self { fresh_starts: self.fresh_starts.wrapping_add(1), ..Self::default() };
    }

    /// Changes with each [`Self::start_afresh`].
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
