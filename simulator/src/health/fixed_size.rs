//! The yardstick: a fixed-size test that is looked at again and again, with the numbers of Kayenta's judge.
//!
//! It compares two time series by the Mann-Whitney U test. The canary is high if the whole 98 % interval of the shift
//! lies above a quarter of the shift's Hodges-Lehmann estimate.

/// The standard normal quantile for a two-sided interval of 98 %.
const Z: f64 = 2.326_348;
const TOLERANCE: f64 = 0.25;

/// False while the series are too short for such an interval.
pub(super) fn is_high(canary: &[i64], control: &[i64]) -> bool {
    let pairs = (canary.len() * control.len()) as f64;
    let deviation = libm::sqrt(pairs * (canary.len() + control.len() + 1) as f64 / 12.0);
    // How many differences lie below the interval, by the normal approximation of U with continuity correction.
    let outside = pairs / 2.0 - Z * deviation - 0.5;
    if outside < 0.0 {
        return false;
    }
    let outside = usize::try_from(crate::machine::draws::whole(libm::floor(outside))).unwrap_or(0);
    let mut shifts: Vec<i64> =
        canary.iter().flat_map(|one| control.iter().map(move |other| one.saturating_sub(*other))).collect();
    let middle = shifts.len() / 2;
    let estimate = *shifts.select_nth_unstable(middle).1;
    let lowest = *shifts.select_nth_unstable(outside).1;
    lowest as f64 > TOLERANCE * estimate.abs() as f64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generator::Generator;

    #[test]
    fn one_look_keeps_its_level_and_finds_a_shift() {
        let mut rng = Generator::new(1);
        let mut high = |shift: i64| {
            let mut series = |shift| (0..30).map(|_| rng.index(1000) as i64 + shift).collect::<Vec<_>>();
            (0..1000).filter(|_| is_high(&series(shift), &series(0))).count()
        };
        assert!(high(0) <= 10);
        assert!(high(500) >= 990);
        assert!(!is_high(&[9, 9], &[1, 1]) && !is_high(&[], &[]));
    }
}
