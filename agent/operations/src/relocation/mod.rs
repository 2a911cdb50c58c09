//! `swell component move`: takes a replica and its state to another machine, with all that shares its files.
//!
//! The state travels as an encrypted copy on other members. The old machine stops the components and makes snapshots,
//! the new one fetches their copies, and a directive for each then gives it to the new machine.
//!
//! | module | job |
//! |---|---|
//! | `party` | which components move, and which machine owns their data |
//! | `facts` | finds the machines, and asks them |
//! | `plan` | refuses all that would fail or lose data, and yields the steps |

mod facts;
mod party;
mod plan;
#[cfg(test)]
mod tests;

use groundswell_protocol::node::Status;
use groundswell_protocol::placement::status::GroupStatus;
use groundswell_protocol::trust::directive::{Demand, Directive};
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::problem::Problem;

pub use self::facts::Facts;
pub use self::plan::{MovePlan, Moving, Origin};
use crate::agent_trust::AgentTrust;
use crate::context::Context;
use crate::copies::RecoveryKey;
use crate::courier::{Authority, Courier};
use crate::moves;
use crate::operation::Operation;
use crate::transit::{Executor, Record};

pub struct Move {
    pub component: ComponentName,
    pub audience: Select,
    /// Without it, the only machine is meant.
    pub from: Option<String>,
    /// Without it, a standby that is ready takes over, as a rehearsal.
    pub to: Option<String>,
    pub recovery: RecoveryKey,
    pub trust: AgentTrust,
}

impl Move {
    /// Returns the headline of any error.
    pub fn what(&self) -> String {
        format!("{} was not moved", self.component)
    }
}

impl Operation for Move {
    type Facts = Facts;
    type Plan = MovePlan;
    type Outcome = Record;

    fn gather(&self, context: &Context) -> Result<Facts, Problem> {
        Facts::gather(self, context)
    }

    fn plan(&self, facts: &Facts) -> Result<MovePlan, Problem> {
        plan::make(self, facts)
    }

    fn apply(&self, plan: &MovePlan, _: &mut Facts, context: &Context) -> Result<Record, Problem> {
        let daemon = &context.daemon()?;
        let keys = if plan.moving.is_empty() { Vec::new() } else { context.keys(RoleName::Operator)? };
        let what = &self.what();
        let mut executor =
            Executor::new(Courier { context, daemon, authority: Authority::Operator(&keys, ""), what });
        executor.trust = self.trust.clone();
        executor.recovery = Some(&self.recovery);
        executor.run(&plan.steps)
    }
}

/// Returns the move that says where the group's replicas are, unless its release does.
pub fn directive_for<'a>(group: &GroupStatus, status: &'a Status) -> Option<&'a Directive> {
    let mut directives = moves::in_force(&status.placement).map(|(_, directive)| directive);
    directives.find(|directive| matches!(directive.demand, Demand::Move { group: id, .. } if id == group.id))
}
