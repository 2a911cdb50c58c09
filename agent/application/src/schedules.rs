//! Finds since when an application has had a schedule without a break.

use groundswell_protocol::lease::scheduled::Resumption;
use groundswell_protocol::time::UnixSeconds;
use groundswell_protocol::trust::manifest::ReleaseOrder;

/// What a release says of one task, and when a machine heard of that release.
#[derive(Clone, Copy, Debug)]
pub struct TaskRelease {
    pub order: ReleaseOrder,
    /// The fingerprint of the task's schedule, if it has one.
    pub schedule: Option<u64>,
    pub arrived: UnixSeconds,
    pub completed: Option<UnixSeconds>,
}

/// Returns when `schedule` came back, if a done release has lacked it. One that was only tried is no break.
///
/// `releases` are those for a machine, the oldest first, and `since` is when it began to follow the schedule.
pub fn resumption(releases: &[TaskRelease], schedule: u64, since: UnixSeconds) -> Option<Resumption> {
    let has_it = |release: &TaskRelease| release.schedule == Some(schedule);
    let gap = releases.iter().rposition(|release| release.completed.is_some() && !has_it(release))?;
    let later = &releases[gap + 1..];
    let first_done = later.iter().find(|release| release.completed.is_some());
    let at = match first_done.or_else(|| later.iter().rfind(|release| has_it(release))) {
        // A replica may have come to this machine long after the schedule came to the fleet.
        Some(release) => since.min(release.completed.unwrap_or(since)).max(release.arrived),
        // The release that has brought it is not on record yet.
        None if releases[gap].completed < Some(since) => since,
        None => return None,
    };
    Some(Resumption { after: releases[gap].order, schedule, at })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Release N arrives at the time 100 N, and is done 10 s later if at all.
    fn history(releases: &[(Option<u64>, bool)]) -> Vec<TaskRelease> {
        let dated = |(sequence, &(schedule, is_done)): (u64, &(Option<u64>, bool))| TaskRelease {
            order: ReleaseOrder { epoch: 0, sequence },
            schedule,
            arrived: 100 * sequence,
            completed: is_done.then_some(100 * sequence + 10),
        };
        (0..).zip(releases).map(dated).collect()
    }

    proptest! {
        #[test]
        fn releases_that_were_only_tried_are_no_break(tried: Vec<Option<u64>>, since: u64) {
            let mut releases = vec![(Some(1), true)];
            releases.extend(tried.into_iter().map(|schedule| (schedule, false)));
            prop_assert_eq!(resumption(&history(&releases), 1, since), None);
        }

        #[test]
        fn a_schedule_returns_with_its_release_whenever_a_machine_gets_it(
            between in proptest::option::of(2_u64..), since in 0_u64..1000
        ) {
            let releases = history(&[(Some(1), true), (between, true), (Some(1), true), (Some(1), true)]);
            let resumed = resumption(&releases, 1, since).unwrap();
            prop_assert!((200..=210).contains(&resumed.at) && resumed.after.sequence == 1);
        }
    }
}
