//! Removes old backups, and the packs that only they needed.
//!
//! Backups are counted within their series, and never aged by a clock. So a series that has ended stays as it is.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU16;

use groundswell_protocol::identity::KeyPair;

use super::bucket::Bucket;
use super::series::{RecordName, Series, time_of_pack};
use crate::backup::{BackupError, BucketFault};

const NEWEST_KEPT: usize = 24;
const DAY_MS: u64 = 86_400_000;

/// Chooses among the backups of one series, which come oldest first. One with gaps never takes the place of the last whole one.
pub(super) fn kept(records: &[RecordName], days_max: NonZeroU16) -> Vec<RecordName> {
    let newest_whole = records.iter().rfind(|name| !name.has_gaps);
    let mut days = BTreeSet::new();
    let mut whole_days = BTreeSet::new();
    let mut kept = Vec::new();
    for (index, name) in records.iter().rev().enumerate() {
        let day = name.unix_ms / DAY_MS;
        let is_last = days.insert(day);
        let is_last_whole = !name.has_gaps && whole_days.insert(day);
        let is_daily = (is_last || is_last_whole) && days.len() <= usize::from(days_max.get());
        if index < NEWEST_KEPT || is_daily || Some(name) == newest_whole {
            kept.push(name.clone());
        }
    }
    kept
}

/// Returns how many backups were removed. Records go first, so an interrupted run leaves none without its packs.
pub(super) fn prune(series: &Series<'_>, days: NonZeroU16) -> Result<u64, BackupError> {
    let bucket = series.bucket;
    let records = series.records()?;
    let Some(newest) = records.last() else { return Ok(0) };
    let kept = kept(&records, days);
    for name in records.iter().filter(|name| !kept.contains(name)) {
        bucket.delete(&name.object())?;
    }

    let mut needed = BTreeSet::new();
    for name in &kept {
        let Some(record) = series.read_record(name)? else {
            return Err(bucket.error(BucketFault::UnknownNeeds { object: name.object() }));
        };
        needed.extend(record.document_packs);
        needed.extend(record.data_packs);
        needed.extend(record.unfinished_packs);
    }
    for object in bucket.list(&series.id)?.keys() {
        let Some((pack, "pack" | "index")) = object.split_once('.') else { continue };
        // Newer packs belong to a backup that is under way.
        let is_old = time_of_pack(pack).is_some_and(|time| time < newest.unix_ms);
        if is_old && !needed.contains(pack) {
            bucket.delete(&format!("{}/{object}", series.id))?;
        }
    }
    Ok((records.len() - kept.len()) as u64)
}

/// Prunes every series that `recovery` opens, for senders whose own key cannot delete.
pub fn prune_all(bucket: &Bucket, recovery: &KeyPair, days: NonZeroU16) -> Result<u64, BackupError> {
    let names = RecordName::list(bucket)?;
    let newest: BTreeMap<&String, &RecordName> = names.iter().map(|name| (&name.series, name)).collect();
    let mut opened = Vec::new();
    for name in newest.into_values() {
        opened.extend(Series::of(bucket, name, recovery)?);
    }
    if opened.is_empty() {
        return Err(bucket.error(BucketFault::NoneForKey));
    }
    opened.iter().map(|series| prune(series, days)).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = DAY_MS / 24;

    /// Returns the hours that stay of ten days of hourly backups, besides the newest.
    fn older_hours_kept(first_with_gaps: u64) -> Vec<u64> {
        let name = |hour: u64| RecordName {
            unix_ms: hour * HOUR_MS,
            series: String::new(),
            has_gaps: hour >= first_with_gaps,
        };
        let records: Vec<_> = (0..240).map(name).collect();
        kept(&records, NonZeroU16::new(3).unwrap())[NEWEST_KEPT..]
            .iter()
            .map(|name| name.unix_ms / HOUR_MS)
            .collect()
    }

    #[test]
    fn the_last_of_each_day_stays_however_old_the_series_is() {
        assert_eq!(older_hours_kept(240), [215, 191]);
    }

    #[test]
    fn backups_with_gaps_never_displace_the_last_whole_one() {
        assert_eq!(older_hours_kept(5), [215, 191, 4]);
    }
}
