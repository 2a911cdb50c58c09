//! Warns in time before the policy, this machine's token or a disk runs out.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::{Duration, Instant};

use groundswell_api::maintenance::{DiskView, Resource, Warning};
use groundswell_units::formatting::roughly;

use super::disks::shortage;

const DAY: u64 = 86_400;
/// The holders of the root keys may take weeks to gather.
const POLICY_NOTICE: u64 = 30 * DAY;
const TOKEN_NOTICE: u64 = 14 * DAY;
const LOG_EVERY: Duration = Duration::from_secs(DAY);

/// Returns a warning for each resource that is running out. All times are in Unix seconds.
pub(super) fn find(
    policy_expires: Option<u64>,
    token_expires: Option<u64>,
    disks: &[DiskView],
    now: u64,
) -> Vec<Warning> {
    let mut warnings = Vec::new();
    if let Some(expiry) = describe_expiry(policy_expires, POLICY_NOTICE, now) {
        warnings.push(Warning {
            of: Resource::Policy,
            path: None,
            what: format!("the policy that names the fleet's keys {expiry}"),
            todo: "renew it, or replace keys, with `swell fleet rotate`".to_owned(),
        });
    }

    if let Some(expiry) = describe_expiry(token_expires, TOKEN_NOTICE, now) {
        warnings.push(Warning {
            of: Resource::Token,
            path: None,
            what: format!("the token that gives this guest its releases {expiry}"),
            todo: "run `swell join` here with a new one from `swell fleet token --guest`".to_owned(),
        });
    }

    for disk in disks {
        if let Some(what) = shortage(disk, None) {
            let todo = "make room, as with `swell component clean` or `swell snapshot remove`".to_owned();
            warnings.push(Warning { of: Resource::Disk, path: Some(disk.path.clone()), what, todo });
        }
    }
    warnings
}

/// Says when something expires, unless that is more than `notice` ahead.
fn describe_expiry(expires: Option<u64>, notice: u64, now: u64) -> Option<String> {
    let expires = expires?;
    if expires <= now {
        Some(format!("expired {} ago", roughly(now - expires)))
    } else if expires - now <= notice {
        Some(format!("expires in {}", roughly(expires - now)))
    } else {
        None
    }
}

/// When each warning was last logged. One that comes and goes is not logged more often.
#[derive(Default)]
pub(super) struct WarningLog(BTreeMap<(Resource, Option<String>), Instant>);

impl WarningLog {
    /// Returns the warnings that were not logged within the last day, and counts them as logged now.
    pub(super) fn take_due<'a>(&mut self, warnings: &'a [Warning], now: Instant) -> Vec<&'a Warning> {
        self.0.retain(|_, logged| now.duration_since(*logged) < LOG_EVERY);

        let mut due = Vec::new();
        for warning in warnings {
            if let Entry::Vacant(entry) = self.0.entry((warning.of, warning.path.clone())) {
                entry.insert(now);
                due.push(warning);
            }
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ends_are_announced_in_time_and_logged_daily() {
        let on_day = |day: u64| find(Some(100 * DAY), Some(90 * DAY), &[], day * DAY);
        assert_eq!([69, 70, 75, 76].map(|day| on_day(day).len()), [0, 1, 1, 2]);
        let warnings = on_day(93);
        assert!(
            warnings[0].what.ends_with("expires in 7 days")
                && warnings[1].what.ends_with("expired 3 days ago")
        );
        let mut log = WarningLog::default();
        let start = Instant::now();
        assert_eq!(
            [0, 10, DAY].map(|after| log.take_due(&warnings, start + Duration::from_secs(after)).len()),
            [2, 0, 2]
        );
    }
}
