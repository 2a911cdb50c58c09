//! Keeps the whole fleet from sending notifications about a trouble, for a time.

use std::time::Duration;

use groundswell_explain::Wording;
use groundswell_explain::health::silences::{self, Silence};
use groundswell_explain::outline::Outline;
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::directive::{Demand, Directive};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::Problem;
use groundswell_units::formatting::span;
use groundswell_units::parse;

use crate::agent_trust::AgentTrust;
use crate::context::Context;
use crate::operation::{Operation, Plan};
use crate::orders::{FleetView, means_all, no_such_component};
use crate::replicas::directive::DirectiveRequest;

/// How long a silence may last. One that nobody remembers hides the next fault.
const LONGEST: Duration = Duration::from_secs(30 * 86_400);

pub struct SetSilence {
    /// Without it, all components of the machine are meant.
    pub component: Option<ComponentName>,
    /// A member by name or id, or `all`.
    pub machine: Option<String>,
    pub length: Duration,
    /// Whether to end the silence instead.
    pub lift: bool,
    pub reason: String,
    pub trust: AgentTrust,
}

pub struct SilencePlan {
    demand: Demand,
    outline: Outline,
    /// What holds once it is applied.
    pub summary: String,
}

pub fn parse_length(text: &str) -> Result<Duration, &'static str> {
    let length = parse::duration(text).ok_or("write a time with its unit, like 90s, 1h30m or 30d")?;
    if !(Duration::from_secs(1)..=LONGEST).contains(&length) {
        return Err("a silence lasts from 1s to 30d");
    }
    Ok(length)
}

impl Plan for SilencePlan {
    fn outline(&self) -> Outline {
        self.outline.clone()
    }
}

impl Operation for SetSilence {
    type Facts = FleetView;
    type Plan = SilencePlan;
    type Outcome = Directive;

    fn gather(&self, context: &Context) -> Result<FleetView, Problem> {
        Ok(FleetView::new(context.daemon()?.status()?, context))
    }

    fn plan(&self, fleet: &FleetView) -> Result<SilencePlan, Problem> {
        let FleetView { agent, wording } = fleet;
        let node = match &self.machine {
            Some(text) if !means_all(std::slice::from_ref(text)) => Some(fleet.member(text)?.node),
            _ => None,
        };
        let component = self.component.as_ref();
        let until = wording.now + self.length.as_secs();
        let silence = Silence { component, node, until, reason: &self.reason };
        let subject = silence.subject(wording);
        let demand = Demand::Silence { component: component.cloned(), node, until };

        let mut outline = Outline::default();
        if self.lift {
            check_in_force(&silence, &agent.node, wording)?;
            outline.steps.push(format!("notifications about {subject} will be sent again"));
            outline.signs.push("the end of a standing order".to_owned());
            let summary = format!("notifications about {subject} are sent again");
            return Ok(SilencePlan { demand, outline, summary });
        }

        if let Some(name) = component
            && !agent.node.rollouts.iter().any(|rollout| rollout.component == *name)
        {
            return Err(no_such_component(name.as_str(), agent));
        }
        let length = span(self.length.as_secs() * 1000);
        outline
            .steps
            .push(format!("nobody is notified about {subject} for {length}; problems are still shown"));
        outline.signs.push("a standing order".to_owned());
        Ok(SilencePlan { demand, outline, summary: format!("silenced {}", silence.describe(wording)) })
    }

    fn apply(&self, plan: &SilencePlan, _: &mut FleetView, context: &Context) -> Result<Directive, Problem> {
        let request =
            DirectiveRequest { demand: plan.demand.clone(), is_lifted: self.lift, reason: &self.reason };
        request.submit(&context.daemon()?, &self.trust, "nothing was changed", context)
    }
}

/// Fails unless a silence of exactly this component and machine is there to be lifted.
fn check_in_force(silence: &Silence<'_>, status: &Status, wording: &Wording) -> Result<(), Problem> {
    let in_force = silences::in_force(status, wording.now);
    if in_force.iter().any(|other| other.component == silence.component && other.node == silence.node) {
        return Ok(());
    }

    let subjects: Vec<String> = in_force.iter().map(|other| other.subject(wording)).collect();
    let why = format!("there is no silence of {}", silence.subject(wording));
    let todo = if subjects.is_empty() {
        "there is none".to_owned()
    } else {
        format!("name one of these: {}", subjects.join("; "))
    };
    Err(Problem::not_found("nothing was lifted", why, todo))
}

#[cfg(test)]
mod tests {
    use groundswell_explain::health::sample::fleet;
    use groundswell_release::sample::rollout;
    use proptest::prelude::*;

    use super::*;

    fn request((has_component, machine): (bool, Option<usize>), lift: bool) -> SetSilence {
        SetSilence {
            component: has_component.then(|| ComponentName::new("web").unwrap()),
            machine: machine.map(|index| format!("m{index}")),
            length: Duration::from_secs(3_600),
            lift,
            reason: String::new(),
            trust: AgentTrust::default(),
        }
    }

    fn subject() -> impl Strategy<Value = (bool, Option<usize>)> {
        (any::<bool>(), prop::option::of(0..2_usize))
    }

    proptest! {
            #[test]
            fn exactly_the_silence_that_was_set_can_be_lifted(set in subject(), lifted in subject()) {
                let mut agent = fleet();
                agent.node.rollouts.push(rollout("web", 1));
                let mut view = FleetView { wording: Wording::of(&agent.node), agent };
                let demand = request(set, false).plan(&view).unwrap().demand;
                let directive =
                    Directive { register: 0, policy: 1, counter: 1, demand, is_lifted: false, reason: String::new() };
                view.agent.node.placement.directives.push(directive);

                prop_assert_eq!(request(lifted, true).plan(&view).is_ok(), lifted == set);
            }
    }
}
