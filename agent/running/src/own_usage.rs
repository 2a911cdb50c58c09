//! Reads the agent's memory and CPU usage from `/proc/self`.

use std::io;
use std::time::Duration;

use crate::service::proc::ProcessStat;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Resident memory in bytes.
    pub resident_bytes: u64,
    /// Processor time since the process started, in user and kernel mode.
    pub cpu: Duration,
}

/// Current usage. Fails if `/proc` is missing or malformed, as in some containers.
pub fn usage() -> io::Result<Usage> {
    let statm = std::fs::read_to_string("/proc/self/statm")?;
    let stat = std::fs::read_to_string("/proc/self/stat")?;
    let page_bytes = rustix::param::page_size() as u64;
    let ticks_a_second = rustix::param::clock_ticks_per_second();
    parse(&statm, &stat, page_bytes, ticks_a_second)
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "/proc/self is not in the form of proc(5)"))
}

/// The second field of `statm` counts resident pages.
fn parse(statm: &str, stat: &str, page_bytes: u64, ticks_a_second: u64) -> Option<Usage> {
    let pages: u64 = statm.split_ascii_whitespace().nth(1)?.parse().ok()?;
    let milliseconds = ProcessStat::parse(stat)?.own_time.checked_mul(1_000)?.checked_div(ticks_a_second)?;
    Some(Usage { resident_bytes: pages.checked_mul(page_bytes)?, cpu: Duration::from_millis(milliseconds) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hostile_process_name_does_not_shift_the_fields() {
        let stat = "7 (a) b ) R 1 2 3 4 5 6 7 8 9 10 150 50 0 0 20 0 1 0 99";
        let usage = parse("100 25 3 0 0 0 0\n", stat, 4_096, 100).unwrap();
        assert_eq!(usage, Usage { resident_bytes: 102_400, cpu: Duration::from_secs(2) });
        assert_eq!(parse("", stat, 4_096, 100), None);
        assert_eq!(parse("1 2", "7 (a) R", 4_096, 100), None);
    }

    #[test]
    fn own_resident_memory_is_reported() {
        assert!(usage().unwrap().resident_bytes > 100_000);
    }
}
