//! What needs an operator: where, since when, why, after which change, and what may mend it.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_api::components::ComponentState;
use groundswell_api::messages::AgentStatus;
use groundswell_api::output::without_output;
use groundswell_api::reports::{Change, Trouble, TroubleKind};
use groundswell_api::silence::{SILENT_AFTER_MS, silent_for_ms};
use groundswell_protocol::bounds::JURY_MAX;
use groundswell_protocol::facts::{BehindReason, RolloutId};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::event::Hold;
use groundswell_protocol::node::status::{BehindStatus, Status};
use groundswell_protocol::placement::status::GroupStatus;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences;
use groundswell_units::formatting::{count, roughly, span, truncated_list};
use serde::Serialize;

use super::components::{Installation, Standing};
use super::operation::{Operation, Verb};
use super::silences::{self, Silence};
use super::{environment_of, member};
use crate::describe::{describe_waiting, needs_operator};
use crate::{Wording, behind, replicas};

const MACHINES_NAMED: usize = 5;
/// A remedy names at most so many.
const MACHINES_MENDED: usize = 8;
const TASKS_OFFERED: usize = 8;
/// An older update is hardly the cause.
const SUSPECT_FOR_MS: u64 = 24 * 3_600_000;

/// The same trouble on one machine or several.
#[derive(Clone, Debug, Serialize)]
pub struct Item {
    pub kind: TroubleKind,
    /// `web is unhealthy on web-3`.
    pub title: String,
    pub component: Option<ComponentName>,
    /// Set where the fleet has more than one.
    pub environment: String,
    /// The first is the one where it began, which `why` and `change` are from.
    pub machines: Vec<NodeId>,
    pub since_unix_ms: Option<u64>,
    pub why: String,
    pub change: Option<Change>,
    /// The last on any of them since it began.
    pub later_change: Option<Change>,
    /// Unix seconds.
    pub silenced_until: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollout: Option<RolloutId>,
    /// The likeliest first.
    #[serde(serialize_with = "command_lines")]
    pub remedies: Vec<Operation>,
    /// What to do where no command of ours helps.
    pub advice: Option<String>,
    /// Tasks that may help. A task may do anything, so they are offered and not recommended.
    #[serde(skip)]
    pub tasks: Vec<Operation>,
}

fn command_lines<S: serde::Serializer>(all: &[Operation], to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(all.iter().map(Operation::command_line))
}

impl Item {
    fn new(kind: TroubleKind, title: String, why: String) -> Self {
        Self {
            kind,
            title,
            component: None,
            environment: String::new(),
            machines: Vec::new(),
            since_unix_ms: None,
            why,
            change: None,
            later_change: None,
            silenced_until: None,
            rollout: None,
            remedies: Vec::new(),
            advice: None,
            tasks: Vec::new(),
        }
    }

    /// Also a machine that has it and does not answer.
    pub fn concerns(&self, component: &str, installations: &[Installation<'_>]) -> bool {
        let is_there = |one: &Installation<'_>| {
            one.component.as_str() == component && self.machines.contains(&one.node())
        };
        self.component.as_ref().is_some_and(|own| own.as_str() == component)
            || self.kind == TroubleKind::Unanswered && installations.iter().any(is_there)
    }

    /// Clients may notice it, or nobody would be told if they did.
    pub fn is_severe(&self) -> bool {
        self.kind <= TroubleKind::ReplicaMissing
    }

    /// `03:12:09 CET (4 min)`.
    pub fn since(&self, wording: &Wording) -> Option<String> {
        let since = self.since_unix_ms? / 1000;
        Some(format!("{} ({})", wording.time_of_day(since), roughly(wording.now.saturating_sub(since))))
    }

    /// `site switched from 2 to 3, 40 s before`.
    pub fn last_change(&self) -> Option<String> {
        let (change, since) = self.change.as_ref().zip(self.since_unix_ms)?;
        let before = roughly(since.saturating_sub(change.unix_ms) / 1000);
        Some(format!("{} {}, {before} before", change.component, change.what))
    }

    /// `web restarted by an operator, 5 s ago`.
    pub fn done_since(&self, wording: &Wording) -> Option<String> {
        let change = self.later_change.as_ref()?;
        Some(format!(
            "{} {}, {} ago",
            change.component,
            change.what,
            roughly(wording.now.saturating_sub(change.unix_ms / 1000))
        ))
    }

    /// Silences its notifications for an hour, or ends that. `None` if it causes none that can be silenced.
    pub fn silence(&self, wording: &Wording) -> Option<Operation> {
        let is_told = self.kind.is_urgent()
            || matches!(self.kind, TroubleKind::ReplicaMissing | TroubleKind::Unanswered);
        let operation = Operation::new(Verb::Silence).with("1h");
        let operation = match (&self.component, &self.machines[..]) {
            (Some(component), [node]) if self.kind.is_urgent() => {
                operation.of(component).on(&wording.names.argument(node))
            }
            (Some(component), _) => operation.of(component),
            (None, [node]) => operation.on(&wording.names.argument(node)),
            (None, _) => return None,
        };
        Some(operation).filter(|_| is_told && self.silenced_until.is_none())
    }
}

struct Survey<'a> {
    agent: &'a AgentStatus,
    installations: &'a [Installation<'a>],
    wording: &'a Wording,
    silences: Vec<Silence<'a>>,
    has_environments: bool,
}

/// The most urgent first.
pub fn find(agent: &AgentStatus, installations: &[Installation<'_>], wording: &Wording) -> Vec<Item> {
    let mut rings = agent.node.members.iter().map(|member| &member.enrolment.ring);
    let first = rings.next();
    let survey = Survey {
        agent,
        installations,
        wording,
        silences: silences::in_force(&agent.node, wording.now),
        has_environments: rings.any(|ring| Some(ring) != first),
    };
    let mut all = survey.troubles();
    all.extend(survey.of_beacons());
    all.extend(survey.unanswered());
    all.extend(agent.node.placement.groups.iter().filter_map(|group| survey.missing_replicas(group)));
    all.extend(survey.held_rollouts());
    all.sort_by_key(|item| (item.silenced_until.is_some(), item.kind));
    all
}

/// The machines that lack a release and are in no item: they are catching up, or are held back on purpose.
pub fn only_behind<'a>(status: &'a Status, items: &[Item]) -> Vec<&'a BehindStatus> {
    let is_listed = |one: &BehindStatus, item: &Item| match item.kind {
        TroubleKind::Behind => {
            item.component.as_ref() == Some(&one.component) && item.machines.contains(&one.node)
        }
        _ => false,
    };
    behind::by_urgency(status)
        .into_iter()
        .filter(|one| !items.iter().any(|item| is_listed(one, item)))
        .collect()
}

/// How many there are, in words.
pub fn verdict(all: &[Item]) -> String {
    match all.len() {
        0 => "nothing needs attention".to_owned(),
        1 => "1 thing needs attention".to_owned(),
        things => format!("{things} things need attention"),
    }
}

impl Survey<'_> {
    fn names(&self, nodes: &[NodeId]) -> String {
        let mut names: Vec<String> = nodes.iter().map(|node| self.wording.machine(node)).collect();
        names.sort();
        truncated_list(&names, MACHINES_NAMED)
    }

    fn environment(&self, node: &NodeId) -> &str {
        if self.has_environments { environment_of(&self.agent.node, node) } else { "" }
    }

    /// What a machine that does not answer has said before is no longer known to hold.
    fn troubles(&self) -> Vec<Item> {
        let mut grouped = BTreeMap::<_, Vec<&Trouble>>::new();
        let health = &self.agent.health;
        for one in health.troubles.iter().filter(|one| !health.is_unanswered(&one.node)) {
            let silenced = silences::until(&self.silences, one.component.as_ref(), Some(one.node));
            let silenced = silenced.filter(|_| one.kind.is_urgent());
            grouped
                .entry((one.kind, &one.component, self.environment(&one.node), silenced))
                .or_default()
                .push(one);
        }
        let item = |((kind, component, environment, silenced_until), mut all): (_, Vec<&Trouble>)| {
            all.sort_by_key(|one| one.since_unix_ms);
            let machines: Vec<NodeId> = all.iter().map(|one| one.node).collect();
            let why = match all.iter().all(|one| one.why == all[0].why) {
                true => all[0].why.clone(),
                false => format!("on {}: {}", self.wording.machine(&machines[0]), all[0].why),
            };
            let mut item = Item {
                component: Option::clone(component),
                environment: str::to_owned(environment),
                since_unix_ms: Some(all[0].since_unix_ms),
                change: all[0].change.clone(),
                later_change: all
                    .iter()
                    .filter_map(|one| one.later_change.clone())
                    .max_by_key(|one| (one.is_switch, one.unix_ms)),
                silenced_until,
                ..Item::new(kind, self.title(kind, component.as_ref(), &machines), why)
            };
            item.machines = machines;
            self.add_remedies(&mut item);
            item
        };
        grouped.into_iter().map(item).collect()
    }

    fn title(&self, kind: TroubleKind, component: Option<&ComponentName>, machines: &[NodeId]) -> String {
        let names = self.names(machines);
        let component = component.map_or("something", ComponentName::as_str);
        let is = if machines.len() == 1 { "is" } else { "are" };
        match kind {
            TroubleKind::Unhealthy => format!("{component} is unhealthy on {names}"),
            TroubleKind::Stopped => format!("{component} is stopped on {names}"),
            TroubleKind::Behind => format!("{names} {is} behind with {component}"),
            TroubleKind::Unsent => format!("{names} cannot send notifications"),
            TroubleKind::Disk => format!("{names} {is} short of disk space"),
            _ => format!("{component} has a warning on {names}"),
        }
    }

    fn add_remedies(&self, item: &mut Item) {
        let arguments =
            item.machines.iter().take(MACHINES_MENDED).map(|node| self.wording.names.argument(node));
        let machines = arguments.collect::<Vec<_>>().join(",");
        let first = self.wording.names.argument(&item.machines[0]);
        if item.kind == TroubleKind::Unsent {
            item.advice = Some(format!("`swell notifications` on {first} says why"));
            return;
        }
        let Some(component) = &item.component else { return self.add_room(item, &first) };
        let peers = self
            .installations
            .iter()
            .filter(|one| one.component == component && self.environment(&one.node()) == item.environment);
        let is_everywhere = item.machines.len() > 2
            && item.machines.len() >= peers.clone().count()
            && self.agent.node.members.len() <= JURY_MAX;
        let new = |verb| match is_everywhere && (!self.has_environments || !item.environment.is_empty()) {
            true => Operation::new(verb).of(component).on("all").within(&item.environment),
            false => Operation::new(verb).of(component).on(&machines),
        };
        let has_process =
            peers.clone().all(|one| one.report.is_none_or(|report| report.traits.downtime.is_some()));
        // After a rollback or a fix, that update no longer runs, and another rollback would go further back.
        let still_runs = item.later_change.as_ref().is_none_or(|later| !later.is_switch);
        let update = item.change.as_ref().filter(|change| still_runs && change.is_update);
        let is_suspect = update
            .zip(item.since_unix_ms)
            .is_some_and(|(change, since)| since.saturating_sub(change.unix_ms) < SUSPECT_FOR_MS);
        let rollback = update
            .map(|change| Operation::new(Verb::Rollback).of(&change.component).within(&item.environment));
        // Healing stays on the fleet's version, so going back is the last thing that an operator can try.
        let is_last_resort = !is_suspect && item.kind == TroubleKind::Unhealthy;
        let last_resort = if is_last_resort { rollback.clone() } else { None };
        let rollback = if is_suspect { rollback } else { None };
        item.remedies = match item.kind {
            TroubleKind::Stopped => vec![new(Verb::Start)],
            TroubleKind::Behind => vec![new(Verb::Start), new(Verb::Logs)],
            _ if !has_process => Vec::from_iter(rollback),
            // If most machines run the same version well, it is hardly the cause.
            _ if item.machines.len() * 2 <= peers.count() => vec![new(Verb::Restart), new(Verb::Logs)],
            _ => {
                rollback.into_iter().chain([new(Verb::Restart), new(Verb::Logs)]).chain(last_resort).collect()
            }
        };
    }

    fn add_room(&self, item: &mut Item, machine: &str) {
        let report = self.agent.health.report_of(&item.machines[0]);
        let folders =
            report.iter().flat_map(|report| &report.resources.disks).filter_map(|disk| disk.largest.as_ref());
        let owner = folders.filter_map(|folder| report?.component(folder.component.as_ref()?)).next();
        item.advice = Some(match owner.map(|owner| (&owner.component, &owner.traits.tasks[..])) {
            None => {
                item.remedies = vec![Operation::new(Verb::Clean).on(machine)];
                "remove other files on that machine, or give it a larger disk".to_owned()
            }
            Some((name, [])) => format!(
                "that folder belongs to {name}: make room in it on that machine, or give it a larger disk"
            ),
            Some((name, tasks)) => {
                let task = |task: &String| Operation::new(Verb::Task).of(name).on(machine).with(task);
                item.tasks = tasks.iter().take(TASKS_OFFERED).map(task).collect();
                let lines: Vec<_> =
                    item.tasks.iter().map(|one| format!("`{}`", one.command_line())).collect();
                format!(
                    "that folder belongs to {name}; if one of its tasks makes room, run it: {}",
                    truncated_list(&lines, 3)
                )
            }
        });
    }

    /// Of devices, and of agents that are too old for reports. Neither says since when.
    fn of_beacons(&self) -> Vec<Item> {
        let status = &self.agent.node;
        let health = &self.agent.health;
        let mut grouped = BTreeMap::<_, (Vec<NodeId>, String)>::new();
        let told: BTreeSet<_> =
            health.troubles.iter().map(|one| (one.node, one.component.as_ref())).collect();
        let is_untold = |node: NodeId, component| {
            health.report_of(&node).is_none()
                && !health.is_unanswered(&node)
                && !told.contains(&(node, Some(component)))
        };
        let unwell = self
            .installations
            .iter()
            .filter(|one| matches!(one.standing, Standing::Unhealthy | Standing::NotReady));
        for one in unwell.filter(|one| is_untold(one.node(), one.component)) {
            // An old agent that is asked itself knows better than its beacon.
            let own = status
                .components
                .iter()
                .find(|own| one.node() == status.node && own.component == *one.component);
            let own = own.and_then(|own| own.health.as_ref()).filter(|_| one.standing == Standing::Unhealthy);
            let (kind, why) = match own {
                Some(report) => (TroubleKind::Unhealthy, without_output(&report.note)),
                None => (
                    TroubleKind::Warning,
                    "it was not healthy when that machine was last heard; `swell status` there says why"
                        .to_owned(),
                ),
            };
            grouped.entry((kind, one.component)).or_insert((Vec::new(), why)).0.push(one.node());
        }
        let stuck = status.behind.iter().filter(|one| {
            matches!(one.reason, BehindReason::Failed | BehindReason::Blocked | BehindReason::AgentTooOld)
        });
        for one in stuck.filter(|one| is_untold(one.node, &one.component)) {
            let why = || (Vec::new(), format!("it {}", behind::describe(one)));
            grouped.entry((TroubleKind::Behind, &one.component)).or_insert_with(why).0.push(one.node);
        }
        let item = |((kind, component), (machines, why)): ((_, &ComponentName), (Vec<NodeId>, _))| {
            let silenced =
                machines.iter().map(|node| silences::until(&self.silences, Some(component), Some(*node)));
            let silenced_until = silenced.min().flatten();
            let title = self.title(kind, Some(component), &machines);
            Item {
                component: Some(component.clone()),
                machines,
                silenced_until,
                ..Item::new(kind, title, why)
            }
        };
        grouped.into_iter().map(item).collect()
    }

    /// When it was last heard, if it does not answer now.
    fn lost_since(&self, node: &NodeId) -> Option<u64> {
        let agent = self.agent;
        let member = member(&self.agent.node, node)?;
        let silent_ms =
            silent_for_ms(&agent.node, member, agent.now_unix_ms.saturating_sub(agent.started_unix_ms));
        let long_ago = silent_ms.filter(|ms| *ms > SILENT_AFTER_MS && agent.health.report_of(node).is_none());
        let asked = agent.health.unanswered.iter().find(|one| one.node == *node).map(|one| one.since_unix_ms);
        long_ago.map(|ms| agent.now_unix_ms.saturating_sub(ms)).into_iter().chain(asked).min()
    }

    fn unanswered(&self) -> Vec<Item> {
        let status = &self.agent.node;
        let mut grouped = BTreeMap::<_, Vec<(u64, NodeId)>>::new();
        let mut nodes: BTreeSet<NodeId> = self.agent.health.unanswered.iter().map(|one| one.node).collect();
        if groundswell_api::silence::hears_all(status) {
            nodes.extend(
                status.members.iter().filter(|one| one.enrolment.elector).map(|one| one.enrolment.node),
            );
        }
        for (since, node) in nodes.into_iter().filter_map(|node| Some((self.lost_since(&node)?, node))) {
            grouped.entry(silences::until(&self.silences, None, Some(node))).or_default().push((since, node));
        }
        let item = |(silenced_until, mut all): (_, Vec<(u64, NodeId)>)| {
            all.sort_unstable();
            let machines: Vec<NodeId> = all.iter().map(|(_, node)| *node).collect();
            let title = format!(
                "{} {} not answer",
                self.names(&machines),
                if all.len() == 1 { "does" } else { "do" }
            );
            let heard = member(status, &machines[0]).and_then(|member| member.silent_ms);
            let heard = heard.map_or_else(
                || "not since this agent started".to_owned(),
                |ms| format!("{} ago", span(ms / 1000 * 1000)),
            );
            let is_cut_off = all.len() > 1 && self.agent.health.reports.len() <= 1;
            let why = match is_cut_off {
                true => format!(
                    "no other machine answers, so {} itself may be cut off",
                    self.wording.machine(&status.node)
                ),
                false => format!("its agent is off or out of reach; it was last heard {heard}"),
            };
            let advice = format!(
                "start its agent (`systemctl start groundswell`), or if it is gone for good: `swell fleet retire {}`",
                self.wording.names.argument(&machines[0])
            );
            Item {
                since_unix_ms: Some(all[0].0),
                machines,
                silenced_until,
                advice: Some(advice),
                ..Item::new(TroubleKind::Unanswered, title, why)
            }
        };
        grouped.into_iter().map(item).collect()
    }

    /// One that is there and unhealthy is its machine's trouble, and during a rollout they come and go.
    fn missing_replicas(&self, group: &GroupStatus) -> Option<Item> {
        let status = &self.agent.node;
        let is_rolling = status.rollouts.iter().any(|one| {
            one.component == group.component
                && one.ending.is_none()
                && one.select.overlaps(&group.audience)
                && !needs_operator(one)
        });
        let has_trouble = |node: NodeId| {
            let mut troubles =
                self.agent.health.troubles.iter().filter(|one| one.kind == TroubleKind::Unhealthy);
            troubles.any(|one| one.node == node && one.component.as_ref() == Some(&group.component))
        };
        let present =
            group.replicas.iter().filter(|one| one.is_ready() || !one.is_silent && has_trouble(one.node));
        let missing =
            usize::from(group.wanted).checked_sub(present.count()).filter(|missing| *missing > 0)?;
        if is_rolling || !group.is_done || status.check_in.is_some() {
            return None;
        }
        let name = replicas::name(group);
        let wanted = count(group.wanted, "replica");
        let title = match status.placement.told_by {
            Some(_) => format!("{name} lacks {missing} of {wanted}"),
            None => format!("the replicas of {name} are not known"),
        };
        let mut why = replicas::problems(&status.placement, [group], self.wording).join("; ");
        if why.is_empty() {
            why = format!("its replicas are on {}", replicas::describe_machines(group, self.wording));
        }
        let holders = group.replicas.iter().filter(|one| !one.is_ready()).map(|one| one.node);
        let machines: Vec<NodeId> = holders.collect();
        let is_stopped = |node: &NodeId| {
            let own = self.agent.health.report_of(node).and_then(|report| report.component(&group.component));
            own.is_some_and(|own| own.state == ComponentState::Stopped)
        };
        let stopped: Vec<NodeId> = machines.iter().copied().filter(is_stopped).collect();
        let start =
            |node| Operation::new(Verb::Start).of(&group.component).on(&self.wording.names.argument(node));
        let mut advice = Some("the fleet places it as soon as a machine can take it".to_owned());
        if !stopped.is_empty() {
            why = format!("it is stopped on {}, and a stopped replica is not replaced", self.names(&stopped));
            advice = None;
        }
        let undrain = replicas::drained(&status.placement).take(MACHINES_NAMED);
        let undrain =
            undrain.map(|(node, _)| Operation::new(Verb::Undrain).on(&self.wording.names.argument(&node)));
        Some(Item {
            component: Some(group.component.clone()),
            environment: group.audience.rings.join(","),
            since_unix_ms: machines.iter().filter_map(|node| self.lost_since(node)).min(),
            machines,
            silenced_until: silences::until(&self.silences, Some(&group.component), None),
            remedies: stopped.iter().take(MACHINES_MENDED).map(start).chain(undrain).collect(),
            advice,
            ..Item::new(TroubleKind::ReplicaMissing, title, why)
        })
    }

    fn held_rollouts(&self) -> impl Iterator<Item = Item> {
        let status = &self.agent.node;
        status.rollouts.iter().filter(|one| one.ending.is_none() && needs_operator(one)).map(|one| {
            // A rule lets it go on by itself when the numbers recover.
            let how = if one.hold == Hold::Rule { "is held" } else { "waits for an operator" };
            let title = format!("the rollout of {} {} {how}", one.component, one.version);
            Item {
                component: Some(one.component.clone()),
                rollout: Some(one.rollout),
                advice: Some(format!(
                    "`swell rollout explain {}`",
                    audiences::name_for_commands(status, one)
                )),
                ..Item::new(TroubleKind::RolloutHeld, title, describe_waiting(one).to_owned())
            }
        })
    }
}
