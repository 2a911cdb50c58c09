//! Labels and scores of answers, counted in a bounded number of bins.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Bins for each unit of a score from -1 to 1. Beyond that each is a quarter wider than the one before.
const BINS_TO_ONE: f64 = 20.0;
const BIN_MAX: f64 = 120.0;
/// The mean of Kolmogorov's distribution.
const KOLMOGOROV_MEAN: f64 = 0.87;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Distribution {
    /// By one byte of a hash, since a label may be a client's text.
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

/// Each bin's share in both, in order, and 1/n + 1/m. `None` if one is empty.
fn shares<K: Ord + Copy>(one: &BTreeMap<K, u32>, other: &BTreeMap<K, u32>) -> Option<(Vec<[f64; 2]>, f64)> {
    let mut both = BTreeMap::<K, [f64; 2]>::new();
    let mut inverse = 0.0;
    for (side, bins) in [one, other].into_iter().enumerate() {
        let all = Some(total(bins)).filter(|all| *all > 0)? as f64;
        inverse += 1.0 / all;
        bins.iter().for_each(|(key, count)| both.entry(*key).or_default()[side] = f64::from(*count) / all);
    }
    Some((both.into_values().collect(), inverse))
}

impl Distribution {
    pub fn add(&mut self, label: Option<&str>, score: Option<f64>) {
        if let Some(label) = label {
            add_to(&mut self.labels, blake3::hash(label.as_bytes()).as_bytes()[0], 1);
        }
        if let Some(score) = score {
            let size = score.abs();
            let bin = if size <= 1.0 { size * BINS_TO_ONE } else { BINS_TO_ONE + size.log(1.25) };
            // So that 0 and 1 share a bin with what is nearly that.
            let bin = (bin.ceil() - 1.0).clamp(0.0, BIN_MAX);
            #[expect(clippy::cast_possible_truncation, reason = "it is whole and in range")]
            add_to(&mut self.scores, if score < 0.0 { -1.0 - bin } else { bin } as i8, 1);
        }
    }

    pub fn merge(&mut self, other: &Self) {
        other.labels.iter().for_each(|(key, count)| add_to(&mut self.labels, *key, *count));
        other.scores.iter().for_each(|(key, count)| add_to(&mut self.scores, *key, *count));
    }

    pub fn count(&self) -> u64 {
        total(&self.labels).max(total(&self.scores))
    }

    /// The share of answers that differ beyond chance. `None` if one has only labels and the other only scores.
    pub fn distance(&self, other: &Self) -> Option<f64> {
        let of_labels = shares(&self.labels, &other.labels).map(|(bins, inverse)| {
            let beyond_chance = |[one, other]: [f64; 2]| {
                let share = one.midpoint(other);
                (one - other).abs() - (std::f64::consts::FRAC_2_PI * share * (1.0 - share) * inverse).sqrt()
            };
            bins.into_iter().map(beyond_chance).sum::<f64>() / 2.0
        });
        let of_scores = shares(&self.scores, &other.scores).map(|(bins, inverse)| {
            let gaps = bins.into_iter().scan(0.0, |gap, [one, other]| {
                *gap += one - other;
                Some(f64::abs(*gap))
            });
            gaps.fold(0.0, f64::max) - KOLMOGOROV_MEAN * inverse.sqrt()
        });
        of_labels.into_iter().chain(of_scores).reduce(f64::max).map(|distance| distance.clamp(0.0, 1.0))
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
