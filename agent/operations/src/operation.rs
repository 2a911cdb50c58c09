//! The form of everything that changes a fleet: gather, plan, apply.

use groundswell_explain::outline::Outline;
use groundswell_release::problem::Problem;

use crate::context::Context;

/// Something that an operator wants done. The implementing value is the request.
pub trait Operation {
    /// What planning needs to know.
    type Facts;
    type Plan: Plan;
    type Outcome;

    /// Reads the files and asks the fleet. It changes nothing but caches and scratch folders.
    fn gather(&self, context: &Context) -> Result<Self::Facts, Problem>;

    /// Decides, or refuses. It has no IO and no clock.
    fn plan(&self, facts: &Self::Facts) -> Result<Self::Plan, Problem>;

    /// Signs and carries out the plan, and observes the result.
    fn apply(
        &self,
        plan: &Self::Plan,
        facts: &mut Self::Facts,
        context: &Context,
    ) -> Result<Self::Outcome, Problem>;

    /// Brings the facts up to date. An operation that builds something keeps that, and asks only the fleet again.
    fn refresh(&self, facts: &mut Self::Facts, context: &Context) -> Result<(), Problem> {
        *facts = self.gather(context)?;
        Ok(())
    }
}

pub trait Plan {
    /// It must have everything that a person's consent rests on, and nothing that changes by itself, such as the time.
    fn outline(&self) -> Outline;
}

/// The plan of an operation that has nothing to decide beyond what it shows.
impl Plan for Outline {
    fn outline(&self) -> Outline {
        self.clone()
    }
}

/// An operation with its plan, which waits for consent.
pub struct Proposal<O: Operation> {
    operation: O,
    facts: O::Facts,
    plan: O::Plan,
    result: Option<Result<O::Outcome, Problem>>,
}

/// What has come of a consent.
#[derive(Debug, PartialEq, Eq)]
pub enum Applied<'a, T> {
    Done(&'a T),
    /// The fleet has changed since the plan was shown, so nothing was done. The proposal has the new plan.
    Outdated,
}

impl<O: Operation> Proposal<O> {
    pub fn new(operation: O, context: &Context) -> Result<Self, Problem> {
        let facts = operation.gather(context)?;
        let plan = operation.plan(&facts)?;
        Ok(Self { operation, facts, plan, result: None })
    }

    pub fn operation(&self) -> &O {
        &self.operation
    }

    pub fn facts(&self) -> &O::Facts {
        &self.facts
    }

    pub fn plan(&self) -> &O::Plan {
        &self.plan
    }

    /// Applies the plan that a person has agreed to, if it still holds. A second call returns the first one's result.
    pub fn apply(&mut self, context: &Context) -> Result<Applied<'_, O::Outcome>, Problem> {
        if self.result.is_none() && !self.still_holds(context)? {
            return Ok(Applied::Outdated);
        }
        let Self { operation, facts, plan, result } = self;
        match result.get_or_insert_with(|| operation.apply(plan, facts, context)) {
            Ok(outcome) => Ok(Applied::Done(outcome)),
            Err(problem) => Err(problem.clone()),
        }
    }

    /// Plans anew from fresh facts, and returns whether the outline is the same.
    pub fn still_holds(&mut self, context: &Context) -> Result<bool, Problem> {
        let agreed = self.plan.outline();
        context.with_live_agent(|| self.operation.refresh(&mut self.facts, context))?;
        self.plan = self.operation.plan(&self.facts)?;
        Ok(self.plan.outline() == agreed)
    }

    /// Applies a plan that was made or checked just now, and returns all that a report may need.
    pub fn finish(self, context: &Context) -> Result<Finished<O>, Problem> {
        let Self { operation, mut facts, plan, result } = self;
        let outcome = result.unwrap_or_else(|| operation.apply(&plan, &mut facts, context))?;
        Ok(Finished { operation, facts, plan, outcome })
    }
}

pub struct Finished<O: Operation> {
    pub operation: O,
    pub facts: O::Facts,
    pub plan: O::Plan,
    pub outcome: O::Outcome,
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::sync::Arc;

    use groundswell_release::observer::Unobserved;

    use super::*;
    use crate::context::Choices;

    /// Restarts as many machines as there are.
    #[derive(Default)]
    struct Restart {
        machines: Cell<u32>,
        restarted: Cell<u32>,
    }

    impl Plan for u32 {
        fn outline(&self) -> Outline {
            Outline { steps: vec![format!("{self} machines restart")], ..Outline::default() }
        }
    }

    impl Operation for &Restart {
        type Facts = u32;
        type Plan = u32;
        type Outcome = u32;

        fn gather(&self, _: &Context) -> Result<u32, Problem> {
            Ok(self.machines.get())
        }

        fn plan(&self, facts: &u32) -> Result<u32, Problem> {
            Ok(*facts)
        }

        fn apply(&self, plan: &u32, _: &mut u32, _: &Context) -> Result<u32, Problem> {
            self.restarted.update(|restarted| restarted + plan);
            Ok(self.restarted.get())
        }
    }

    #[test]
    fn a_changed_plan_needs_a_new_consent_and_is_applied_once() {
        let context = Context::new(Choices::default(), Arc::new(Unobserved), None);
        let restart = Restart { machines: Cell::new(2), ..Restart::default() };
        let mut proposal = Proposal::new(&restart, &context).unwrap();

        restart.machines.set(3);
        assert_eq!(proposal.apply(&context), Ok(Applied::Outdated));
        assert_eq!(restart.restarted.get(), 0);
        assert_eq!(proposal.apply(&context), Ok(Applied::Done(&3)));

        restart.machines.set(4);
        assert_eq!(proposal.apply(&context), Ok(Applied::Done(&3)));
        assert_eq!(proposal.finish(&context).unwrap().outcome, 3);
    }
}
