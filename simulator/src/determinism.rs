//! Checks determinism: runs a scenario twice and finds the first event that differs.
//!
//! Rolling fingerprints never converge after diverging, so bisection finds the first differing checkpoint. Two more
//! runs then describe each event since the checkpoint before it.

use std::fmt;

use crate::report::Outcome;
use crate::scenario::Scenario;
use crate::world::World;
use crate::world::fingerprint::{Checkpoint, DescribedEvent, Fingerprint, RunOptions};

/// Events between checkpoints.
const CHECKPOINT_EVENTS: u64 = 4_096;

/// Where two runs of one seed diverge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Divergence {
    /// The final fingerprints.
    pub fingerprints: (u64, u64),
    /// The last matching checkpoint, if any.
    pub agreed: Option<Checkpoint>,
    /// The first differing event in each run; `None` if that run had already ended.
    pub events: (Option<DescribedEvent>, Option<DescribedEvent>),
}

impl Divergence {
    /// The number of the first differing event; `None` if the difference did not reproduce.
    pub fn event(&self) -> Option<u64> {
        self.events.0.as_ref().or(self.events.1.as_ref()).map(|event| event.after.event)
    }
}

impl fmt::Display for Divergence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "two runs of one seed differ: {:016x}, {:016x}",
            self.fingerprints.0, self.fingerprints.1
        )?;
        let agreed = self.agreed.map_or(0, |checkpoint| checkpoint.event + 1);
        writeln!(f, "  the first {agreed} events were the same")?;
        if self.event().is_none() {
            return writeln!(f, "  the difference did not reproduce");
        }
        for (name, event) in [("one run", &self.events.0), ("the other", &self.events.1)] {
            match event {
                Some(DescribedEvent { after, description: what }) => {
                    let seconds = after.micros / 1_000_000;
                    let micros = after.micros % 1_000_000;
                    writeln!(f, "  {name}: event {} at {seconds}.{micros:06} s: {what}", after.event)?;
                    writeln!(f, "    then {:016x}", after.fingerprint)?;
                }
                None => writeln!(f, "  {name}: had ended")?,
            }
        }
        Ok(())
    }
}

/// Runs a scenario twice and fails if the runs diverge.
pub fn run_twice(scenario: &Scenario, seed: u64) -> Result<Outcome, Box<Divergence>> {
    compare(|options| World::play_with(scenario.clone(), seed, Box::new(|_| {}), options))
}

/// Compares two runs, and plays two more if they differ.
fn compare(mut play: impl FnMut(RunOptions) -> (Outcome, Fingerprint)) -> Result<Outcome, Box<Divergence>> {
    let checked = || RunOptions { checkpoint_every: CHECKPOINT_EVENTS, ..RunOptions::default() };
    let (outcome, one) = play(checked());
    let (_, other) = play(checked());
    if one.value() == other.value() && one.events() == other.events() {
        return Ok(outcome);
    }
    let same = common_prefix(&one.checkpoints, &other.checkpoints);
    let agreed = same.checked_sub(1).map(|last| one.checkpoints[last]);
    let from = agreed.map_or(0, |checkpoint| checkpoint.event + 1);
    let window = || RunOptions { describe: from..from + CHECKPOINT_EVENTS, ..RunOptions::default() };
    let first = play(window()).1.described;
    let second = play(window()).1.described;
    let parted = (0..first.len().max(second.len())).find(|index| first.get(*index) != second.get(*index));
    let events = parted.map_or((None, None), |at| (first.get(at).cloned(), second.get(at).cloned()));
    Err(Box::new(Divergence { fingerprints: (one.value(), other.value()), agreed, events }))
}

/// The number of leading checkpoints that match.
fn common_prefix(one: &[Checkpoint], other: &[Checkpoint]) -> usize {
    let pairs: Vec<bool> = one.iter().zip(other).map(|(a, b)| a == b).collect();
    pairs.partition_point(|same| *same)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::catalogue;

    fn calm_day() -> Scenario {
        catalogue::named("calm-day", 4).expect("BUG: the catalogue has this scenario")
    }

    #[test]
    fn two_runs_of_one_seed_match() {
        let outcome = run_twice(&calm_day(), 3).unwrap_or_else(|divergence| panic!("{divergence}"));
        assert_eq!(outcome.nodes, 4);
    }

    #[test]
    fn an_injected_difference_is_located_exactly() {
        for planted in [0, 1, 700, 1_234] {
            let mut runs = 0;
            let divergence = compare(|options| {
                runs += 1;
                let planted = (runs % 2 == 0).then_some(planted);
                World::play_with(calm_day(), 3, Box::new(|_| {}), RunOptions { planted, ..options })
            });
            let divergence = divergence.expect_err("every second run differs");
            assert_eq!(divergence.event(), Some(planted), "{divergence}");
            let one = divergence.events.0.as_ref();
            let other = divergence.events.1.as_ref();
            assert_eq!(
                one.map(|event| &event.description),
                other.map(|event| &event.description),
                "the same event"
            );
            assert_ne!(one, other, "with other consequences");
            assert_eq!(runs, 4);
        }
    }

    #[test]
    fn bisection_finds_the_first_differing_checkpoint() {
        let point = |event, fingerprint| Checkpoint { event, micros: event, fingerprint };
        let one: Vec<Checkpoint> = (0..100).map(|n| point(n, n)).collect();
        for parts in 0..=100 {
            let other: Vec<Checkpoint> = (0..100).map(|n| point(n, n + u64::from(n >= parts))).collect();
            assert_eq!(common_prefix(&one, &other) as u64, parts);
        }
    }
}
