//! Turns the CPU times of processes, scan by scan, into the number of cores that they use.

use std::collections::BTreeMap;
use std::time::Duration;

use groundswell_protocol::measure::Value;
use groundswell_running::service::proc::ProcessStat;
use tokio::time::Instant;

use crate::source::share;

/// The kernel counts CPU time in steps of 10 ms, so a shorter interval says nothing.
const INTERVAL_MIN: Duration = Duration::from_millis(250);

/// Processes by their ids.
type Processes = BTreeMap<u32, ProcessStat>;

/// Follows the CPU time of a set of processes that come and go.
#[derive(Default)]
pub(super) struct CpuMeter {
    last: Option<(Instant, Processes)>,
    /// Time of ended processes that was counted, and has not shown up in a parent yet.
    counted: u64,
    cores: Option<Value>,
}

impl CpuMeter {
    /// Takes a scan, and returns the millionths of a core that were used since the one before.
    pub(super) fn cores(&mut self, at: Instant, now: Processes) -> Option<Value> {
        if self.last.as_ref().is_some_and(|(since, _)| at - *since < INTERVAL_MIN) {
            return self.cores;
        }
        if let Some((since, before)) = self.last.take() {
            let ticks = self.count_ticks(&before, &now);
            let used_micros = share(ticks, rustix::param::clock_ticks_per_second());
            let elapsed_micros = u64::try_from((at - since).as_micros()).unwrap_or(u64::MAX);
            self.cores = Some(share(used_micros.unsigned_abs(), elapsed_micros));
        }
        self.last = Some((at, now));
        self.cores
    }

    /// Counts the clock ticks that were used between two scans.
    fn count_ticks(&mut self, before: &Processes, now: &Processes) -> u64 {
        let mut own = 0;
        let mut reaped = 0;
        for (pid, process) in now {
            let earlier = find_same(before, *pid, process).unwrap_or_default();
            if !process.is_keeper {
                own += process.own_time.saturating_sub(earlier.own_time);
            }
            reaped += process.reaped_time.saturating_sub(earlier.reaped_time);
        }

        // A parent inherits a child's whole time. A scan may pass between the two, and some parents never do.
        let ended = before.iter().filter(|(pid, process)| find_same(now, **pid, process).is_none());
        let ended: u64 = ended.map(|(_, process)| process.own_time + process.reaped_time).sum();
        let reaped = reaped.saturating_sub(self.counted);
        self.counted = ended.saturating_sub(reaped);
        own + reaped.saturating_sub(ended)
    }
}

/// Finds a process in another scan. Its start tells it from one that has reused its id.
fn find_same(scan: &Processes, pid: u32, process: &ProcessStat) -> Option<ProcessStat> {
    scan.get(&pid).copied().filter(|other| other.started_ticks == process.started_ticks)
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::measure::ONE;

    use super::*;

    #[test]
    fn cpu_time_counts_once_however_processes_end() {
        let second = rustix::param::clock_ticks_per_second();
        let mut meter = CpuMeter::default();
        let mut at = Instant::now();
        let mut next = |processes: &[(u32, u64, u64)]| {
            at += Duration::from_secs(1);
            let process = |(pid, own, reaped): &(u32, u64, u64)| {
                (
                    *pid,
                    ProcessStat {
                        own_time: own * second,
                        reaped_time: reaped * second,
                        ..ProcessStat::default()
                    },
                )
            };
            meter.cores(at, processes.iter().map(process).collect()).map(|cores| cores / ONE)
        };
        assert_eq!(next(&[(1, 50, 0), (2, 100, 0), (3, 100, 0), (4, 100, 0)]), None);
        assert_eq!(next(&[(1, 51, 0), (2, 101, 0), (3, 100, 0), (4, 100, 0)]), Some(2));
        assert_eq!(next(&[(1, 51, 102), (3, 100, 0), (4, 100, 0)]), Some(1), "reaped");
        assert_eq!(next(&[(1, 51, 105), (3, 100, 0), (4, 100, 0)]), Some(3), "lived between two scans");
        assert_eq!(next(&[(1, 51, 105), (4, 100, 0)]), Some(0));
        assert_eq!(next(&[(1, 52, 205), (4, 100, 0)]), Some(1), "reaped during the scan");
        assert_eq!(next(&[(1, 53, 205)]), Some(1), "never reaped");
        assert_eq!(next(&[(1, 54, 205)]), Some(1));
    }
}
