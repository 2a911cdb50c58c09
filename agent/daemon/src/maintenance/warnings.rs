//! Warns in time before the policy, this machine's token or a disk runs out.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use groundswell_api::maintenance::{DiskView, Resource, Warning};
use groundswell_units::formatting::roughly;

use super::disks::shortage;

const DAY: u64 = 86_400;
/// The holders of the root keys may take weeks to gather.
const POLICY_NOTICE: u64 = 30 * DAY;
const TOKEN_NOTICE: u64 = 14 * DAY;
const LOG_EVERY: Duration = Duration::from_secs(DAY);

/// `policy` and `token` are their ends, in Unix seconds like `now`.
pub(super) fn find(policy: Option<u64>, token: Option<u64>, disks: &[DiskView], now: u64) -> Vec<Warning> {
    let ending = |of, end: Option<u64>, notice: u64, subject: &str, todo: &str| {
        let what = match end? {
            end if end <= now => format!("{subject} expired {} ago", roughly(now - end)),
            end if end - now <= notice => format!("{subject} expires in {}", roughly(end - now)),
            _ => return None,
        };
        Some(Warning { of, path: None, what, todo: todo.to_owned() })
    };
    let policy = ending(
        Resource::Policy,
        policy,
        POLICY_NOTICE,
        "the policy that names the fleet's keys",
        "renew it, or replace keys, with `swell fleet rotate`",
    );
    let token = ending(
        Resource::Token,
        token,
        TOKEN_NOTICE,
        "the token that gives this guest its releases",
        "run `swell join` here with a new one from `swell fleet token --guest`",
    );
    let disks = disks.iter().filter_map(|disk| {
        let todo = "make room, as with `swell component clean` or `swell snapshot remove`".to_owned();
        Some(Warning { of: Resource::Disk, path: Some(disk.path.clone()), what: shortage(disk, None)?, todo })
    });
    policy.into_iter().chain(token).chain(disks).collect()
}

/// When each warning was last logged. One that comes and goes is not logged more often.
#[derive(Default)]
pub(super) struct WarningLog(BTreeMap<(Resource, Option<String>), Instant>);

impl WarningLog {
    pub(super) fn due<'a>(&mut self, warnings: &'a [Warning], now: Instant) -> Vec<&'a Warning> {
        self.0.retain(|_, logged| now.duration_since(*logged) < LOG_EVERY);
        let is_new = |warning: &&Warning| {
            let known = self.0.len();
            self.0.entry((warning.of, warning.path.clone())).or_insert(now);
            self.0.len() > known
        };
        warnings.iter().filter(is_new).collect()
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
            [0, 10, DAY].map(|after| log.due(&warnings, start + Duration::from_secs(after)).len()),
            [2, 0, 2]
        );
    }
}
