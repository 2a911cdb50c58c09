//! Moves a machine's replicas to others and keeps new ones from it, or lets it take them again.

use groundswell_explain::health::member;
use groundswell_explain::outline::Outline;
use groundswell_explain::replicas::{describe_machines, drained, name};
use groundswell_protocol::node::Status;
use groundswell_protocol::placement::status::GroupStatus;
use groundswell_protocol::trust::directive::{Demand, Directive};
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::Problem;
use groundswell_units::formatting::{shell_word, truncated_list};

use super::directive::DirectiveRequest;
use super::{has_replica_on, offers_of, wait_while};
use crate::agent_trust::AgentTrust;
use crate::context::Context;
use crate::daemon::Daemon;
use crate::members::Machine;
use crate::operation::{Operation, Plan};
use crate::orders::FleetView;

pub struct Drain {
    /// A member, by name or id.
    pub machine: String,
    /// Whether to return before the replicas have moved.
    pub detach: bool,
    pub reason: String,
    pub trust: AgentTrust,
}

pub struct DrainPlan {
    machine: Machine,
    moving: Vec<GroupStatus>,
    /// These stay.
    with_state: Vec<GroupStatus>,
}

/// What a drain has brought about, in sentences.
pub struct Drained {
    pub directive: Directive,
    moved: Vec<String>,
    warnings: Vec<String>,
    remarks: Vec<String>,
}

impl Drained {
    /// Returns all sentences in their order. `mark` sets the warnings off.
    pub fn lines(&self, mark: impl Fn(&str) -> String) -> Vec<String> {
        let mut lines = self.moved.clone();
        lines.extend(self.warnings.iter().map(|warning| mark(warning)));
        lines.extend_from_slice(&self.remarks);
        lines
    }
}

impl Plan for DrainPlan {
    fn outline(&self) -> Outline {
        let line = |groups: &[GroupStatus], is_meant: fn(&GroupStatus) -> bool, effect: &str| {
            let names: Vec<String> = groups.iter().filter(|group| is_meant(group)).map(name).collect();
            (!names.is_empty()).then(|| format!("{}: {effect}", truncated_list(&names, 8)))
        };

        let mut steps = vec![format!(
            "{} takes no replicas until the drain is lifted; what has none stays there",
            self.machine
        )];
        steps.extend(line(&self.with_state, |_| true, "stays, since it has state"));
        steps.extend(line(
            &self.moving,
            |group| !group.rules.is_exclusive,
            "stops there once a replacement is ready, so there is no downtime",
        ));
        steps.extend(line(
            &self.moving,
            |group| group.replicas.iter().any(|replica| !replica.is_ready()),
            "it has a replica that is not ready or is stopped, and the drain waits for that",
        ));
        let downtime = line(
            &self.moving,
            |group| group.rules.is_exclusive,
            "downtime: it is exclusive, so it stops before its replacement starts",
        );
        let signs = vec!["a standing order".to_owned()];
        Outline { steps, signs, downtime: Vec::from_iter(downtime), ..Outline::default() }
    }
}

impl Operation for Drain {
    type Facts = FleetView;
    type Plan = DrainPlan;
    type Outcome = Drained;

    fn gather(&self, context: &Context) -> Result<FleetView, Problem> {
        Ok(FleetView::new(context.daemon()?.member_status(&*context.observer)?, context))
    }

    fn plan(&self, fleet: &FleetView) -> Result<DrainPlan, Problem> {
        let machine = fleet.member(&self.machine)?;
        let groups =
            fleet.agent.node.placement.groups.iter().filter(|group| has_replica_on(group, machine.node));
        let (with_state, moving) = groups.cloned().partition(|group| group.fixed.is_some());
        Ok(DrainPlan { machine, moving, with_state })
    }

    fn apply(&self, plan: &DrainPlan, fleet: &mut FleetView, context: &Context) -> Result<Drained, Problem> {
        let DrainPlan { machine, moving, with_state } = plan;
        let daemon = context.daemon()?;
        let demand = Demand::Drain { node: machine.node };
        let request = DirectiveRequest { demand, is_lifted: false, reason: &self.reason };
        let directive =
            request.submit(&daemon, &self.trust, &format!("{machine} was not drained"), context)?;
        let moved =
            if self.detach { Vec::new() } else { wait_for_replacements(machine, moving, &daemon, context)? };

        let mut warnings = Vec::new();
        if !moving.is_empty() && offers_of(&daemon, &[machine.node]).is_empty() {
            warnings.push(format!("{machine} does not answer, so its replicas may run until it is back"));
        }
        let word = shell_word(&self.machine);
        for group in with_state {
            let todo = format!("swell component move {} --from {word} --to MACHINE", group.component);
            warnings.push(format!("stays   {}, since it has state: `{todo}` moves it", name(group)));
        }

        let mut remarks = Vec::new();
        let others = components_without_replicas(machine, &fleet.agent.node);
        if !others.is_empty() {
            remarks.push(format!("stays   what has no replicas: {}", truncated_list(&others, 8)));
        }
        remarks.push(format!("{machine} takes no replicas until `swell fleet drain {word} --lift`"));
        Ok(Drained { directive, moved, warnings, remarks })
    }
}

/// Waits until the `moving` groups have left the machine, and returns a line for each that says where it is now.
fn wait_for_replacements(
    machine: &Machine,
    moving: &[GroupStatus],
    daemon: &Daemon,
    context: &Context,
) -> Result<Vec<String>, Problem> {
    let is_moving = |group: &GroupStatus| moving.iter().any(|other| other.id == group.id);
    let is_pending = |group: &GroupStatus| {
        if group.fixed.is_some() {
            return false;
        }
        // It is not enough that the replica is gone: an exclusive one ends before its replacement starts, and one on
        // a silent machine is just forgotten.
        let lacks_replacement = is_moving(group) && group.ready() < usize::from(group.wanted);
        has_replica_on(group, machine.node) || lacks_replacement
    };
    let what = format!("not all replicas of {machine} are replaced");
    let status = daemon.status()?.node;
    let rings = Vec::from_iter(member(&status, &machine.node).map(|member| member.enrolment.ring.clone()));
    let environment = Select { rings, ..Select::default() };
    let after = wait_while(daemon, &environment, "waiting for the replacements", &what, context, is_pending)?;

    let wording = context.wording(&after);
    let mut lines = Vec::new();
    for group in after.placement.groups.iter().filter(|group| is_moving(group)) {
        lines.push(format!("moved   {}, now on {}", name(group), describe_machines(group, &wording)));
    }
    Ok(lines)
}

/// Returns the components on the machine that a drain does not move, since they have no replicas.
fn components_without_replicas<'a>(machine: &Machine, status: &'a Status) -> Vec<&'a ComponentName> {
    let Some(member) = member(status, &machine.node) else {
        return Vec::new();
    };
    let mut components = Vec::new();
    for rollout in &status.rollouts {
        let is_installed = member.installed.iter().any(|installed| installed.rollout == rollout.rollout);
        let has_replicas = status.placement.groups.iter().any(|group| group.component == rollout.component);
        if is_installed && !has_replicas {
            components.push(&rollout.component);
        }
    }
    components
}

/// Lifts a drain.
pub struct Undrain {
    pub machine: String,
    pub reason: String,
    pub trust: AgentTrust,
}

pub struct UndrainPlan {
    machine: Machine,
}

impl UndrainPlan {
    pub fn summary(&self) -> String {
        format!("{} takes replicas again", self.machine)
    }

    fn failure(&self) -> String {
        format!("{} was not opened", self.machine)
    }
}

impl Plan for UndrainPlan {
    fn outline(&self) -> Outline {
        let step = format!("{} may get replicas again; none moves back automatically", self.machine);
        Outline {
            steps: vec![step],
            signs: vec!["the end of a standing order".to_owned()],
            ..Outline::default()
        }
    }
}

impl Operation for Undrain {
    type Facts = FleetView;
    type Plan = UndrainPlan;
    type Outcome = Directive;

    fn gather(&self, context: &Context) -> Result<FleetView, Problem> {
        Ok(FleetView::new(context.daemon()?.status()?, context))
    }

    fn plan(&self, fleet: &FleetView) -> Result<UndrainPlan, Problem> {
        let plan = UndrainPlan { machine: fleet.member(&self.machine)? };
        if !drained(&fleet.agent.node.placement).any(|(node, _)| node == plan.machine.node) {
            return Err(Problem::not_found(
                plan.failure(),
                "it is not drained",
                "`swell status` shows those that are",
            ));
        }
        Ok(plan)
    }

    fn apply(&self, plan: &UndrainPlan, _: &mut FleetView, context: &Context) -> Result<Directive, Problem> {
        let demand = Demand::Drain { node: plan.machine.node };
        let request = DirectiveRequest { demand, is_lifted: true, reason: &self.reason };
        request.submit(&context.daemon()?, &self.trust, &plan.failure(), context)
    }
}

#[cfg(test)]
mod tests {
    use groundswell_explain::Wording;
    use groundswell_explain::health::sample::{bound_group, fleet};
    use groundswell_protocol::placement::message::ReplicaState;
    use groundswell_protocol::placement::status::ReplicaStatus;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn state_never_moves_and_only_an_exclusive_replica_that_moves_is_downtime(
            groups in prop::collection::vec((0..2_usize, any::<bool>(), any::<bool>()), 0..5),
        ) {
            let mut agent = fleet();
            for (index, &(machine, has_state, is_exclusive)) in groups.iter().enumerate() {
                let node = agent.node.members[machine].enrolment.node;
                let mut group = bound_group(&format!("web{index}"), &[node]);
                group.fixed.take_if(|_| !has_state);
                group.rules.is_exclusive = is_exclusive;
                group.replicas.push(ReplicaStatus {
                    node,
                    seat: Some(0),
                    state: ReplicaState::Ready,
                    is_leaving: false,
                    is_restarting: false,
                    is_silent: false,
                    usage: None,
                });
                agent.node.placement.groups.push(group);
            }

            let drain =
                Drain { machine: "m0".to_owned(), detach: false, reason: String::new(), trust: AgentTrust::default() };
            let plan = drain.plan(&FleetView { wording: Wording::of(&agent.node), agent }).unwrap();
            let movable = groups.iter().filter(|(machine, has_state, _)| *machine == 0 && !has_state);
            prop_assert_eq!(plan.moving.len(), movable.count());
            prop_assert_eq!(plan.outline().has_downtime(), groups.contains(&(0, false, true)));
        }
    }
}
