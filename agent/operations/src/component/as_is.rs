//! Lets one machine start a component on whatever data it has.

use groundswell_api::calls::permit::Order;
use groundswell_api::components::{Action, ActionOutcome};
use groundswell_application::single_process;
use groundswell_explain::outline::Outline;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::problem::Problem;

use super::actions::check_exists;
use crate::context::Context;
use crate::courier::{Authority, Courier};
use crate::members::{self, Machine};
use crate::operation::{Operation, Plan};
use crate::orders::{self, FleetView};
use crate::replicas::homes::holders;

pub struct StartAsIs {
    pub component: ComponentName,
    /// Without any, the machine is the one that the component is bound to, else the one that has it.
    pub machines: Vec<String>,
    pub audience: Select,
    pub reason: String,
}

pub struct AsIsFacts {
    fleet: FleetView,
    /// Whether the operator has turned to the agent's machine, and does not merely pass through it.
    is_agent_meant: bool,
}

impl AsIsFacts {
    fn is_own(&self, machine: &Machine) -> bool {
        self.is_agent_meant && machine.node == self.fleet.agent.node.node
    }
}

pub struct AsIsPlan {
    component: ComponentName,
    machine: Machine,
    /// Like a plain start, this needs no key on the machine itself.
    needs_key: bool,
}

impl AsIsPlan {
    /// Returns the headline of an error.
    pub fn failure(&self) -> String {
        failure(&self.component)
    }
}

fn failure(component: &ComponentName) -> String {
    format!("{component} was not started")
}

impl Plan for AsIsPlan {
    fn outline(&self) -> Outline {
        let Self { component, machine, needs_key } = self;
        let step = format!(
            "{component} will start on {machine} with whatever is in its state directories there, even nothing. \
             That becomes the next generation of its data; earlier copies stay in the history."
        );
        let signs = if *needs_key { vec!["1 order".to_owned()] } else { Vec::new() };
        Outline { steps: vec![step], signs, ..Outline::default() }
    }
}

impl Operation for StartAsIs {
    type Facts = AsIsFacts;
    type Plan = AsIsPlan;
    type Outcome = ActionOutcome;

    fn gather(&self, context: &Context) -> Result<AsIsFacts, Problem> {
        let agent = context.daemon()?.fleet_status(&*context.observer)?;
        Ok(AsIsFacts {
            fleet: FleetView::new(agent, context),
            is_agent_meant: !context.uses_remembered_agent(),
        })
    }

    fn plan(&self, facts: &AsIsFacts) -> Result<AsIsPlan, Problem> {
        let agent = &facts.fleet.agent;
        let component = single_process(&self.component, &agent.node);
        let machine = self.choose_machine(&component, facts)?;
        check_exists(&component, std::slice::from_ref(&machine), agent)?;
        let needs_key = !self.machines.is_empty() || !facts.is_own(&machine);
        Ok(AsIsPlan { component, machine, needs_key })
    }

    fn apply(&self, plan: &AsIsPlan, _: &mut AsIsFacts, context: &Context) -> Result<ActionOutcome, Problem> {
        let AsIsPlan { component, machine, needs_key } = plan;
        let daemon = context.daemon()?;
        let label = format!("starting on {machine}");
        if !needs_key {
            let _spinner = context.observer.spinner(&label);
            return daemon.request(async |client| client.act(component, &Action::StartAsIs).await);
        }

        let keys = context.keys(RoleName::Operator)?;
        let order = Order::Act { component: component.clone(), action: Action::StartAsIs };
        let authority = Authority::Operator(&keys, &self.reason);
        Courier { context, daemon: &daemon, authority, what: &plan.failure() }.give(machine, order, &label)
    }
}

impl StartAsIs {
    /// Of several machines that were not named, it takes the agent's own.
    fn choose_machine(&self, component: &ComponentName, facts: &AsIsFacts) -> Result<Machine, Problem> {
        let FleetView { agent, wording } = &facts.fleet;
        let find =
            |texts: &[String]| orders::find_machines(texts, &self.audience, component, agent, &wording.names);
        let bound = holders(&agent.node, component, &self.audience);
        let mut machines = if !self.machines.is_empty() {
            find(&self.machines)?
        } else if bound.is_empty() {
            find(&["all".to_owned()]).map_err(|error| Problem {
                todo: format!("name a machine with --machine; {}", error.todo),
                ..error
            })?
        } else {
            bound.into_iter().map(|node| facts.fleet.machine(node)).collect()
        };

        if machines.len() == 1 {
            return Ok(machines.remove(0));
        }
        if self.machines.is_empty()
            && let Some(own) = machines.iter().find(|machine| facts.is_own(machine))
        {
            return Ok(own.clone());
        }
        let why = format!("--as-is is for one machine, and this could mean {}", members::list(&machines));
        Err(Problem::usage(failure(component), why, "name one with --machine"))
    }
}

#[cfg(test)]
mod tests {
    use groundswell_explain::Wording;
    use groundswell_explain::health::sample::fleet;
    use proptest::prelude::*;

    use super::*;

    proptest! {
            /// The agent is that of `m0`, and five machines have the component.
            #[test]
            fn it_never_guesses_among_other_machines_and_only_the_agents_own_needs_no_key(
                named in prop::collection::btree_set(0..5_usize, 0..3),
                is_agent_meant: bool,
            ) {
                let agent = fleet();
                let facts = AsIsFacts { fleet: FleetView { wording: Wording::of(&agent.node), agent }, is_agent_meant };
                let request = StartAsIs {
                    component: ComponentName::new("web").unwrap(),
                    machines: named.iter().map(|index| format!("m{index}")).collect(),
                    audience: Select::default(),
                    reason: String::new(),
                };

                let expected = match request.machines.as_slice() {
                    [] if is_agent_meant => Some(("m0".to_owned(), false)),
                    [only] => Some((only.clone(), true)),
                    _ => None,
                };
                let planned = request.plan(&facts).ok().map(|plan| (plan.machine.to_string(), plan.needs_key));
                prop_assert_eq!(planned, expected);
            }
    }
}
