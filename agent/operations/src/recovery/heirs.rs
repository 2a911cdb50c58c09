//! Gives the replicas with state of lost machines to those that replace them. Their releases name the lost ones.

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_protocol::placement::fit::RESERVED_LABEL;
use groundswell_protocol::placement::status::GroupStatus;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::directive::GroupId;
use groundswell_protocol::trust::manifest::Select;
use groundswell_release::audiences;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::problem::Problem;
use groundswell_state::copies::RESTORING_RING;
use groundswell_units::formatting::literal;

use super::succession::{Lost, Newcomer, Roster, Succession};
use super::successors::Successors;
use crate::catalog::{Agent, is_under_way_or_done, rollouts_of};
use crate::context::Context;
use crate::copies::FoundCopy;
use crate::courier::{Authority, Courier};
use crate::fleet::editor::Editor;
use crate::members::Machine;
use crate::publishing::acceptance::question_about;
use crate::replicas::homes::{all_holders, is_drained, release_of_group};
use crate::transit::{Executor, HandOver, Step};

/// Returns the groups of which this machine has a replica with state.
pub(super) fn groups_on(node: NodeId, status: &Status) -> Vec<&GroupStatus> {
    let is_here = |group: &&GroupStatus| {
        let holders = all_holders(status, &group.component);
        holders.iter().any(|(holder, own)| *holder == node && own.id == group.id)
    };
    status.placement.groups.iter().filter(is_here).collect()
}

impl Succession {
    /// Signs the moves that are due. That includes those of a run which was cut off after it had changed the census.
    pub(super) fn move_replicas(
        &self,
        editor: &Editor,
        backed_up: &[FoundCopy],
        context: &Context,
    ) -> Result<(), Problem> {
        let status = editor.daemon.status()?.node;
        let heir_of = |node| self.heir_of(node, editor).unwrap_or(node);
        let successors = Successors {
            agent: Agent { daemon: &editor.daemon, node: &status },
            fleet: &editor.bundle,
            copies: backed_up.iter().map(|found| &found.copy.head).collect(),
            heir_of: &heir_of,
        };
        for group in status.placement.groups.clone() {
            let Some(before) = &group.fixed else { continue };
            let mut machines: Vec<NodeId> = before.iter().copied().map(heir_of).collect();
            if let [home] = before[..]
                && group.failover.is_none()
                && self.is_lost(home, editor)
                && let Some(last) = successors.last_home(&group)
            {
                machines = vec![heir_of(last)];
            }
            if machines == *before {
                continue;
            }
            let what = format!("{} was not moved to its new machine", group.component);
            let hand_over =
                HandOver { group, machines, reason: "its machine was replaced", has_data_left: false };
            // A directive finds its own keys.
            let courier =
                Courier { context, daemon: &editor.daemon, authority: Authority::Socket, what: &what };
            Executor::new(courier).run(&[Step::HandOver(Box::new(hand_over))])?;
        }
        Ok(())
    }

    fn is_lost(&self, node: NodeId, editor: &Editor) -> bool {
        !editor.is_member(&node) || self.kept.iter().any(|lost| lost.named.node == node)
    }

    fn heir_of(&self, node: NodeId, editor: &Editor) -> Option<NodeId> {
        if let Some((_, new)) = self.replaced.iter().find(|(lost, _)| lost.named.node == node) {
            return Some(new.named.node);
        }
        if editor.is_member(&node) {
            return None;
        }
        let settled = editor.members().into_iter().filter(|member| member.ring != RESTORING_RING);
        settled
            .map(|member| member.node)
            .find(|&member| editor.admitted.with_predecessors(member).any(|earlier| earlier == node))
    }
}

/// Fails before anything is changed, if a replica of the lost machine could not be moved or would start empty.
/// `needed` are the groups that must have a copy.
pub(super) fn check_movable(lost: &Lost, needed: &[GroupId], status: &Status) -> Result<(), Problem> {
    let what = format!("cannot replace {}", lost.named);
    for group in groups_on(lost.named.node, status) {
        let component = &group.component;
        // If it completed later, it would name the lost machine again.
        let mut live = rollouts_of(status, component).filter(|rollout| rollout.ending.is_none());
        if let Some(rollout) = live.find(|rollout| rollout.select.overlaps(&group.audience)) {
            let why = format!("{component} {} is being rolled out", rollout.version);
            let todo = format!("stop that with `swell rollout abort {}`", rollout.rollout.0.short());
            return Err(Problem::refused(what, why, todo));
        }

        if needed.contains(&group.id) && !lost.has_copy_of(component) {
            let why = format!("no member that answers has a copy of {component}, so that would start empty");
            return Err(Problem::refused(what, why, "start the others, or use --backup or --without-state"));
        }
    }
    Ok(())
}

/// Fails unless the member says that it could run these groups. Once it has their data, no other machine can be
/// named instead.
pub(super) fn check_takes(
    heir: &Machine,
    groups: &[&GroupStatus],
    agent: Agent<'_>,
    fleet: &FleetBundle,
    what: &str,
) -> Result<(), Problem> {
    for group in groups {
        let Some(release) = release_of_group(group, agent, fleet) else { continue };
        let answer = agent.daemon.ask(heir.node, &question_about(&release.manifest)).map_err(|error| {
            let why = format!("{heir} did not say whether it would run {}: {error}", group.component);
            Problem::unreachable(what, why, "run this again once it answers, or name another machine")
        })?;
        if let Some(refusal) = answer {
            let why = format!("{heir} would not run {}: {}", group.component, literal(&refusal));
            return Err(Problem::refused(
                what,
                why,
                "change that there and run this again, or name another machine",
            ));
        }
    }
    Ok(())
}

/// Lets a member take the replicas with state of a lost machine, beside what it runs. Leaves only their copies in `lost`.
pub(super) fn member_as_heir(
    lost: &mut Lost,
    member: &Enrolment,
    roster: &Roster,
) -> Result<Newcomer, Problem> {
    let status = &roster.status;
    let named = roster.named(member.node);
    let what = format!("{named} cannot replace {}", lost.named);
    let refusal =
        |why: String| Problem::refused(what.clone(), why, "name another member, or let a new machine join");
    if member.is_device() {
        return Err(refusal("it is a device".to_owned()));
    }
    if is_drained(status, member.node) {
        return Err(refusal("it is drained, and starts no replica until that is lifted".to_owned()));
    }

    let groups = groups_on(lost.named.node, status);
    let mut relabelled = member.clone();
    for group in &groups {
        if all_holders(status, &group.component).iter().any(|(holder, _)| *holder == member.node) {
            return Err(refusal(format!("it has state of {} itself", group.component)));
        }
        take_labels(&mut relabelled, &lost.enrolment, &group.audience);
        if let Some(purpose) = relabelled.description.labels.get(RESERVED_LABEL)
            && !group.rules.tolerate.contains(purpose)
        {
            return Err(refusal(format!(
                "it is reserved for {purpose}, and would not start {}",
                group.component
            )));
        }
        if !group.audience.selects(&relabelled) {
            return Err(refusal(format!(
                "{} is for {}",
                group.component,
                audiences::describe(&audiences::as_named(status, &group.audience))
            )));
        }
    }

    for rollout in status.rollouts.iter().filter(|rollout| is_under_way_or_done(rollout)) {
        let component = &rollout.component;
        let audience = &rollout.select;
        if audience.selects(member) && !audience.selects(&relabelled) {
            let left = audiences::describe(&audiences::as_named(status, audience));
            return Err(refusal(format!("it would have to leave {left}, for which it runs {component}")));
        }
        let is_unbound = all_holders(status, component).is_empty() && audience.selects(&lost.enrolment);
        if is_unbound && lost.has_copy_of(component) && !audience.selects(member) {
            return Err(refusal(format!(
                "{component} is bound to no machine, so only a new one can take its state"
            )));
        }
    }

    lost.state.retain(|found| groups.iter().any(|group| group.component == found.copy.head.component));
    if lost.state.iter().any(|found| found.holders.is_empty()) {
        return Err(refusal("only a new machine takes state from a backup".to_owned()));
    }
    Ok(Newcomer::member(named, relabelled))
}

/// Gives `heir` those labels of `lost` that it lacks for the audience.
fn take_labels(heir: &mut Enrolment, lost: &Enrolment, audience: &Select) {
    for (allowed, own, theirs) in [
        (&audience.zones, &mut heir.zone, &lost.zone),
        (&audience.rings, &mut heir.ring, &lost.ring),
        (&audience.classes, &mut heir.class, &lost.class),
    ] {
        if !allowed.is_empty() && !allowed.contains(own) {
            own.clone_from(theirs);
        }
    }
    for (key, allowed) in &audience.labels {
        let fits = heir.description.labels.get(key).is_some_and(|own| allowed.contains(own));
        if !fits && let Some(theirs) = lost.description.labels.get(key) {
            heir.description.labels.insert(key.clone(), theirs.clone());
        }
    }
}
