//! Decides which snapshots or copies of a dataset are kept.
//!
//! Points come in the order of their positions. Their times only space them out: an age is the sum of the gaps back
//! from the newest point, and hours and days are counted where they have a point. So no clock that jumps, and no time
//! in which a machine is off, empties a history.

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;
/// The hour and the day of the newest point are not over, and come on top.
const HOURS_KEPT: usize = 24;
const DAYS_KEPT: usize = 14;
/// These stay however far apart they are.
const NEWEST_KEPT: usize = 2;

/// One snapshot or copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Point {
    pub unix_ms: u64,
    pub generation: u32,
}

/// Returns the indexes of the points that are due to go. All stay for an hour, then the last of each hour for a day,
/// and then the last of each day and both ends of each generation for two weeks. A log can be replayed only between two
/// points of one generation.
pub fn expired(points: &[Point]) -> Vec<usize> {
    let mut hours = 0;
    let mut days = 0;
    let mut later: Option<Point> = None;
    let mut expired = Vec::new();
    for (index, (point, age_ms)) in points.iter().zip(ages_ms(points)).enumerate().rev() {
        let is_last_of = |period_ms: u64| {
            later.is_some_and(|later| later.unix_ms / period_ms != point.unix_ms / period_ms)
        };
        let is_hourly = is_last_of(HOUR_MS);
        let is_daily = is_last_of(DAY_MS);
        let ends_generation = later.is_some_and(|later| later.generation != point.generation);
        let earlier = index.checked_sub(1).and_then(|before| points.get(before));
        let begins_generation = earlier.is_none_or(|earlier| earlier.generation != point.generation);
        hours += usize::from(is_hourly);
        days += usize::from(is_daily);

        let is_recent = age_ms <= HOUR_MS || points.len() - index <= NEWEST_KEPT;
        let is_kept = is_recent
            || (is_hourly && hours <= HOURS_KEPT)
            || ((is_daily || begins_generation || ends_generation) && days <= DAYS_KEPT);
        if !is_kept {
            expired.push(index);
        }
        later = Some(*point);
    }
    expired
}

/// Returns the index of the point to give up when the disk is short. It is the one that leaves the smallest gap for its
/// age, so the oldest goes last. The newest, the last of the generation before, and the `spared` ones stay.
pub fn next_to_thin(points: &[Point], spared: &[usize]) -> Option<usize> {
    let newest = points.last()?;
    let previous_generation = points.iter().rposition(|point| point.generation != newest.generation);
    let ages = ages_ms(points);
    let gap_per_million = |index: usize| {
        let Some(older) = index.checked_sub(1).and_then(|before| ages.get(before)) else { return u128::MAX };
        let newer = ages.get(index + 1).copied().unwrap_or(0);
        u128::from(older.saturating_sub(newer)) * 1_000_000 / u128::from(*older).max(1)
    };
    let may_go = |index: &usize| Some(*index) != previous_generation && !spared.contains(index);
    (0..points.len() - 1).filter(may_go).min_by_key(|index| gap_per_million(*index))
}

fn ages_ms(points: &[Point]) -> Vec<u64> {
    let mut ages = Vec::with_capacity(points.len());
    let mut age_ms = 0_u64;
    let mut later_ms = points.last().map_or(0, |newest| newest.unix_ms);
    for point in points.iter().rev() {
        age_ms = age_ms.saturating_add(later_ms.saturating_sub(point.unix_ms));
        later_ms = point.unix_ms;
        ages.push(age_ms);
    }
    ages.reverse();
    ages
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE_MS: u64 = 60_000;

    fn add(points: &mut Vec<Point>, unix_ms: u64, generation: u32) {
        points.push(Point { unix_ms, generation });
        for index in expired(points) {
            points.remove(index);
        }
    }

    /// Returns what is left of a month with a snapshot every five minutes, which ends at noon.
    fn month() -> Vec<Point> {
        let mut points = Vec::new();
        for minute in (0..=30 * 1_440 + 720).step_by(5) {
            add(&mut points, minute * MINUTE_MS, 1);
        }
        points
    }

    #[test]
    fn an_hour_is_whole_a_day_is_hourly_and_two_weeks_are_daily() {
        let ages = ages_ms(&month());
        let within = |limit_ms: u64| ages.iter().filter(|age| **age <= limit_ms).count();
        assert_eq!(within(HOUR_MS), 13);
        assert_eq!(within(DAY_MS), 13 + 23);
        assert_eq!(ages.len(), 13 + 23 + 13);
        assert!(ages[0] > 13 * DAY_MS);
    }

    #[test]
    fn both_ends_of_a_generation_outlast_their_day() {
        let mut points = Vec::new();
        for minute in (5..=3 * 1_440).step_by(5) {
            add(&mut points, minute * MINUTE_MS, if minute < 90 { 1 } else { 2 });
        }
        let minutes = Vec::from_iter(points.iter().map(|point| point.unix_ms / MINUTE_MS));
        assert_eq!(minutes[..4], [5, 85, 90, 1_435]);
    }

    #[test]
    fn a_clock_that_jumps_by_a_year_and_back_leaves_the_days() {
        let mut points = month();
        let now_ms = points[points.len() - 1].unix_ms;
        add(&mut points, now_ms + 365 * DAY_MS, 1);
        add(&mut points, now_ms + 10 * MINUTE_MS, 1);
        assert!(points[0].unix_ms < now_ms - 11 * DAY_MS);
        assert!(points.len() > 30);
    }

    #[test]
    fn thinning_spreads_what_is_left_and_spares_the_end_of_the_generation_before() {
        let mut points = month();
        let oldest = points[0];
        let before_restore = points[points.len() - 1];
        for step in 1..=3 {
            add(&mut points, before_restore.unix_ms + step * 5 * MINUTE_MS, 2);
        }
        while points.len() > 6 {
            points.remove(next_to_thin(&points, &[]).unwrap());
        }
        assert_eq!(points[0], oldest);
        assert!(ages_ms(&points).iter().any(|age| (HOUR_MS..3 * DAY_MS).contains(age)));

        while let Some(index) = next_to_thin(&points, &[]) {
            points.remove(index);
        }
        assert_eq!(points.len(), 2);
        assert_eq!(points[0], before_restore);
    }
}
