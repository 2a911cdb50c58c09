//! `swell snapshot copies` and `fetch`: the encrypted copies on other members.

use groundswell_api::calls::request::State;
use groundswell_explain::outline::Outline;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::state::Claim;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::problem::Problem;
use groundswell_state::restore_points::{Current, current_copy};
use serde::Serialize;

use crate::context::Context;
use crate::copies::{FoundCopy, RecoveryKey, Survey, named_owner, owner_of};
use crate::courier::{Authority, Courier};
use crate::datasets::claims_for;
use crate::incomplete;
use crate::members::{Machine, find, members_of};
use crate::operation::{Operation, Plan};
use crate::risks::Risk;
use crate::transit::{self, Cargo, Executor, Site, Step};

/// All copies that members keep.
pub struct Overview {
    pub survey: Survey,
    pub problems: Vec<CopyProblem>,
    pub names: Admitted,
}

/// Why a component's snapshot was skipped, or has too few copies.
#[derive(Serialize)]
pub struct CopyProblem {
    pub owner: NodeId,
    pub component: ComponentName,
    pub why: String,
}

pub fn list(context: &Context) -> Result<Overview, Problem> {
    let daemon = context.daemon()?;
    let status = daemon.status()?.node;
    let _spinner = context.observer.spinner("asking the members");
    let mut members = members_of(&status);
    let survey = Survey::of(&daemon, &members);
    members.retain(|member| !survey.silent.contains(member));

    let mut problems = Vec::new();
    for (owner, views) in daemon.ask_each(&members, &State) {
        for view in views.unwrap_or_default() {
            if let Some(why) = view.problem {
                problems.push(CopyProblem { owner, component: view.component, why });
            }
        }
    }
    Ok(Overview { survey, problems, names: context.wording(&status).names })
}

/// Makes a copy a snapshot on the agent's own machine.
pub struct Fetch {
    pub component: ComponentName,
    /// The machine whose state is meant. Without it, that is the agent's own.
    pub owner: Option<String>,
    /// The time of the copy. Without it, the current one is meant.
    pub unix_ms: Option<u64>,
    pub recovery: RecoveryKey,
}

pub struct Facts {
    machine: Machine,
    /// The copies that the request could mean.
    copies: Vec<FoundCopy>,
    claims: Vec<Claim>,
    accepts_loss: bool,
    /// The headline of any error.
    what: String,
}

pub struct FetchPlan {
    step: Step,
    /// It may have writes that a restore has undone.
    pub is_undone: bool,
}

impl Plan for FetchPlan {
    fn outline(&self) -> Outline {
        transit::outline(std::slice::from_ref(&self.step))
    }
}

impl Operation for Fetch {
    type Facts = Facts;
    type Plan = FetchPlan;
    /// The id of the snapshot.
    type Outcome = u64;

    fn gather(&self, context: &Context) -> Result<Facts, Problem> {
        let daemon = context.machine_daemon()?;
        let status = daemon.status()?.node;
        let names = context.wording(&status).names;
        let _spinner = context.observer.spinner("asking the members");
        let Survey { mut copies, silent } = Survey::of(&daemon, &members_of(&status));
        let owner = match &self.owner {
            Some(text) => find_owner(text, &copies, &names)?,
            None => status.node,
        };

        copies.retain(|FoundCopy { copy, .. }| {
            copy.head.owner == owner
                && copy.head.component == self.component
                && self.unix_ms.is_none_or(|unix_ms| unix_ms == copy.head.unix_ms)
        });
        Ok(Facts {
            machine: Machine::of(status.node, &names),
            claims: claims_for(&copies, Vec::new(), &silent, &daemon),
            copies,
            accepts_loss: context.accepts(Risk::LostData),
            what: format!("cannot fetch the state of {} on {}", self.component, names.describe(&owner)),
        })
    }

    fn plan(&self, facts: &Facts) -> Result<FetchPlan, Problem> {
        let Some(Current { point: found, is_undone }) = current_copy(&facts.copies, &facts.claims) else {
            let why = "no member that answers keeps such a copy";
            return Err(Problem::not_found(&facts.what, why, "see `swell snapshot copies`"));
        };
        // A machine that waits for this state restores it at once.
        incomplete::check_copy(&facts.what, &found.copy.head, facts.accepts_loss)?;
        let cargo = Cargo::Copy(Box::new(found.clone()));
        Ok(FetchPlan {
            step: Step::Transfer { to: Site::new(&self.component, &facts.machine), cargo },
            is_undone,
        })
    }

    fn apply(&self, plan: &FetchPlan, facts: &mut Facts, context: &Context) -> Result<u64, Problem> {
        let daemon = &context.machine_daemon()?;
        let mut executor =
            Executor::new(Courier { context, daemon, authority: Authority::Socket, what: &facts.what });
        executor.recovery = Some(&self.recovery);
        Ok(executor.run(std::slice::from_ref(&plan.step))?.brought[0])
    }
}

/// Finds a machine among the owners of `copies`, which are sorted by owner.
fn find_owner(text: &str, copies: &[FoundCopy], names: &Admitted) -> Result<NodeId, Problem> {
    let kind = "machine with copies";
    let mut heads: Vec<_> = copies.iter().map(|found| &found.copy.head).collect();
    heads.dedup_by_key(|head| head.owner);
    let in_fleet: Vec<_> = heads.iter().map(|head| named_owner(head, names)).collect();
    // The JSON of the list has the names that the copies carry.
    let in_copies: Vec<_> = heads.into_iter().map(owner_of).collect();
    let owner =
        find(text, in_fleet, kind).or_else(|problem| find(text, in_copies, kind).map_err(|_| problem))?;
    Ok(owner.node)
}
