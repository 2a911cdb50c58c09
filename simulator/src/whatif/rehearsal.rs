//! How long a good release takes under a plan, on a real census and from a given moment.
//!
//! Approvals are given at once, checks pass, and a critical release ignores its windows. Waits for windows and soaks
//! are jumped over, and added to the result.

use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::plan::{BadPlan, Plan};
use serde::Serialize;

use super::{Percentiles, Question, Situation, SituationRun, groups_of, leave_out_own_metrics, play};
use crate::scenario::NODES_MAX;
use crate::scenario::load::LoadSpec;
use crate::swarm::pool;

#[derive(Clone, Debug)]
pub struct Rehearsal {
    /// With its time zones resolved.
    pub plan: Plan,
    /// The machines that the release is for. If none is an elector, all stand in for the jury.
    pub members: Vec<Enrolment>,
    /// When it is published, in Unix seconds.
    pub start: u64,
    /// When its manifest expires.
    pub expires: u64,
    /// Size of the new tree.
    pub bytes: u64,
    pub seeds: u64,
    /// Parallel runs.
    pub threads: usize,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub struct Durations {
    pub runs: u64,
    pub completed: u64,
    pub stopped: u64,
    /// Runs that violated a property, which is a bug in the simulator or the core.
    pub breached: u64,
    /// From publishing until it was done or stopped.
    pub milliseconds: Percentiles,
    /// The median of the waits that were jumped over. `milliseconds` includes them.
    pub skipped_ms: u64,
}

#[derive(Debug, thiserror::Error)]
pub enum Unplayable {
    #[error("the release is for {0} machines, and 1 to {NODES_MAX} can be simulated: select others")]
    Size(usize),
    #[error("the plan is not valid: {0}")]
    Plan(#[from] BadPlan),
    #[error("the release would expire before it is published: give it a later expiry")]
    Expired,
}

/// Plays the plan with each seed, calling `on_finish` after each run.
pub fn durations(rehearsal: &Rehearsal, on_finish: &mut dyn FnMut()) -> Result<Durations, Unplayable> {
    let Rehearsal { start, expires, bytes, seeds, threads, .. } = *rehearsal;
    if !(1..=NODES_MAX as usize).contains(&rehearsal.members.len()) {
        return Err(Unplayable::Size(rehearsal.members.len()));
    }
    if expires <= start {
        return Err(Unplayable::Expired);
    }
    rehearsal.plan.check()?;
    let mut plan = rehearsal.plan.clone();
    let mut groups = groups_of(&rehearsal.members);
    leave_out_own_metrics(&mut plan);
    if groups.iter().all(|group| !group.elector) {
        groups.iter_mut().for_each(|group| group.elector = true);
    }
    let load = LoadSpec::default();
    let delta_bytes = None;
    let slower = None;
    let errors = None;
    let question =
        Question { plan, groups, start, expires, bytes, delta_bytes, load, slower, errors, seeds, threads };
    let mut runs: Vec<SituationRun> = Vec::new();
    pool::run_parallel(
        threads,
        seeds,
        |number| play(&question, Situation::Good, 1 + number),
        |_, run| {
            on_finish();
            runs.push(run);
            true
        },
    );
    let ended = |how: &str| runs.iter().filter(|run| run.ending.as_deref() == Some(how)).count() as u64;
    let spread = |of: fn(&SituationRun) -> u64| Percentiles::of(runs.iter().map(of).collect());
    Ok(Durations {
        runs: runs.len() as u64,
        completed: ended("done"),
        stopped: ended("stopped"),
        breached: runs.iter().filter(|run| run.violated).count() as u64,
        milliseconds: spread(|run| run.until_ended_ms),
        skipped_ms: spread(|run| run.skipped_ms).median,
    })
}
