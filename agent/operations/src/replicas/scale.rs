//! `swell component scale --replicas`: sets the number of replicas, within the release's bounds.

use std::collections::BTreeSet;

use groundswell_explain::Wording;
use groundswell_explain::health::effects::of_replicas;
use groundswell_explain::replicas::{describe_machines, is_superseded, name};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_protocol::placement::status::GroupStatus;
use groundswell_protocol::trust::directive::Demand;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::placement::Replicas;
use groundswell_release::audiences;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::CommandOutput;
use groundswell_units::formatting::count;

use super::directive::DirectiveRequest;
use super::{GroupArgs, wait_while};
use crate::agent_trust::AgentTrust;
use crate::context::Context;
use crate::orders::announce;

/// The value of `--replicas`, where `None` stands for `auto`.
#[derive(Clone, Copy, Debug)]
pub struct Number(Option<u16>);

pub fn parse_number(text: &str) -> Result<Number, &'static str> {
    if text.trim().eq_ignore_ascii_case("auto") {
        return Ok(Number(None));
    }
    let number = text.trim().parse().map_err(|_| "write a number of replicas, or `auto`")?;
    Ok(Number(Some(number)))
}

/// The options of `swell component scale` that apply to replicas.
pub struct Request<'a> {
    pub group: &'a GroupArgs,
    pub number: Number,
    pub detach: bool,
    pub reason: &'a str,
    pub trust: &'a AgentTrust,
}

pub fn run(request: &Request<'_>, context: &Context) -> Result<CommandOutput, Problem> {
    let Number(number) = request.number;
    let daemon = context.daemon()?;
    let what = format!("{} was not scaled", request.group.component);
    let before = daemon.status()?.node;
    let group = request.group.find(&before, &what)?;
    match number {
        Some(0) => check_zero(group, &before, &what)?,
        Some(number) => check_bounds(number, &group.rules, &what)?,
        None => {}
    }

    announce(&of_replicas(group, number), context);
    // `auto` lifts the directive that has set a number.
    let demand =
        Demand::Scale { group: group.id, component: group.component.clone(), replicas: number.unwrap_or(0) };
    let directive = DirectiveRequest { demand, is_lifted: number.is_none(), reason: request.reason };
    directive.submit(&daemon, request.trust, &what, context)?;

    let after = if request.detach {
        daemon.status()?.node
    } else {
        let is_pending =
            |now: &GroupStatus| now.id == group.id && (now.scaled_to != number || !now.is_settled());
        wait_while(
            &daemon,
            &group.audience,
            "waiting for the replicas",
            "not all replicas are ready",
            context,
            is_pending,
        )?
    };
    let group = request.group.find(&after, &what)?;
    Ok(CommandOutput::new(render(request, group, &context.wording(&after)), group))
}

/// Fails if the component is scaled to 0 for these machines, so that none of them has a replica to start.
pub fn check_has_replicas(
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
    let todo = if has_state {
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

fn render(request: &Request<'_>, group: &GroupStatus, wording: &Wording) -> String {
    let Number(number) = request.number;
    let replicas = count(number.unwrap_or(group.wanted), "replica");
    let mut text = if request.detach {
        format!("{} is to have {replicas}\n", name(group))
    } else if number == Some(0) {
        format!("{} has no replicas, and takes releases without running them\n", name(group))
    } else {
        format!("{} has {replicas}, on {}\n", name(group), describe_machines(group, wording))
    };
    if number.is_some() && group.rules.autoscaling.is_some() {
        text += &format!(
            "it follows its load again after `swell component scale {} --replicas auto`\n",
            group.component
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use groundswell_explain::health::sample::bound_group;
    use groundswell_release::sample;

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
}
