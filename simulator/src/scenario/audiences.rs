//! Adds releases for parts of the fleet to a generated scenario, and a machine that is off meanwhile. All of it comes
//! from streams of its own, so the seed's faults stay as they are.

use groundswell_protocol::trust::manifest::Select;

use super::catalogue::release;
use super::releases::{Expect, HealthModel, ReleaseSpec};
use super::{Act, Group, Scenario, Selector, Step, When};
use crate::generator::Generator;

/// Above the releases of the seed itself, below those of its thieves.
const FIRST_SEQUENCE: u64 = 4;
const PUBLISHED_MILLISECONDS: (u64, u64) = (2_000, 120_000);

pub fn add(scenario: &mut Scenario, seed: u64) {
    let root = Generator::new(seed).split("audiences", 0);
    scenario.about.push_str(", with audiences");
    scenario.limit_seconds *= 2;
    let labels = scenario.labels();
    let mut added: Vec<ReleaseSpec> = Vec::new();
    for number in 0..root.split("count", 0).between(1, 4) {
        let mut draw = root.split("release", number);
        let select = audience(&labels, &mut draw);
        let last = added.last().map(|one| one.sequence);
        // Two jobs that release to two audiences at once take the same sequence.
        let is_free =
            |last: &u64| added.iter().all(|one| one.sequence != *last || !one.select.overlaps(&select));
        let shared = last.filter(is_free).filter(|_| draw.chance(600));
        let sequence = shared.unwrap_or(last.map_or(FIRST_SEQUENCE, |last| last + 1));
        let health = if draw.chance(200) { HealthModel::FailsAtBoot } else { HealthModel::Good };
        let version = format!("{sequence}.0.{number}");
        added.push(ReleaseSpec { select, health, expect: Some(Expect::Ends), ..release(&version, sequence) });
        let at = draw.between(PUBLISHED_MILLISECONDS.0, PUBLISHED_MILLISECONDS.1);
        let act = Act::Publish { release: scenario.releases.len() + added.len() - 1, on: Selector::Node(0) };
        scenario.steps.push(Step { when: When::At(at), act });
    }
    scenario.releases.extend(added);
    // Later releases may take the machines that the seed's own would have completed or failed on.
    scenario.goal = super::Goal::Ends(scenario.goal.release());
    let mut draw = root.split("absence", 0);
    if scenario.nodes > 3 && draw.chance(700) {
        let node = u32::try_from(draw.between(1, u64::from(scenario.nodes) - 1)).unwrap_or(1);
        let act = Act::Crash { who: Selector::Node(node), back_after: Some(draw.between(60_000, 400_000)) };
        scenario.steps.push(Step { when: When::At(draw.between(1_000, 30_000)), act });
    }
}

/// The zones of one to three machines, perhaps only their rings or classes there.
fn audience(labels: &[Group], draw: &mut Generator) -> Select {
    let chosen: Vec<&Group> = (0..draw.between(1, 3)).map(|_| &labels[draw.index(labels.len())]).collect();
    let mut list = |permille, label: fn(&Group) -> &String| {
        let mut all: Vec<String> = chosen.iter().map(|group| label(group).clone()).collect();
        all.sort();
        all.dedup();
        if draw.chance(permille) { all } else { Vec::new() }
    };
    let select = Select {
        labels: std::collections::BTreeMap::new(),
        zones: list(850, |group| &group.zone),
        rings: list(300, |group| &group.ring),
        classes: list(300, |group| &group.class),
    };
    if select.is_everybody() { Select { zones: vec![chosen[0].zone.clone()], ..select } } else { select }
}

#[cfg(test)]
mod tests {
    use crate::determinism::run_twice;
    use crate::scenario::file;
    use crate::swarm::{Extras, generate};

    const AUDIENCES: Extras =
        Extras { rules: false, gates: false, audiences: true, replicas: false, migrations: false };

    #[test]
    fn scenarios_with_audiences_are_valid_and_some_share_a_sequence() {
        let mut shared = 0;
        for seed in 0..100 {
            let scenario = generate(seed, &(1..=20), AUDIENCES);
            let text = file::write(&scenario);
            assert_eq!(file::parse(&text, "random", None).as_ref(), Ok(&scenario), "{text}");
            shared +=
                scenario.releases.windows(2).filter(|pair| pair[0].sequence == pair[1].sequence).count();
        }
        assert!(shared > 10, "{shared}");
    }

    fn check_seeds(seeds: std::ops::RangeInclusive<u64>) {
        for seed in seeds {
            let outcome = run_twice(&generate(seed, &(4..=8), AUDIENCES), seed);
            let outcome = outcome.unwrap_or_else(|parting| panic!("{parting}"));
            assert!(outcome.violations.is_empty(), "seed {seed}: {}", outcome.summary());
        }
    }

    #[test]
    fn properties_hold_with_audiences_for_seeds_1_to_3() {
        check_seeds(1..=3);
    }

    #[test]
    #[ignore = "long"]
    fn properties_hold_with_audiences_for_seeds_4_to_200() {
        check_seeds(4..=200);
    }
}
