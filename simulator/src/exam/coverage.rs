//! Coverage: which marked branches of the core the CI scenarios reach.

use std::collections::BTreeMap;

use groundswell_protocol::marks::{self, Mark};

use super::{play, scenarios};
use crate::scenario::{Scenario, catalogue};

/// Fleet size for the catalogue's scenarios.
const NODES: u32 = 7;

/// The scenario name and seed that first reached each mark.
pub type ReachedMarks = BTreeMap<Mark, (String, u64)>;

/// Seeds that CI runs in addition to the catalogue. `swell-exam --marks 300` shows which add coverage.
pub const SEEDS: [u64; 22] =
    [1, 3, 4, 6, 7, 17, 18, 19, 20, 21, 26, 35, 40, 45, 55, 60, 64, 119, 127, 161, 180, 458];

/// Runs the catalogue and then these seeds, stopping once every mark is reached.
pub fn measure_coverage(seeds: impl IntoIterator<Item = u64>) -> ReachedMarks {
    let mut reached = ReachedMarks::new();
    let named = catalogue::names()
        .into_iter()
        .filter_map(|name| Some((catalogue::find(name, Some(NODES))?.ok()?, 1)));
    let drawn = seeds.into_iter().map(|seed| (scenarios::generate(seed), seed));
    for (scenario, seed) in named.chain(drawn) {
        if reached.len() == Mark::ALL.len() {
            break;
        }
        collect_marks(&mut reached, &scenario, seed);
    }
    reached
}

fn collect_marks(reached: &mut ReachedMarks, scenario: &Scenario, seed: u64) {
    let name = scenario.name.clone();
    let (_, marks) = marks::collect(|| play(None, scenario, seed));
    for mark in marks {
        reached.entry(mark).or_insert_with(|| (name.clone(), seed));
    }
}

/// Describes each mark that was not reached.
pub fn unreached(reached: &ReachedMarks) -> Vec<String> {
    let missing = Mark::ALL.iter().filter(|mark| !reached.contains_key(mark));
    missing.map(|mark| format!("{} (protocol/src/{}): {}", mark.name(), mark.file(), mark.means())).collect()
}
