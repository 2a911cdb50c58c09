//! Draws from the distributions of the load model.
//!
//! Functions come from `libm`, not from the platform, so that a seed gives the same numbers everywhere.

use std::f64::consts::{SQRT_2, TAU};

use crate::generator::Generator;

/// From this expected count on, a binomial distribution is drawn as a normal one.
const NORMAL_FROM: f64 = 30.0;

/// The nearest whole number, within the range of the type.
#[allow(clippy::cast_possible_truncation, reason = "the cast saturates")]
pub(crate) fn whole(number: f64) -> u64 {
    (number + 0.5) as u64
}

/// The probability that a standard normal variable is below `z`.
pub(crate) fn normal_below(z: f64) -> f64 {
    libm::erfc(-z / SQRT_2) / 2.0
}

impl Generator {
    /// Above 0 and below 1.
    pub(crate) fn uniform(&mut self) -> f64 {
        ((self.draw() >> 12) as f64 + 0.5) / (1_u64 << 52) as f64
    }

    /// Standard normal (Box and Muller).
    pub(crate) fn normal(&mut self) -> f64 {
        libm::sqrt(-2.0 * libm::log(self.uniform())) * libm::cos(TAU * self.uniform())
    }

    /// How many of `trials` succeed.
    pub(crate) fn binomial(&mut self, trials: u64, chance: f64) -> u64 {
        if chance > 0.5 {
            return trials - self.binomial(trials, 1.0 - chance);
        }
        let mean = trials as f64 * chance;
        if mean <= 0.0 {
            return 0;
        }
        if mean >= NORMAL_FROM {
            return whole(mean + self.normal() * libm::sqrt(mean * (1.0 - chance))).min(trials);
        }
        let mut exactly = libm::exp(trials as f64 * libm::log1p(-chance));
        let mut left = self.uniform();
        let mut count = 0;
        while left > exactly && exactly > 0.0 && count < trials {
            left -= exactly;
            exactly *= (trials - count) as f64 / (count + 1) as f64 * chance / (1.0 - chance);
            count += 1;
        }
        count
    }

    /// The number of independent arrivals, as the limit of many unlikely ones.
    pub(crate) fn poisson(&mut self, mean: f64) -> u64 {
        const MANY: u64 = 1 << 48;
        self.binomial(MANY, mean / MANY as f64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_have_the_mean_and_variance_of_their_distribution() {
        let mut rng = Generator::new(1);
        for (trials, chance) in [(250, 0.005), (250, 0.4), (20, 0.9), (1 << 40, 1e-11)] {
            let counts: Vec<f64> = (0..20_000).map(|_| rng.binomial(trials, chance) as f64).collect();
            let mean = counts.iter().sum::<f64>() / 20_000.0;
            let variance = counts.iter().map(|count| (count - mean) * (count - mean)).sum::<f64>() / 20_000.0;
            let expected = trials as f64 * chance;
            assert!((mean / expected - 1.0).abs() < 0.03, "{trials} {chance}: {mean}");
            assert!(
                (variance / (expected * (1.0 - chance)) - 1.0).abs() < 0.05,
                "{trials} {chance}: {variance}"
            );
        }
        assert_eq!((rng.binomial(9, 0.0), rng.binomial(9, 1.0), rng.poisson(0.0)), (0, 9, 0));
    }
}
