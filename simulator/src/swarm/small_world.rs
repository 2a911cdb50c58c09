//! Runs the families that have a small world of their own, and no scenario.

use super::{RunResult, SeedRun, crash};
use crate::checkers::Play;
use crate::{datasets, failover};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SmallWorld {
    /// That of [`crate::datasets`].
    State,
    /// That of [`crate::failover`].
    Failover,
}

impl SmallWorld {
    pub fn play(self, seed: u64) -> Play {
        match self {
            Self::State => datasets::play(seed),
            Self::Failover => failover::play(seed),
        }
    }

    /// The command that reproduces a seed's run.
    pub fn command(self, seed: u64) -> String {
        let option = match self {
            Self::State => "--state",
            Self::Failover => "--failover",
        };
        format!("swell-sim swarm {option} --first {seed} --seeds 1")
    }

    pub(super) fn run_seed(self, seed: u64, twice: bool) -> SeedRun {
        let plays = crash::catch_panic(|| (self.play(seed), twice.then(|| self.play(seed))));
        let (first, second) = match plays {
            Ok(plays) => plays,
            Err(what) => {
                let end = RunResult::Crashed { what };
                return SeedRun { seed, nodes: 0, end, impossible: None, events: 0, virtual_ms: 0 };
            }
        };
        let end = match second {
            Some(second) if second.fingerprint != first.fingerprint => RunResult::Differs {
                one: format!("{:016x}", first.fingerprint),
                other: format!("{:016x}", second.fingerprint),
            },
            _ => RunResult::of_violations(&first.violations),
        };
        let Play { nodes, messages, virtual_ms, .. } = first;
        SeedRun { seed, nodes, end, impossible: None, events: messages, virtual_ms }
    }
}
