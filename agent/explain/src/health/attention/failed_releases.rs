//! Finds releases that leave no wanted version running: failed first releases, recalls, and rollbacks that fail or
//! cannot begin. No machine reports them as a trouble.

use groundswell_api::output::{pointing_to_logs, without_output};
use groundswell_api::reports::TroubleKind;
use groundswell_protocol::facts::{SkipReason, VoteState};
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::{RolloutStatus, Status, VoteStatus};
use groundswell_protocol::trust::manifest::ComponentKind;
use groundswell_release::audiences;

use super::Item;
use super::survey::Survey;
use crate::describe::release_name;
use crate::health::operation::{Operation, Verb};
use crate::{stops, watch};

impl Survey<'_> {
    pub(super) fn failed_release(&self, rollout: &RolloutStatus) -> Option<Item> {
        let status = &self.agent.node;
        if rollout.ending != Some(Ending::Stopped) || rollout.is_recalled {
            return None;
        }
        if audiences::has_successor(status, rollout) {
            return None;
        }
        if rollout.component.is_os() {
            return self.lost_in_upgrade(rollout);
        }
        let vote = telling_vote(rollout)?;

        let component = &rollout.component;
        let (title, advice) = if self.agent.rollbacks.contains(&rollout.rollout) {
            let version = &rollout.version;
            let options = audiences::options(&audiences::as_named(status, &rollout.select));
            let title = format!("the rollback of {component} to {version} has failed");
            (
                title,
                format!("repeat it with `swell rollback {component} {version}{options}`, or deploy a fix"),
            )
        } else if leaves_nothing(status, rollout) && matches!(vote.state, Some(VoteState::Skip(_))) {
            let title = format!("no machine took the first release of {component}");
            (
                title,
                format!("remove that obstacle and deploy again, or run `swell component remove {component}`"),
            )
        } else if leaves_nothing(status, rollout) {
            let title = format!("the first release of {component} has failed");
            (title, format!("deploy a fix, or remove it with `swell component remove {component}`"))
        } else {
            return None;
        };
        let why = format!(
            "on {}: {}",
            self.wording.machine(&vote.node),
            without_output(&pointing_to_logs(&vote.note))
        );
        let logs = Operation::new(Verb::Logs).of(component).on(&self.wording.names.argument(&vote.node));
        Some(Item {
            component: Some(component.clone()),
            environment: self.environment(&vote.node).to_owned(),
            machines: vec![vote.node],
            rollout: Some(rollout.rollout),
            remedies: vec![logs],
            advice: Some(advice),
            ..Item::new(TroubleKind::RolloutHeld, title, why)
        })
    }

    /// Its deployment has reported success, so it needs attention until a later release shows that somebody knows.
    pub(super) fn recall(&self, rollout: &RolloutStatus) -> Option<Item> {
        let status = &self.agent.node;
        if !rollout.is_recalled || audiences::has_successor(status, rollout) {
            return None;
        }
        let blames: Vec<&VoteStatus> = watch::blames(&rollout.votes).collect();
        let pinned = watch::kept_by_pins(status, rollout, self.wording);
        if blames.is_empty() && pinned.is_none() && is_other_part_blamed(status, rollout) {
            return None;
        }

        let title = format!("{} was {}", release_name(rollout), watch::RECALLED);
        let mut item = Item {
            component: Some(rollout.component.clone()),
            machines: blames.iter().map(|vote| vote.node).collect(),
            rollout: Some(rollout.rollout),
            advice: Some(
                pinned.map_or_else(|| "deploy a fix".to_owned(), |kept| format!("deploy a fix; {kept}")),
            ),
            ..Item::new(TroubleKind::RolloutHeld, title, stops::cause_of_recall(&rollout.votes).to_owned())
        };
        if let Some(first) = blames.first() {
            let note = without_output(&pointing_to_logs(&first.note));
            item.why = format!("{} on {}: {note}", item.why, self.wording.machines(&item.machines));
            item.environment = self.environment(&first.node).to_owned();
            let machine = self.wording.names.argument(&first.node);
            item.remedies.push(Operation::new(Verb::Logs).of(&rollout.component).on(&machine));
        }
        Some(item)
    }

    /// No timer stops a rollback, so one whose files no machine has would wait for ever.
    pub(super) fn late_rollback(&self, rollout: &RolloutStatus) -> Option<Item> {
        if rollout.ending.is_some() || !self.agent.rollbacks.contains(&rollout.rollout) {
            return None;
        }
        let late = rollout.tally.overdue;
        if late == 0 {
            return None;
        }

        let title = format!("the rollback of {} to {} is late", rollout.component, rollout.version);
        let why = format!("it has not begun on {late} of its machines within the time that its plan allows");
        let argument = audiences::name_for_commands(&self.agent.node, rollout);
        let advice = format!(
            "run `swell rollout explain {argument}` on such a machine; if no machine has the files any more, deploy them \
             again with `swell deploy --force`"
        );
        Some(Item {
            component: Some(rollout.component.clone()),
            rollout: Some(rollout.rollout),
            advice: Some(advice),
            ..Item::new(TroubleKind::RolloutHeld, title, why)
        })
    }

    /// A machine that has come back harmed has voted, and tells of that itself.
    fn lost_in_upgrade(&self, rollout: &RolloutStatus) -> Option<Item> {
        let mut begun = rollout.votes.iter().filter(|vote| matches!(vote.state, Some(VoteState::Trying)));
        let node = begun.find(|vote| self.agent.health.is_unanswered(&vote.node))?.node;
        let title = format!("{} has not come back from an upgrade", self.wording.machine(&node));
        let advice = "no other machine takes its place in upgrades until it is healthy, or you retire it";
        Some(Item {
            environment: self.environment(&node).to_owned(),
            machines: vec![node],
            rollout: Some(rollout.rollout),
            advice: Some(advice.to_owned()),
            ..Item::new(TroubleKind::RolloutHeld, title, format!("that release {}", rollout.note))
        })
    }
}

fn is_other_part_blamed(status: &Status, rollout: &RolloutStatus) -> bool {
    status.rollouts.iter().any(|other| {
        rollout.gates.bundle.iter().any(|part| part.rollout == Some(other.rollout))
            && watch::blames(&other.votes).next().is_some()
    })
}

/// Returns a failure, or else a refusal. Without either, the release was stopped on purpose or with its bundle.
fn telling_vote(rollout: &RolloutStatus) -> Option<&VoteStatus> {
    let failure = rollout.votes.iter().find(|vote| matches!(vote.state, Some(VoteState::Failed(_))));
    if failure.is_some() {
        return failure;
    }
    rollout.votes.iter().find(|vote| vote.state == Some(VoteState::Skip(SkipReason::NoSpace)))
}

/// Whether nothing takes the place of a stopped release.
fn leaves_nothing(status: &Status, rollout: &RolloutStatus) -> bool {
    use ComponentKind::{AiModel, Application, Service};
    // A machine has its settings, its system and its agent without any release.
    if !matches!(rollout.kind, Service | Application | AiModel) || rollout.component.as_str() == "swell" {
        return false;
    }
    !has_done_release(status, rollout) && !has_application_gone_back(status, rollout)
}

fn has_done_release(status: &Status, rollout: &RolloutStatus) -> bool {
    !audiences::done(status, &rollout.component, &rollout.select).is_empty()
}

/// Whether it is a new part of a bundle whose other parts run on without it, as a new process of an application is.
fn has_application_gone_back(status: &Status, process: &RolloutStatus) -> bool {
    status.rollouts.iter().any(|other| {
        other.kind != ComponentKind::Config
            && process.gates.bundle.iter().any(|part| part.rollout == Some(other.rollout))
            && has_done_release(status, other)
    })
}
