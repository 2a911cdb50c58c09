//! Formats real and simulated measurements as a Markdown comparison table.

use std::fmt::Write as _;

use super::{GossipStats, Milestone, Timeline};

/// Nearest-rank quantile of a sorted slice; 0 if it is empty.
pub(super) fn quantile(sorted: &[u64], permille: usize) -> u64 {
    let index = (sorted.len() * permille).div_ceil(1_000).max(1) - 1;
    sorted.get(index).or(sorted.last()).copied().unwrap_or(0)
}

/// The simulator's deviation as a percentage of the real value.
fn deviation(real: u64, simulated: u64) -> String {
    if real == 0 {
        return "–".to_owned();
    }
    let permille = (i128::from(simulated) - i128::from(real)) * 1_000 / i128::from(real);
    format!("{}{}.{} %", if permille < 0 { "−" } else { "+" }, permille.abs() / 10, permille.abs() % 10)
}

fn seconds(ms: u64) -> String {
    format!("{}.{:02} s", ms / 1_000, ms % 1_000 / 10)
}

/// `part / whole` to two decimal places.
fn ratio(part: u64, whole: u64) -> String {
    let hundredths = part * 100 / whole.max(1);
    format!("{}.{:02}", hundredths / 100, hundredths % 100)
}

/// All real, or all simulated, rollouts.
pub(super) struct Samples {
    pub(super) timelines: Vec<Timeline>,
    /// Summed over all rollouts.
    pub(super) gossip: GossipStats,
}

impl Samples {
    pub(super) fn of(rollouts: Vec<(Timeline, GossipStats)>) -> Self {
        let mut gossip = GossipStats::default();
        let mut timelines = Vec::new();
        for (timeline, cost) in rollouts {
            gossip.add(&cost);
            timelines.push(timeline);
        }
        Self { timelines, gossip }
    }

    fn times(&self, of: impl Fn(&Timeline) -> Vec<u64>) -> Vec<u64> {
        let mut all: Vec<u64> = self.timelines.iter().flat_map(of).collect();
        all.sort_unstable();
        all
    }
}

/// Returns how many of `side`'s rollouts follow the most common real milestone order, and that order.
fn count_in_usual_order(real: &Samples, side: &Samples, targets: &[u32]) -> (usize, Vec<Milestone>) {
    let orders: Vec<Vec<Milestone>> =
        real.timelines.iter().map(|timeline| timeline.milestones(targets)).collect();
    let count = |order: &Vec<Milestone>| orders.iter().filter(|other| *other == order).count();
    let Some(usual) = orders.iter().max_by_key(|order| count(order)) else { return (0, Vec::new()) };
    let same = side.timelines.iter().filter(|timeline| timeline.milestones(targets) == *usual).count();
    (same, usual.clone())
}

pub(super) fn table(real: &Samples, simulated: &Samples, targets: &[u32]) -> String {
    let mut text = String::from("| | real agents | simulated | deviation |\n|---|---|---|---|\n");
    let mut row = |what: &str, real: String, simulated: String, apart: String| {
        // Writing to a string does not fail.
        let _ = writeln!(text, "| {what} | {real} | {simulated} | {apart} |");
    };
    let (same, usual) = count_in_usual_order(real, real, targets);
    let (also, _) = count_in_usual_order(real, simulated, targets);
    let of = |same: usize, side: &Samples| format!("{same} of {}", side.timelines.len());
    row("rollouts in the same order of events", of(same, real), of(also, simulated), String::new());
    let mut times = |what: &str, of: &dyn Fn(&Timeline) -> Vec<u64>| {
        let ours = real.times(of);
        let theirs = simulated.times(of);
        for (name, permille) in [("median", 500), ("p95", 950)] {
            let ours = quantile(&ours, permille);
            let theirs = quantile(&theirs, permille);
            row(&format!("{what}, {name}"), seconds(ours), seconds(theirs), deviation(ours, theirs));
        }
    };
    times("rollout, from publication to done", &|timeline| timeline.done.into_iter().collect());
    for target in targets {
        times(&format!("until {target} ranks are open"), &|timeline| {
            timeline.opened.iter().filter(|(_, open)| open == target).map(|(at, _)| *at).collect()
        });
    }
    times("a node's healthy vote, all nodes", &|timeline| timeline.healthy.clone());
    let ours = &real.gossip;
    let theirs = &simulated.gossip;
    let per_mille = |part: u64, whole: u64| part * 1_000 / whole.max(1);
    let mut ratios = |what: &str, of: &dyn Fn(&GossipStats) -> (u64, u64)| {
        let ours = of(ours);
        let theirs = of(theirs);
        let difference = deviation(per_mille(ours.0, ours.1), per_mille(theirs.0, theirs.1));
        row(what, ratio(ours.0, ours.1), ratio(theirs.0, theirs.1), difference);
    };
    ratios("gossip: duplicates per first copy", &|overlay| (overlay.duplicates, overlay.first_copies));
    ratios("gossip: hops per first copy", &|gossip| (gossip.hops, gossip.paths));
    ratios("gossip: share received directly from the author", &|overlay| (overlay.direct, overlay.paths));
    ratios("gossip: mesh neighbours per node", &|overlay| (overlay.mesh, overlay.mesh_nodes));
    ratios("gossip: requested after an announcement, per 1,000 first copies", &|overlay| {
        (overlay.requested * 1_000, overlay.first_copies)
    });
    row("gossip: most hops", ours.hops_max.to_string(), theirs.hops_max.to_string(), String::new());
    let count = real.timelines.len() as u64;
    let other = simulated.timelines.len() as u64;
    row(
        "gossip: first copies in a rollout, all nodes",
        (ours.first_copies / count.max(1)).to_string(),
        (theirs.first_copies / other.max(1)).to_string(),
        deviation(ours.first_copies / count.max(1), theirs.first_copies / other.max(1)),
    );
    let _ = writeln!(text, "\nThe order: {usual:?}");
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_use_the_nearest_rank() {
        let numbers: Vec<u64> = (1..=20).collect();
        assert_eq!(
            (quantile(&numbers, 500), quantile(&numbers, 950), quantile(&numbers, 1_000)),
            (10, 19, 20)
        );
        assert_eq!((quantile(&[7], 950), quantile(&[], 500)), (7, 0));
    }

    #[test]
    fn deviation_is_relative_to_the_real_value() {
        assert_eq!(deviation(1_000, 1_150), "+15.0 %");
        assert_eq!(deviation(1_000, 899), "−10.1 %");
        assert_eq!(deviation(0, 5), "–");
    }
}
