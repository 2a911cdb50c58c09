//! Tries one place of a restore point after another.

use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_state::restore_points::Kept;

use crate::context::Context;
use crate::members::Machine;

/// A restore point with its places, the cheapest first.
#[derive(Clone, Debug)]
pub struct RestoreFrom {
    pub unix_ms: u64,
    pub places: Vec<Keeping>,
}

/// One place that keeps a restore point.
#[derive(Clone, Debug)]
pub struct Keeping {
    pub kept: Kept,
    /// Such as "snapshot 7 on db-1".
    pub description: String,
    /// The machine that has it as a snapshot, if the operator's own member list has that machine.
    pub keeper: Option<Machine>,
}

impl Keeping {
    pub(crate) fn keeper(&self, what: &str) -> Result<&Machine, Problem> {
        let why = "that machine is not in the member list";
        self.keeper.as_ref().ok_or_else(|| Problem::refused(what, why, "run `swell fleet sync`"))
    }
}

/// After any other failure the machine may still be at work, or would refuse again.
pub(super) fn may_be_damage(error: &Problem) -> bool {
    matches!(error.kind, ProblemKind::Local | ProblemKind::BadInput | ProblemKind::NotFound)
}

impl RestoreFrom {
    /// Goes to the next place for as long as `goes_on` allows. Returns the one that has worked.
    pub(crate) fn try_each<T>(
        &self,
        component: &ComponentName,
        goes_on: impl Fn(&Problem) -> bool,
        context: &Context,
        attempt: impl Fn(&Keeping) -> Result<T, Problem>,
    ) -> Result<(&Keeping, T), Problem> {
        let mut reasons = Vec::new();
        for (index, place) in self.places.iter().enumerate() {
            let error = match attempt(place) {
                Ok(outcome) => return Ok((place, outcome)),
                Err(error) => error,
            };
            let reason = format!("{}: {}", place.description, error.why);
            if index + 1 == self.places.len() || !goes_on(&error) {
                reasons.push(reason);
                return Err(with_way_out(Problem { why: reasons.join("; "), ..error }, component));
            }
            context.observer.note(&format!("{reason}; trying the next place"));
            reasons.push(reason);
        }
        unreachable!("BUG: a point is kept somewhere")
    }
}

fn with_way_out(mut error: Problem, component: &ComponentName) -> Problem {
    if matches!(error.kind, ProblemKind::Local | ProblemKind::BadInput) {
        error.todo += &format!(
            "; if this point is damaged, name an earlier time from `swell snapshot list {component} --all`"
        );
    }
    error
}
