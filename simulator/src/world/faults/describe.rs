//! Log lines for the start and end of each fault.

use crate::report::trace::PARTITION;
use crate::scenario::{ClockFault, CrashPoint, DiskFault, Fault, Whom};

/// Larger groups of machines are counted instead of listed.
const NAMED_MAX: usize = 6;

fn format_duration(milliseconds: u64) -> String {
    if milliseconds.is_multiple_of(1000) {
        format!("{} s", milliseconds / 1000)
    } else {
        format!("{}.{:03} s", milliseconds / 1000, milliseconds % 1000)
    }
}

fn machines(who: &[u32]) -> String {
    match who {
        [] => "no machine".to_owned(),
        [one] => format!("machine {one}"),
        few if few.len() <= NAMED_MAX => {
            format!("machines {}", few.iter().map(u32::to_string).collect::<Vec<_>>().join(", "))
        }
        many => format!("{} machines", many.len()),
    }
}

fn others(to: &Whom, rest: &str) -> String {
    if to.is_empty() { rest.to_owned() } else { to.to_string() }
}

/// The fault's lane in the HTML report.
pub(super) fn lane(fault: &Fault) -> &'static str {
    match fault {
        Fault::Cut { .. } => PARTITION,
        Fault::Clog { .. } => "clog",
        Fault::Weather { .. } => "weather",
        Fault::BadDisk { .. } => "disk",
        Fault::BadClock { .. } => "clock",
        Fault::Freeze { .. } => "freeze",
        Fault::Wipe { .. } => "wipe",
        Fault::Churn { .. } | Fault::Attrition { .. } => "churn",
        Fault::CrashPoint { .. } | Fault::FalseStart { .. } => "trap",
        Fault::OtherVersion { .. } => "version",
        Fault::Degrade { .. } | Fault::Lull { .. } => "load",
        Fault::Eclipse { .. } => "eclipse",
    }
}

pub(super) fn start_line(fault: &Fault, who: &[u32]) -> String {
    let they = machines(who);
    let lasts = format_duration(fault.lasts());
    let named = |whom: &Whom| if who.len() > NAMED_MAX { format!("{they} ({whom})") } else { they.clone() };
    match fault {
        Fault::Cut { from, to, one_way: true, .. } => {
            format!("{}: what they send to {} is lost for {lasts}", named(from), others(to, "all others"))
        }
        Fault::Cut { from, to, .. } => {
            format!("{}: cut off from {} for {lasts}", named(from), others(to, "all others"))
        }
        Fault::Clog { who, to, .. } => {
            format!("{}: frames between them and {} wait for {lasts}", named(who), others(to, "all"))
        }
        Fault::Weather { who, .. } => format!("{}: bad weather on their links for {lasts}", named(who)),
        Fault::BadDisk { who, how, .. } => {
            let what = match how {
                DiskFault::Refuses => "refuse writes".to_owned(),
                DiskFault::Full => "are full".to_owned(),
                DiskFault::Slow(times) => format!("take {times} times as long"),
                DiskFault::Forgets => "acknowledge writes without persisting them".to_owned(),
            };
            format!("{}: disks {what} for {lasts}", named(who))
        }
        Fault::BadClock { who, how, .. } => {
            let what = match how {
                ClockFault::Drift(gained) => format!("clocks drift by {gained} microseconds a second"),
                ClockFault::WallAhead(by) => format!("wall clocks are {} ahead", format_duration(*by)),
                ClockFault::WallBehind(by) => format!("wall clocks are {} behind", format_duration(*by)),
                ClockFault::Leap(by) => format!("monotonic clocks leap forward by {}", format_duration(*by)),
            };
            format!("{}: {what}, for {lasts}", named(who))
        }
        Fault::Freeze { who, .. } => format!("{}: frozen for {lasts}", named(who)),
        Fault::Wipe { who, .. } => format!("{}: lose power and disk, back in {lasts}", named(who)),
        Fault::Churn { who, every, .. } => {
            format!("{}: every {} one crashes and reboots, for {lasts}", named(who), format_duration(*every))
        }
        Fault::Attrition { who, every, .. } => {
            format!("{}: every {} one fails permanently, for {lasts}", named(who), format_duration(*every))
        }
        Fault::CrashPoint { who, point, nth, .. } => {
            let point = match point {
                CrashPoint::BeforePersist => "before a write",
                CrashPoint::InCommit => "in a commit",
                CrashPoint::AfterCommit => "right after a commit",
                CrashPoint::BeforeSwitch => "before they switch",
                CrashPoint::AfterSwitch => "right after they switched",
            };
            format!("{}: will lose power {point}, time {nth}, within {lasts}", named(who))
        }
        Fault::OtherVersion { who, .. } => {
            format!("{}: their frames have another version for {lasts}", named(who))
        }
        Fault::Degrade { who, slower, errors, .. } => {
            format!("{}: every version is {slower} slower and fails {errors} more, for {lasts}", named(who))
        }
        Fault::Lull { who, .. } => format!("{}: no client comes for {lasts}", named(who)),
        Fault::FalseStart { who, back_after, .. } => {
            let down = format_duration(*back_after);
            format!("{}: a replica that comes within {lasts} crashes for {down}", named(who))
        }
        Fault::Eclipse { who, .. } => format!("{}: surrounded by liars for {lasts}", named(who)),
    }
}

/// `None` if the fault's end has no visible effect.
pub(super) fn end_line(fault: &Fault) -> Option<String> {
    Some(match fault {
        Fault::Cut { from, .. } => format!("the cut around {from} ends"),
        Fault::Clog { who, .. } => format!("the clog around {who} ends: delayed frames arrive"),
        Fault::Weather { who, .. } => format!("the weather around {who} clears up"),
        Fault::BadDisk { who, .. } => format!("the disks are healthy again ({who})"),
        Fault::BadClock { who, .. } => format!("the clocks are correct again ({who})"),
        Fault::Freeze { who, .. } => format!("no longer frozen ({who})"),
        Fault::Churn { who, .. } => format!("churn ends ({who})"),
        Fault::Attrition { who, .. } => format!("attrition ends ({who})"),
        Fault::OtherVersion { who, .. } => format!("{who}: back on the fleet's frame version"),
        Fault::Eclipse { who, .. } => format!("{who}: no longer surrounded"),
        Fault::Degrade { who, .. } => format!("services answer as before ({who})"),
        Fault::Lull { who, .. } => format!("clients come again ({who})"),
        Fault::FalseStart { who, .. } => format!("new replicas crash no more ({who})"),
        Fault::Wipe { .. } | Fault::CrashPoint { .. } => return None,
    })
}
