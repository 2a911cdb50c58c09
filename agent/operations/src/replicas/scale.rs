//! Sets the number of a component's replicas, within the release's bounds.

use std::collections::BTreeSet;

use groundswell_explain::Wording;
use groundswell_explain::outline::Outline;
use groundswell_explain::replicas::{describe_machines, is_superseded, name};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_protocol::placement::status::GroupStatus;
use groundswell_protocol::trust::directive::Demand;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::placement::Replicas;
use groundswell_release::audiences;
use groundswell_release::problem::Problem;
use groundswell_units::formatting::count;

use super::directive::DirectiveRequest;
use super::{find_group, wait_while};
use crate::agent_trust::AgentTrust;
use crate::context::Context;
use crate::operation::{Operation, Plan};
use crate::orders::FleetView;

pub struct Scale {
    pub component: ComponentName,
    pub audience: Select,
    /// `None` leaves the number to the release and the load.
    pub number: Option<u16>,
    /// Whether to return before the replicas are ready.
    pub detach: bool,
    pub reason: String,
    pub trust: AgentTrust,
}

pub struct ScalePlan {
    group: GroupStatus,
    number: Option<u16>,
}

impl Plan for ScalePlan {
    fn outline(&self) -> Outline {
        let name = name(&self.group);
        let mut outline = Outline { signs: vec!["a standing order".to_owned()], ..Outline::default() };
        let Some(number) = self.number else {
            outline.steps.push(format!("the number of replicas of {name} follows its release and its load"));
            return outline;
        };

        let replicas = count(number, "replica");
        let mut step =
            format!("{name} gets {replicas} instead of {}, across restarts and releases", self.group.wanted);
        if number > 0 {
            step += "; those that stay are not interrupted";
        } else {
            outline.downtime.push(format!("downtime: {name} stops everywhere, until it is scaled up again"));
        }
        outline.steps.push(step);
        outline
    }
}

impl Operation for Scale {
    type Facts = FleetView;
    type Plan = ScalePlan;
    /// The group afterwards.
    type Outcome = GroupStatus;

    fn gather(&self, context: &Context) -> Result<FleetView, Problem> {
        Ok(FleetView::new(context.daemon()?.status()?, context))
    }

    fn plan(&self, fleet: &FleetView) -> Result<ScalePlan, Problem> {
        let status = &fleet.agent.node;
        let what = self.failure();
        let group = find_group(&self.component, &self.audience, status, &what)?;
        match self.number {
            Some(0) => check_zero(group, status, &what)?,
            Some(number) => check_bounds(number, &group.rules, &what)?,
            None => {}
        }
        Ok(ScalePlan { group: group.clone(), number: self.number })
    }

    fn apply(&self, plan: &ScalePlan, _: &mut FleetView, context: &Context) -> Result<GroupStatus, Problem> {
        let ScalePlan { group, number } = plan;
        let daemon = context.daemon()?;
        let what = self.failure();
        // `auto` lifts the directive that has set a number.
        let demand = Demand::Scale {
            group: group.id,
            component: group.component.clone(),
            replicas: number.unwrap_or(0),
        };
        let directive = DirectiveRequest { demand, is_lifted: number.is_none(), reason: &self.reason };
        directive.submit(&daemon, &self.trust, &what, context)?;

        let after = if self.detach {
            daemon.status()?.node
        } else {
            let is_pending =
                |now: &GroupStatus| now.id == group.id && (now.scaled_to != *number || !now.is_settled());
            let label = "waiting for the replicas";
            wait_while(&daemon, &group.audience, label, "not all replicas are ready", context, is_pending)?
        };
        find_group(&self.component, &self.audience, &after, &what).cloned()
    }
}

impl Scale {
    fn failure(&self) -> String {
        format!("{} was not scaled", self.component)
    }

    /// Says what has become of the group.
    pub fn describe(&self, group: &GroupStatus, wording: &Wording) -> Vec<String> {
        let replicas = count(self.number.unwrap_or(group.wanted), "replica");
        let mut lines = vec![if self.detach {
            format!("{} is to have {replicas}", name(group))
        } else if self.number == Some(0) {
            format!("{} has no replicas, and takes releases without running them", name(group))
        } else {
            format!("{} has {replicas}, on {}", name(group), describe_machines(group, wording))
        }];
        if self.number.is_some() && group.rules.autoscaling.is_some() {
            lines.push(format!(
                "it follows its load again after `swell component scale {} --replicas auto`",
                group.component
            ));
        }
        lines
    }
}

/// Fails if the component is scaled to 0 for these machines, so that none of them has a replica to start.
pub(crate) fn check_has_replicas(
    component: &ComponentName,
    machines: &[NodeId],
    status: &Status,
) -> Result<(), Problem> {
    let mut groups: Vec<_> = status.placement.groups.iter().collect();
    groups.retain(|group| group.component == *component && !is_superseded(group, status));
    let mut commands = BTreeSet::new();
    for member in status.members.iter().filter(|member| machines.contains(&member.enrolment.node)) {
        let own = groups.iter().filter(|group| group.audience.selects(&member.enrolment));
        let Some(group) = own.max_by_key(|group| group.order) else {
            let mut releases = status.rollouts.iter().filter(|rollout| rollout.component == *component);
            if releases.any(|rollout| rollout.select.selects(&member.enrolment)) {
                // It may run without replicas on this machine.
                return Ok(());
            }
            continue;
        };
        if group.scaled_to != Some(0) {
            return Ok(());
        }
        let options = audiences::options(&audiences::as_named(status, &group.audience));
        commands.insert(format!("`swell component scale {component} --replicas auto{options}`"));
    }
    if commands.is_empty() {
        return Ok(());
    }
    let todo = format!("run {}", Vec::from_iter(commands).join(" or "));
    Err(Problem::refused("nothing was started", format!("{component} is scaled to 0 replicas"), todo))
}

/// Fails if the fleet would keep a replica all the same.
fn check_zero(group: &GroupStatus, status: &Status, what: &str) -> Result<(), Problem> {
    if group.fixed.is_none() {
        return Ok(());
    }
    let options = audiences::options(&audiences::as_named(status, &group.audience));
    let stop = format!("run `swell component stop {} --machine all{options}`", group.component);
    Err(Problem::refused(what, "its replicas stay with their state", stop))
}

/// Fails if the release does not allow this number of replicas.
fn check_bounds(number: u16, rules: &Replicas, what: &str) -> Result<(), Problem> {
    let Replicas { min, max, has_state, .. } = *rules;
    if (min..=max).contains(&number) {
        return Ok(());
    }

    let range = if min == max { min.to_string() } else { format!("{min} to {max}") };
    let todo = if has_state && number > max {
        format!(
            "write replicas = {number} in its definition, and deploy that; each new replica starts with empty state of its own"
        )
    } else if has_state {
        format!("write replicas = {number} in its definition, and deploy that")
    } else {
        format!(
            "write replicas = {{ min = {}, max = {} }} in its definition, and deploy that",
            min.min(number),
            max.max(number)
        )
    };
    Err(Problem::refused(what, format!("its release allows {range}, not {number}"), todo))
}

#[cfg(test)]
mod tests {
    use groundswell_explain::health::sample::{bound_group, fleet};
    use groundswell_release::sample;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_start_at_0_replicas_names_the_command_that_brings_them_back() {
        let check = |scaled_to| {
            let mut status = sample::status(Vec::new());
            let group = GroupStatus { fixed: None, scaled_to, ..bound_group("web", &[]) };
            status.placement.groups.push(group.clone());
            check_has_replicas(&group.component, &[status.members[0].enrolment.node], &status)
        };
        assert_eq!(check(Some(0)).unwrap_err().todo, "run `swell component scale web --replicas auto`");
        assert!(check(Some(1)).is_ok());
        assert!(check(None).is_ok());
    }

    #[test]
    fn more_replicas_with_state_are_said_to_start_empty() {
        let rules = Replicas { min: 2, max: 2, has_state: true, ..Replicas::default() };
        let todo = |number| check_bounds(number, &rules, "db was not scaled").unwrap_err().todo;
        assert!(todo(3).ends_with("each new replica starts with empty state of its own"));
        assert!(!todo(1).contains("empty"));
    }

    proptest! {
        #[test]
        fn replicas_are_promised_only_within_the_release_and_none_are_downtime(
            min in 1..4_u16, more in 0..3_u16, number in 0..8_u16, has_state: bool,
        ) {
            let rules = Replicas { min, max: min + more, has_state, ..Replicas::default() };
            let group = GroupStatus { fixed: has_state.then(Vec::new), rules, ..bound_group("web", &[]) };
            let scale = Scale {
                component: group.component.clone(),
                audience: group.audience.clone(),
                number: Some(number),
                detach: false,
                reason: String::new(),
                trust: AgentTrust::default(),
            };
            let mut agent = fleet();
            agent.node.placement.groups.push(group);

            let planned = scale.plan(&FleetView { wording: Wording::of(&agent.node), agent });
            let is_allowed = (min..=min + more).contains(&number) || (number == 0 && !has_state);
            prop_assert_eq!(planned.is_ok(), is_allowed);
            if let Ok(plan) = planned {
                prop_assert_eq!(plan.outline().has_downtime(), number == 0);
            }
        }
    }
}
