//! A machine's processor, memory, disks and clock, in words.

use groundswell_api::reports::MachineReport;
use groundswell_units::formatting::{bytes, count, roughly, span, thousandths, when};

/// Returns a label and a description for each resource.
pub fn describe(report: &MachineReport) -> Vec<(&'static str, String)> {
    let resources = &report.resources;
    let load = resources.load_milli.map(|load| format!(", load {}", thousandths(load))).unwrap_or_default();
    let available = resources
        .available_memory_bytes
        .map(|free| format!("{} available of ", bytes(free)))
        .unwrap_or_default();
    let mut lines = vec![
        ("CPU", count(resources.cores, "core") + &load),
        ("Memory", available + &bytes(resources.memory_bytes)),
    ];
    for disk in &resources.disks {
        let trend = disk.full_in_s.map(|left| format!(", full in {}", roughly(left))).unwrap_or_default();
        lines.push((
            "Disk",
            format!("{} free of {}{trend}, at {}", bytes(disk.free_bytes), bytes(disk.bytes), disk.path),
        ));
    }
    lines.extend(clock(report).map(|clock| ("Clock", clock)));
    lines
}

/// Compares the machine's clock with that of the agent that asked, as in `3 min ahead`. Returns `None` if they agree.
pub fn clock(report: &MachineReport) -> Option<String> {
    if report.clock_ahead_ms == 0 {
        return None;
    }
    let direction = if report.clock_ahead_ms > 0 { "ahead" } else { "behind" };
    Some(format!("{} {direction}", span(report.clock_ahead_ms.unsigned_abs() / 1000 * 1000)))
}

/// Converts a time on the machine's clock to the clock of the agent that asked.
pub fn correct_time(report: &MachineReport, unix_ms: u64) -> u64 {
    unix_ms.saturating_add_signed(report.clock_ahead_ms.saturating_neg())
}

/// Returns the version of the machine's agent, and when it started.
pub fn describe_agent(report: &MachineReport, now: u64) -> String {
    let started = correct_time(report, report.started_unix_ms) / 1000;
    format!("{}, started {}", report.agent, when(started, now))
}
