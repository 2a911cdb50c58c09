//! Errors that are so many, and so steady, that a rule need not wait out its time.

use super::metric::{Metric, ONE, Value};
use super::rule::{Action, Rule, Test};
use super::sample::saturate;
use super::series::Series;
use crate::time::{Span, Time};

/// Errors must show in this many stretches in a row, so that a hiccup of a second or two does not count.
const STRETCHES: usize = 3;
const STRETCH_MIN: Span = Span::seconds(3);
/// With little traffic a stretch grows until it has this many errors or requests.
const ERRORS_MIN: u64 = 2;
const REQUESTS_MAX: u64 = 20;

/// The share from which errors are a surge; `None` for any other rule. `before` is the old version's.
pub fn threshold(rule: &Rule, before: Option<Value>) -> Option<Value> {
    let (Metric::ErrorRatio, Test::Above(limit), Action::Stop) = (&rule.metric, rule.test, rule.then) else {
        return None;
    };
    Some(limit.max(before.unwrap_or(0)).saturating_mul(2).max(ONE / 10))
}

/// The share of errors, if they surge up to the newest request.
pub fn share(series: &Series, threshold: Value) -> Option<Value> {
    let share = |bad: u64, count: u64| saturate(i128::from(bad) * i128::from(ONE) / i128::from(count.max(1)));
    let mut samples = series.shares_from_newest().peekable();
    samples.clone().find(|(_, _, count)| *count > 0).filter(|(_, bad, _)| *bad > 0)?;
    let mut all = (0, 0);
    for _ in 0..STRETCHES {
        let ends: Time = samples.peek()?.0;
        let mut bad: u64 = 0;
        let mut count: u64 = 0;
        loop {
            let (_, more_bad, more) = samples.next()?;
            bad += more_bad;
            count += more;
            // A sample covers the time since the one before it.
            let is_long = samples.peek().is_none_or(|(begins, ..)| ends >= *begins + STRETCH_MIN);
            if is_long && (bad >= ERRORS_MIN || count >= REQUESTS_MAX) {
                break;
            }
        }
        (bad >= ERRORS_MIN && share(bad, count) >= threshold).then_some(())?;
        all = (all.0 + bad, all.1 + count);
    }
    Some(share(all.0, all.1))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measure::Sample;

    /// The second in which it is first found.
    fn found_at(each_second: impl Fn(u64) -> (u64, u64)) -> Option<u64> {
        let mut series = Series::default();
        (1..=60).find(|second| {
            let (bad, count) = each_second(*second);
            series.push(Time(second * 1000), Sample::Share { bad, count });
            share(&series, ONE / 10).is_some()
        })
    }

    #[test]
    fn steady_errors_are_found_in_seconds_and_hiccups_never() {
        assert_eq!(found_at(|_| (33, 100)), Some(7));
        assert_eq!(found_at(|second| (u64::from(second % 3 == 0), 1)), Some(18), "with little traffic");
        assert_eq!(found_at(|second| (if second > 30 { 100 } else { 0 }, 100)), Some(37));
        assert_eq!(found_at(|second| (if (10..16).contains(&second) { 100 } else { 0 }, 100)), None);
        assert_eq!(found_at(|_| (9, 100)), None);
        assert_eq!(found_at(|second| (u64::from(second < 6), u64::from(second < 6))), None);
    }
}
