//! Counts the labels and scores of a model's answers in a bounded number of bins, and measures how far two such
//! distributions have drifted apart.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Bins for each unit of a score from -1 to 1. Beyond that each is a quarter wider than the one before.
const BINS_TO_ONE: f64 = 20.0;
const BIN_GROWTH: f64 = 1.25;
const BIN_MAX: f64 = 120.0;
/// The mean of Kolmogorov's distribution.
const KOLMOGOROV_MEAN: f64 = 0.87;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Distribution {
    /// Labels are counted by one byte of their hash, since a label may be a client's text.
    labels: BTreeMap<u8, u32>,
    scores: BTreeMap<i8, u32>,
}

fn add_to<K: Ord>(bins: &mut BTreeMap<K, u32>, key: K, count: u32) {
    let bin = bins.entry(key).or_default();
    *bin = bin.saturating_add(count);
}

fn total<K>(bins: &BTreeMap<K, u32>) -> u64 {
    bins.values().copied().map(u64::from).sum()
}

/// Two samples, bin by bin.
struct Comparison {
    /// Each bin's share of the first and of the second sample, in the order of the bins.
    shares: Vec<[f64; 2]>,
    /// 1/n + 1/m for samples of n and m answers. Differences by chance grow with its root.
    inverse_sizes: f64,
}

impl Comparison {
    /// Returns `None` if either sample is empty.
    fn new<K: Ord + Copy>(first: &BTreeMap<K, u32>, second: &BTreeMap<K, u32>) -> Option<Self> {
        let mut shares = BTreeMap::<K, [f64; 2]>::new();
        let mut inverse_sizes = 0.0;
        for (side, bins) in [first, second].into_iter().enumerate() {
            let size = total(bins);
            if size == 0 {
                return None;
            }
            inverse_sizes += 1.0 / size as f64;
            for (key, count) in bins {
                shares.entry(*key).or_default()[side] = f64::from(*count) / size as f64;
            }
        }
        Some(Self { shares: shares.into_values().collect(), inverse_sizes })
    }

    /// Returns the total variation distance, less what chance alone would give.
    fn label_distance(self) -> f64 {
        let beyond_chance = |[first, second]: [f64; 2]| {
            let share = first.midpoint(second);
            let by_chance = (std::f64::consts::FRAC_2_PI * share * (1.0 - share) * self.inverse_sizes).sqrt();
            (first - second).abs() - by_chance
        };
        self.shares.into_iter().map(beyond_chance).sum::<f64>() / 2.0
    }

    /// Returns the Kolmogorov-Smirnov distance, less what chance alone would give.
    fn score_distance(self) -> f64 {
        let mut gap: f64 = 0.0;
        let mut widest_gap: f64 = 0.0;
        for [first, second] in self.shares {
            gap += first - second;
            widest_gap = widest_gap.max(gap.abs());
        }
        widest_gap - KOLMOGOROV_MEAN * self.inverse_sizes.sqrt()
    }
}

impl Distribution {
    /// Counts one answer.
    pub fn add(&mut self, label: Option<&str>, score: Option<f64>) {
        if let Some(label) = label {
            add_to(&mut self.labels, blake3::hash(label.as_bytes()).as_bytes()[0], 1);
        }
        if let Some(score) = score {
            let size = score.abs();
            let bin = if size <= 1.0 { size * BINS_TO_ONE } else { BINS_TO_ONE + size.log(BIN_GROWTH) };
            // So that 0 and 1 share a bin with what is nearly that.
            let bin = (bin.ceil() - 1.0).clamp(0.0, BIN_MAX);
            #[expect(clippy::cast_possible_truncation, reason = "it is whole and in range")]
            add_to(&mut self.scores, if score < 0.0 { -1.0 - bin } else { bin } as i8, 1);
        }
    }

    pub fn merge(&mut self, other: &Self) {
        for (key, count) in &other.labels {
            add_to(&mut self.labels, *key, *count);
        }
        for (key, count) in &other.scores {
            add_to(&mut self.scores, *key, *count);
        }
    }

    pub fn count(&self) -> u64 {
        total(&self.labels).max(total(&self.scores))
    }

    /// The share of answers that differ beyond chance. `None` if one has only labels and the other only scores.
    pub fn distance(&self, other: &Self) -> Option<f64> {
        let labels = Comparison::new(&self.labels, &other.labels).map(Comparison::label_distance);
        let scores = Comparison::new(&self.scores, &other.scores).map(Comparison::score_distance);
        let larger = labels.into_iter().chain(scores).reduce(f64::max)?;
        Some(larger.clamp(0.0, 1.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// From 0 to 1, the same for the same arguments.
    fn draw(seed: u64, index: u64) -> f64 {
        let hash = blake3::hash(&[seed.to_le_bytes(), index.to_le_bytes()].concat());
        f64::from(u16::from_le_bytes([hash.as_bytes()[0], hash.as_bytes()[1]])) / 65_536.0
    }

    fn sample(seed: u64, count: u64, answer: impl Fn(f64) -> (Option<String>, Option<f64>)) -> Distribution {
        let mut all = Distribution::default();
        for (label, score) in (0..count).map(|index| answer(draw(seed, index))) {
            all.add(label.as_deref(), score);
        }
        all
    }

    #[test]
    fn chance_alone_is_seldom_a_drift_however_many_labels_there_are() {
        for labels in [2.0, 20.0, 5_000.0] {
            let answer = |drawn: f64| (Some((drawn * labels).floor().to_string()), Some(drawn));
            let baseline = sample(0, 500, answer);
            let beyond =
                (1..=100).filter(|seed| sample(*seed, 200, answer).distance(&baseline).unwrap() > 0.1);
            assert!(beyond.count() <= 2, "{labels} labels");
        }
    }

    #[test]
    fn a_quarter_of_answers_that_move_is_found_in_labels_and_in_scores_of_any_size() {
        let labels = |limit: f64| move |drawn: f64| (Some((drawn < limit).to_string()), None);
        let distance = sample(1, 2_000, labels(0.5)).distance(&sample(2, 2_000, labels(0.75))).unwrap();
        assert!((0.2..0.3).contains(&distance), "{distance}");
        for scale in [1.0, -12.0, 1e6] {
            let scores = |moved: f64| {
                move |drawn: f64| (None, Some(if drawn < moved { 0.9 } else { drawn / 2.0 } * scale))
            };
            let distance = sample(1, 2_000, scores(0.0)).distance(&sample(2, 2_000, scores(0.25))).unwrap();
            assert!((0.19..0.3).contains(&distance), "{distance} at {scale}");
        }
    }
}
