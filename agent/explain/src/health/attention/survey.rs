//! Searches a status for all that needs attention: troubles, bad beacons, lost machines, missing replicas and held rollouts.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_api::causes::Obstacle;
use groundswell_api::messages::AgentStatus;
use groundswell_api::reports::{Trouble, TroubleKind};
use groundswell_api::silence::{SILENT_AFTER_MS, hears_all, silent_for_ms};
use groundswell_application::homes::has_moved_away;
use groundswell_protocol::facts::BehindReason;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::event::Hold;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::placement::message::ReplicaState;
use groundswell_protocol::placement::status::GroupStatus;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::audiences;
use groundswell_units::formatting::{count, span, truncated_list};

use super::Item;
use super::remedies::MACHINES_MENDED;
use crate::describe::{describe_waiting, needs_operator, release_name};
use crate::health::components::{Installation, Standing};
use crate::health::operation::{Operation, Verb};
use crate::health::silences::{self, Silence};
use crate::health::{environment_of, member};
use crate::older_agents;
use crate::{Wording, behind, conflicts, environments, replicas, watch};

const OWN_REASONS_SHOWN: usize = 6;
const MACHINES_NAMED: usize = 5;

pub(super) struct Survey<'a> {
    pub(super) agent: &'a AgentStatus,
    pub(super) installations: &'a [Installation<'a>],
    pub(super) wording: &'a Wording,
    pub(super) silences: Vec<Silence<'a>>,
    /// Whether the members are in more than one ring.
    pub(super) has_environments: bool,
}

/// What troubles must have in common to be one item.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct TroubleKey<'a> {
    kind: TroubleKind,
    component: Option<&'a ComponentName>,
    environment: &'a str,
    silenced_until: Option<u64>,
    /// Machines that are behind for different reasons need different remedies.
    lag_obstacle: Option<Obstacle>,
}

/// A trouble that is known only from a beacon or a check-in.
struct BeaconTrouble<'a> {
    kind: TroubleKind,
    component: &'a ComponentName,
    node: NodeId,
    why: String,
}

impl<'a> Survey<'a> {
    pub(super) fn new(
        agent: &'a AgentStatus,
        installations: &'a [Installation<'a>],
        wording: &'a Wording,
    ) -> Self {
        let has_environments = environments::are_several(&agent.node);
        let silences = silences::in_force(&agent.node, wording.now);
        Self { agent, installations, wording, silences, has_environments }
    }

    pub(super) fn items(&self) -> Vec<Item> {
        let status = &self.agent.node;
        let mut items = self.trouble_items();
        items.extend(self.beacon_items());
        items.extend(self.unanswered_items());
        items.extend(self.unsupported_agents());
        for group in &replicas::current_placement(status).groups {
            items.extend(self.missing_replicas(group));
        }
        for rollout in &status.rollouts {
            if rollout.ending.is_none() && needs_operator(rollout) {
                items.push(self.held_rollout(rollout));
            } else {
                items.extend(self.late_rollback(rollout));
            }
            items.extend(self.failed_release(rollout));
            items.extend(self.recall(rollout));
        }
        items.extend(conflicts::unresolved(status).map(conflict_item));
        items.extend(self.outages(&items));
        self.drop_unreadable_logs(&mut items);
        items
    }

    /// A machine's logs are only on that machine.
    fn drop_unreadable_logs(&self, items: &mut [Item]) {
        let unanswered = self.agent.health.unanswered.iter();
        let silent: BTreeSet<String> =
            unanswered.map(|call| self.wording.names.argument(&call.node)).collect();
        for item in items {
            item.remedies.retain(|remedy| remedy.verb != Verb::Logs || !silent.contains(&remedy.machines));
        }
    }

    fn unsupported_agents(&self) -> Vec<Item> {
        let why =
            format!("only {} and later can share a fleet with {}", AgentVersion::PREVIOUS, AgentVersion::OWN);
        let mut items = Vec::new();
        for older in older_agents::find(self.agent).into_iter().filter(|older| !older.is_supported()) {
            let item = Item::new(TroubleKind::Warning, older.title(self.wording), why.clone());
            items.push(Item { advice: Some(older.remedy()), machines: older.machines, ..item });
        }
        items
    }

    fn trouble_items(&self) -> Vec<Item> {
        let health = &self.agent.health;
        let mut groups = BTreeMap::<TroubleKey<'_>, Vec<&Trouble>>::new();
        for trouble in &health.troubles {
            // What a machine that does not answer has said before is no longer known to hold.
            if health.is_unanswered(&trouble.node) {
                continue;
            }
            let component = trouble.component.as_ref();
            // Its machine may not have heard of the next release yet.
            if trouble.kind == TroubleKind::Worse && self.watched(component, &trouble.node).is_none() {
                continue;
            }
            let silenced_until = if trouble.kind.is_urgent() {
                silences::until(&self.silences, component, Some(trouble.node))
            } else {
                None
            };
            let environment = self.environment(&trouble.node);
            let lag_obstacle = self.lag_obstacle(trouble);
            let key = TroubleKey { kind: trouble.kind, component, environment, silenced_until, lag_obstacle };
            groups.entry(key).or_default().push(trouble);
        }
        groups.into_iter().map(|(key, troubles)| self.trouble_item(&key, troubles)).collect()
    }

    pub(super) fn watched(
        &self,
        component: Option<&ComponentName>,
        node: &NodeId,
    ) -> Option<&'a RolloutStatus> {
        watch::watched_on(&self.agent.node, component?, node)
    }

    fn lag_obstacle(&self, trouble: &Trouble) -> Option<Obstacle> {
        let component = trouble.component.as_ref()?;
        // A stopped component refuses releases too, and there a start does help.
        if trouble.kind != TroubleKind::Behind || self.agent.health.is_stopped(component, &trouble.node) {
            return None;
        }
        trouble.obstacle
    }

    fn trouble_item(&self, key: &TroubleKey<'_>, mut troubles: Vec<&Trouble>) -> Item {
        troubles.sort_by_key(|trouble| trouble.since_unix_ms);
        let first = troubles[0];
        let machines: Vec<NodeId> = troubles.iter().map(|trouble| trouble.node).collect();
        let title = self.title(key.kind, key.component, &machines);
        let why = if troubles.iter().all(|trouble| trouble.why == first.why) {
            first.why.clone()
        } else {
            // Each machine rejects other clients, and has its own part in a failover. Other troubles mostly have one cause.
            let has_own_reasons = matches!(key.kind, TroubleKind::Rejected | TroubleKind::Failover);
            let shown = if has_own_reasons { OWN_REASONS_SHOWN } else { 1 };
            let reason =
                |trouble: &&Trouble| format!("on {}: {}", self.wording.machine(&trouble.node), trouble.why);
            troubles.iter().take(shown).map(reason).collect::<Vec<_>>().join("; ")
        };
        let later_changes = troubles.iter().filter_map(|trouble| trouble.later_change.clone());

        let mut item = Item {
            component: key.component.cloned(),
            environment: key.environment.to_owned(),
            machines,
            since_unix_ms: Some(first.since_unix_ms),
            change: first.change.clone(),
            uses: first.uses.clone(),
            later_change: later_changes.max_by_key(|change| (change.is_switch, change.unix_ms)),
            silenced_until: key.silenced_until,
            ..Item::new(key.kind, title, why)
        };
        let mut obstacle = key.lag_obstacle.or(first.obstacle);
        // A restart that was in vain on one machine is not advised for the others.
        if obstacle.is_none() && troubles.iter().any(|trouble| trouble.obstacle == Some(Obstacle::Other)) {
            obstacle = Some(Obstacle::Other);
        }
        self.add_remedies(&mut item, obstacle);
        item
    }

    /// Finds the troubles of devices, and of machines whose report has not come. Neither says since when.
    fn beacon_items(&self) -> Vec<Item> {
        let health = &self.agent.health;
        let told: BTreeSet<_> =
            health.troubles.iter().map(|trouble| (trouble.node, trouble.component.as_ref())).collect();

        let mut groups = BTreeMap::<_, Vec<BeaconTrouble<'_>>>::new();
        for trouble in self.beacon_troubles() {
            let has_better_source = health.report_of(&trouble.node).is_some()
                || health.is_unanswered(&trouble.node)
                || told.contains(&(trouble.node, Some(trouble.component)));
            if !has_better_source {
                groups.entry((trouble.kind, trouble.component)).or_default().push(trouble);
            }
        }

        let mut items = Vec::new();
        for ((kind, component), troubles) in groups {
            let machines: Vec<NodeId> = troubles.iter().map(|trouble| trouble.node).collect();
            let ends =
                machines.iter().map(|node| silences::until(&self.silences, Some(component), Some(*node)));
            // `None` is the least, so one machine without a silence leaves the item without one.
            let silenced_until = ends.min().flatten();
            let title = self.title(kind, Some(component), &machines);
            items.push(Item {
                component: Some(component.clone()),
                machines,
                silenced_until,
                ..Item::new(kind, title, troubles[0].why.clone())
            });
        }
        items
    }

    fn beacon_troubles(&self) -> Vec<BeaconTrouble<'a>> {
        let mut troubles = Vec::new();
        for installation in self.installations {
            if matches!(installation.standing, Standing::Unhealthy | Standing::NotReady) {
                let why =
                    "it was not healthy when that machine was last heard; `swell status` there says why";
                troubles.push(BeaconTrouble {
                    kind: TroubleKind::Warning,
                    component: installation.component,
                    node: installation.node(),
                    why: why.to_owned(),
                });
            }
        }
        for lacking in &self.agent.node.behind {
            if matches!(
                lacking.reason,
                BehindReason::Failed | BehindReason::Blocked | BehindReason::AgentTooOld
            ) {
                troubles.push(BeaconTrouble {
                    kind: TroubleKind::Behind,
                    component: &lacking.component,
                    node: lacking.node,
                    why: format!("it {}", behind::describe(lacking)),
                });
            }
        }
        troubles
    }

    /// Returns when a machine was last heard, if it does not answer now.
    fn lost_since(&self, node: &NodeId) -> Option<u64> {
        let agent = self.agent;
        let member = member(&agent.node, node)?;
        let running_ms = agent.now_unix_ms.saturating_sub(agent.started_unix_ms);

        let mut times = Vec::new();
        if let Some(silent_ms) = silent_for_ms(&agent.node, member, running_ms)
            && silent_ms > SILENT_AFTER_MS
            && agent.health.report_of(node).is_none()
        {
            times.push(agent.now_unix_ms.saturating_sub(silent_ms));
        }
        if let Some(call) = agent.health.unanswered.iter().find(|call| call.node == *node) {
            times.push(call.since_unix_ms);
        }
        times.into_iter().min()
    }

    fn unanswered_items(&self) -> Vec<Item> {
        let status = &self.agent.node;
        let mut candidates: BTreeSet<NodeId> =
            self.agent.health.unanswered.iter().map(|call| call.node).collect();
        if hears_all(status) {
            let electors = status.members.iter().filter(|member| member.enrolment.elector);
            candidates.extend(electors.map(|member| member.enrolment.node));
        }

        let mut by_silence = BTreeMap::<_, Vec<_>>::new();
        for node in candidates {
            if let Some(since) = self.lost_since(&node) {
                let silenced_until = silences::until(&self.silences, None, Some(node));
                by_silence.entry(silenced_until).or_default().push((since, node));
            }
        }
        by_silence.into_iter().map(|(until, lost)| self.unanswered_item(lost, until)).collect()
    }

    /// Makes one item of the `lost` machines, each of which comes with the time when it was last heard.
    fn unanswered_item(&self, mut lost: Vec<(u64, NodeId)>, silenced_until: Option<u64>) -> Item {
        let status = &self.agent.node;
        lost.sort_unstable();
        let (since, first) = lost[0];
        let machines: Vec<NodeId> = lost.iter().map(|(_, node)| *node).collect();
        let verb = if machines.len() == 1 { "does" } else { "do" };
        let title = format!("{} {verb} not answer", self.names(&machines));

        let is_cut_off = machines.len() > 1 && self.agent.health.reports.len() <= 1;
        let why = if is_cut_off {
            format!(
                "no other machine answers, so {} itself may be cut off",
                self.wording.machine(&status.node)
            )
        } else {
            let heard = match member(status, &first).and_then(|member| member.silent_ms) {
                Some(ms) => format!("was last heard {} ago", span(ms / 1000 * 1000)),
                None => "has not been heard since this agent started".to_owned(),
            };
            format!("its agent is off or out of reach; it {heard}")
        };
        let has_state = status
            .placement
            .groups
            .iter()
            .any(|group| group.fixed.iter().flatten().any(|node| *node == first));
        let command = if has_state { "replace" } else { "retire" };
        let removal = format!("`swell fleet {command} {}`", self.wording.names.argument(&first));
        let advice = if self.has_namesake(&first) {
            format!("another member has its name; if it was reinstalled as that one, run {removal}")
        } else {
            format!("start its agent (`systemctl start groundswell`), or if it is gone for good: {removal}")
        };
        Item {
            since_unix_ms: Some(since),
            machines,
            silenced_until,
            advice: Some(advice),
            ..Item::new(TroubleKind::Unanswered, title, why)
        }
    }

    fn has_namesake(&self, node: &NodeId) -> bool {
        let names = &self.wording.names;
        let Some(name) = names.name(node) else { return false };
        let mut members = self.agent.node.members.iter().map(|member| &member.enrolment.node);
        members.any(|other| other != node && names.name(other) == Some(name))
    }

    fn missing_replicas(&self, group: &GroupStatus) -> Option<Item> {
        let status = &self.agent.node;
        let missing = self.count_missing(group);
        // During a rollout, replicas come and go.
        if missing == 0 || self.is_rolling(group) || !group.is_done || status.check_in.is_some() {
            return None;
        }

        let name = replicas::name(group);
        let title = if status.placement.knows(group) {
            format!("{name} lacks {missing} of {}", count(group.wanted, "replica"))
        } else {
            format!("the replicas of {name} are not known")
        };
        let not_ready = group.replicas.iter().filter(|replica| !replica.is_ready());
        let machines: Vec<NodeId> = not_ready.map(|replica| replica.node).collect();
        let mut stopped = machines.clone();
        stopped.retain(|node| self.agent.health.is_stopped(&group.component, node));

        let mut item = Item {
            component: Some(group.component.clone()),
            environment: audiences::as_named(status, &group.audience).rings.join(","),
            since_unix_ms: machines.iter().filter_map(|node| self.lost_since(node)).min(),
            machines,
            silenced_until: silences::until(&self.silences, Some(&group.component), None),
            ..Item::new(TroubleKind::ReplicaMissing, title, self.why_missing(group, &stopped))
        };

        let names = &self.wording.names;
        for node in stopped.iter().take(MACHINES_MENDED) {
            item.remedies.push(Operation::new(Verb::Start).of(&group.component).on(&names.argument(node)));
        }
        let drained = replicas::drained(&status.placement).map(|(node, _)| node);
        for node in drained.filter(|node| self.could_host(group, node)).take(MACHINES_NAMED) {
            item.remedies.push(Operation::new(Verb::Undrain).on(&names.argument(&node)));
        }
        if stopped.is_empty() {
            item.advice = Some(self.advice_for_missing(group));
        }
        Some(item)
    }

    /// Whether lifting a machine's drain could bring a replica back. It cannot if the machine is retired, or meant for others.
    fn could_host(&self, group: &GroupStatus, node: &NodeId) -> bool {
        member(&self.agent.node, node).is_some_and(|member| group.audience.selects(&member.enrolment))
            && group.fixed.as_ref().is_none_or(|fixed| fixed.contains(node))
    }

    fn advice_for_missing(&self, group: &GroupStatus) -> String {
        let Some(fixed) = &group.fixed else {
            return "the fleet places it as soon as a machine can take it".to_owned();
        };
        if let Some(node) = fixed.iter().find(|node| has_moved_away(group, node, &self.agent.node))
            && let Some(ring) = group.audience.rings.first()
        {
            return format!(
                "its state has left the environment with its machine: bring that back with `swell fleet enrol {} --labels environment={ring}`",
                self.wording.names.argument(node)
            );
        }
        if group.failover.as_ref().is_some_and(|record| !record.ready.is_empty()) {
            return "a standby takes over if its machine stays silent, and enough others answer to elect it"
                .to_owned();
        }
        match fixed.iter().find(|node| self.lost_since(node).is_some()) {
            Some(node) => format!(
                "if its machine is gone for good, `swell fleet replace {} MACHINE` starts it from the newest copy",
                self.wording.names.argument(node)
            ),
            None => format!(
                "it stays with its state, unless you run `swell component move {} --to MACHINE`",
                group.component
            ),
        }
    }

    /// Counts the replicas that a group lacks. One that is there and unhealthy is its machine's trouble instead.
    fn count_missing(&self, group: &GroupStatus) -> usize {
        // What is bound to one machine is that machine's trouble, for as long as it can speak for itself.
        if let Some([home]) = group.fixed.as_deref()
            && group.replicas.iter().any(|replica| {
                replica.node == *home && !replica.is_silent && replica.state != ReplicaState::Waiting
            })
        {
            return 0;
        }
        let is_unhealthy = |node: NodeId| {
            self.agent.health.troubles.iter().any(|trouble| {
                trouble.kind == TroubleKind::Unhealthy
                    && trouble.node == node
                    && trouble.component.as_ref() == Some(&group.component)
            })
        };
        let present = group
            .replicas
            .iter()
            .filter(|replica| replica.is_ready() || (!replica.is_silent && is_unhealthy(replica.node)));
        usize::from(group.wanted).saturating_sub(present.count())
    }

    fn is_rolling(&self, group: &GroupStatus) -> bool {
        self.agent.node.rollouts.iter().any(|rollout| {
            rollout.component == group.component
                && rollout.ending.is_none()
                && rollout.select.overlaps(&group.audience)
                && !needs_operator(rollout)
        })
    }

    fn why_missing(&self, group: &GroupStatus, stopped: &[NodeId]) -> String {
        if !stopped.is_empty() {
            return format!(
                "it is stopped on {}, and a stopped replica is not replaced",
                self.names(stopped)
            );
        }
        let problems = replicas::problems(&self.agent.node.placement, [group], self.wording);
        if problems.is_empty() {
            return format!("its replicas are on {}", replicas::describe_machines(group, self.wording));
        }
        problems.join("; ")
    }

    fn held_rollout(&self, rollout: &RolloutStatus) -> Item {
        // A rule lets it go on by itself when the numbers recover.
        let state = if rollout.hold == Hold::Rule { "is held" } else { "waits for an operator" };
        let title = format!("the rollout of {} {state}", release_name(rollout));
        let argument = audiences::name_for_commands(&self.agent.node, rollout);
        Item {
            component: Some(rollout.component.clone()),
            rollout: Some(rollout.rollout),
            advice: Some(format!("`swell rollout explain {argument}`")),
            ..Item::new(TroubleKind::RolloutHeld, title, describe_waiting(rollout).to_owned())
        }
    }

    fn title(&self, kind: TroubleKind, component: Option<&ComponentName>, machines: &[NodeId]) -> String {
        let names = self.names(machines);
        if kind == TroubleKind::Worse
            && let Some(release) = self.watched(component, &machines[0])
        {
            return format!("{} has failed since its rollout on {names}", release_name(release));
        }
        let component = component.map_or("something", ComponentName::as_str);
        let is = if machines.len() == 1 { "is" } else { "are" };
        match kind {
            TroubleKind::Unhealthy => format!("{component} is unhealthy on {names}"),
            TroubleKind::Stopped => format!("{component} is stopped on {names}"),
            TroubleKind::Upgrade => format!("an upgrade has left {names} out of service"),
            TroubleKind::Failover => format!("failover of {component} on {names}"),
            TroubleKind::Uncopied => format!("the state of {component} on {names} has no recent copy"),
            TroubleKind::SetAside => format!("data of {component} was set aside on {names}"),
            TroubleKind::Unenforced => {
                format!("the network policy of {component} on {names} is not fully enforced")
            }
            TroubleKind::Rejected => format!("connections to {component} were rejected on {names}"),
            TroubleKind::Behind => format!("{names} {is} behind with {component}"),
            TroubleKind::Task => format!("a scheduled task of {component} has failed or was missed"),
            TroubleKind::Host => format!("a host of {component} is not served on {names}"),
            TroubleKind::Certificate => format!("a certificate of {component} expires soon on {names}"),
            TroubleKind::Backup => format!("the fleet's backup is overdue, as seen on {names}"),
            TroubleKind::Unsent => format!("{names} cannot send notifications"),
            TroubleKind::Disk => format!("{names} {is} short of disk space"),
            _ => format!("{component} has a warning on {names}"),
        }
    }

    fn names(&self, nodes: &[NodeId]) -> String {
        let mut names: Vec<String> = nodes.iter().map(|node| self.wording.machine(node)).collect();
        names.sort();
        truncated_list(&names, MACHINES_NAMED)
    }

    pub(super) fn environment(&self, node: &NodeId) -> &str {
        if self.has_environments { environment_of(&self.agent.node, node) } else { "" }
    }
}

/// A conflict also takes back a release that was done, long after its deployment has reported success.
fn conflict_item(rollout: &RolloutStatus) -> Item {
    let title = format!("{} is stopped by a conflict", release_name(rollout));
    let why = "a release with the same sequence was published through another agent".to_owned();
    Item {
        component: Some(rollout.component.clone()),
        rollout: Some(rollout.rollout),
        advice: Some("release it again".to_owned()),
        ..Item::new(TroubleKind::RolloutHeld, title, why)
    }
}
