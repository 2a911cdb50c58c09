//! Remembers the pages that several processes of an instance count as theirs. Finding them takes a walk of page tables.

use std::time::Duration;

use tokio::time::Instant;

/// The pause after a walk is at least this multiple of its duration.
const PAUSE_FACTOR: u32 = 200;
/// No walk is needed while less than one part in so many of the memory can have changed.
const TOLERANCE: u64 = 50;
/// Processes outside the instance may share its pages too, and nothing here shows when they end.
const AGE_MAX: Duration = Duration::from_secs(120);

/// What is cheap to learn of an instance's processes, added up.
#[derive(Clone, Copy)]
pub(super) struct Footprint {
    pub(super) bytes: u64,
    pub(super) processes: usize,
    pub(super) page_faults: u64,
}

pub(super) struct SharedMemory {
    pub(super) bytes: u64,
    footprint: Footprint,
    walked_at: Instant,
    pause: Duration,
}

impl SharedMemory {
    /// Takes the result of a walk that has just ended.
    pub(super) fn new(footprint: Footprint, exact_bytes: u64, walk_time: Duration) -> Self {
        let bytes = footprint.bytes.saturating_sub(exact_bytes);
        Self { bytes, footprint, walked_at: Instant::now(), pause: walk_time * PAUSE_FACTOR }
    }

    pub(super) fn holds_for(&self, now: Footprint) -> bool {
        let then = self.footprint;
        let age = self.walked_at.elapsed();
        if now.processes != then.processes {
            return false;
        }
        if age < self.pause {
            return true;
        }

        // A process that writes to a shared page gets its own. That leaves its size as it is, but takes a fault.
        let faulted_bytes =
            now.page_faults.abs_diff(then.page_faults).saturating_mul(rustix::param::page_size() as u64);
        let changed_bytes = faulted_bytes.max(now.bytes.abs_diff(then.bytes));
        age < AGE_MAX && changed_bytes <= (then.bytes - self.bytes) / TOLERANCE
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn processes_that_rest_are_seldom_walked() {
        let rests = Footprint { bytes: 100 << 20, processes: 2, page_faults: 9_000 };
        let writes = Footprint { page_faults: 10_000, ..rests };
        let shared = SharedMemory::new(rests, 60 << 20, Duration::from_millis(10));
        assert!(shared.holds_for(writes), "the walk has only just ended");
        assert!(!shared.holds_for(Footprint { processes: 3, ..rests }));

        advance(Duration::from_secs(60)).await;
        assert!(shared.holds_for(Footprint { page_faults: 9_010, ..rests }));
        assert!(!shared.holds_for(writes));
        assert!(!shared.holds_for(Footprint { bytes: 90 << 20, ..rests }));
        advance(AGE_MAX).await;
        assert!(!shared.holds_for(rests));
    }
}
