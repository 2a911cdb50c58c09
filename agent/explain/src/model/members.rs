//! The members' states: who is heard and linked, what each runs, and the sums of that.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use groundswell_api::messages::AgentStatus;
use groundswell_api::silence::{SILENT_AFTER_MS, hears_all, is_silent, silent_for_ms};
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::status::{BehindStatus, MemberStatus, Status};
use groundswell_protocol::trust::census::Enrolment;
use groundswell_units::formatting::truncated_list;

use super::releases::routine_rollouts;
use super::{FleetModel, ReleaseNames};
use crate::member_health::MemberHealth;
use crate::{behind, devices};

/// Makes the rows of a table of members. A fleet may be large, so a view asks only for the rows that it shows.
pub struct Members<'a> {
    fleet: &'a FleetModel<'a>,
    releases: ReleaseNames,
    routine: BTreeSet<RolloutId>,
    behind: BTreeMap<NodeId, Vec<&'a BehindStatus>>,
    /// The machines that are in any item that needs attention.
    needing_attention: BTreeSet<NodeId>,
}

pub struct MemberRow<'a> {
    pub enrolment: &'a Enrolment,
    pub heard: LastHeard,
    /// The state of its link in a word or two, or a dash.
    pub link: &'static str,
    /// The version of its agent, or a dash.
    pub agent: String,
    pub runs: Vec<RunningRelease>,
    /// The releases that are done in the fleet and that it lacks.
    pub lacks: &'a [&'a BehindStatus],
    pub needs_attention: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LastHeard {
    /// It is the machine whose agent was asked.
    Here,
    /// It has sent a report for this status.
    Now,
    MsAgo(u64),
    /// It was not heard since the agent started.
    Never,
}

/// A release that a member runs, by its last beacon.
pub struct RunningRelease {
    pub name: String,
    /// Its health, or `None` if a view no longer trusts the beacon.
    pub health: Option<MemberHealth>,
}

impl RunningRelease {
    /// Returns its name, with its health unless that is good.
    pub fn describe(&self) -> String {
        match self.health {
            Some(MemberHealth::Healthy) => self.name.clone(),
            Some(health) => format!("{} ({})", self.name, health.describe()),
            None => format!("{} (not known)", self.name),
        }
    }
}

impl MemberRow<'_> {
    /// Puts the releases that are not healthy first, so that a shortened list has them.
    pub fn sort_runs(&mut self) {
        self.runs.sort_by_cached_key(|release| {
            (release.health == Some(MemberHealth::Healthy), release.describe())
        });
    }

    pub fn describe_runs(&self, most: usize) -> String {
        let names: Vec<String> = self.runs.iter().map(RunningRelease::describe).collect();
        truncated_list(&names, most)
    }
}

impl<'a> Members<'a> {
    pub fn new(fleet: &'a FleetModel<'a>) -> Self {
        let status = &fleet.agent.node;
        Self {
            fleet,
            releases: ReleaseNames::new(status, fleet.history),
            routine: routine_rollouts(status),
            behind: behind::by_machine(status),
            needing_attention: fleet.attention.iter().flat_map(|item| &item.machines).copied().collect(),
        }
    }

    /// Returns the members by name, and after them the devices, the longest unseen first.
    fn by_name(&self) -> Vec<&'a MemberStatus> {
        let names = &self.fleet.wording.names;
        let mut members: Vec<_> = devices::known_members(&self.fleet.agent.node).collect();
        members
            .sort_by_cached_key(|member| (devices::unseen_order(member), names.name(&member.enrolment.node)));
        members
    }

    /// Returns the members that are lost or need attention, then those that are behind, then the others.
    pub fn by_urgency(&self) -> Vec<&'a MemberStatus> {
        let mut members = self.by_name();
        members.sort_by_cached_key(|member| {
            let node = &member.enrolment.node;
            let is_urgent = is_lost(self.fleet.agent, member) || self.needing_attention.contains(node);
            let is_behind = self.behind.contains_key(node) || devices::why_behind(member, None).is_some();
            (!is_urgent, !is_behind)
        });
        members
    }

    /// Splits the members into those that have a trouble, are silent or are behind, and those that are well.
    pub fn unwell_and_well(&self) -> (Vec<&'a MemberStatus>, Vec<&'a MemberStatus>) {
        let agent = self.fleet.agent;
        let mut unwell: BTreeSet<NodeId> = self.behind.keys().copied().collect();
        unwell.extend(agent.health.troubles.iter().map(|trouble| trouble.node));
        unwell.extend(agent.health.unanswered.iter().map(|call| call.node));
        self.by_name().into_iter().partition(|member| {
            unwell.contains(&member.enrolment.node) || is_silent(&agent.node, member, SILENT_AFTER_MS)
        })
    }

    pub fn row(&self, member: &'a MemberStatus) -> MemberRow<'_> {
        let agent = self.fleet.agent;
        let node = &member.enrolment.node;
        let is_here = *node == agent.node.node;

        let heard = if is_here {
            LastHeard::Here
        } else if agent.health.report_of(node).is_some() {
            LastHeard::Now
        } else {
            member.silent_ms.map_or(LastHeard::Never, LastHeard::MsAgo)
        };
        let link = if member.linked {
            "up"
        } else if is_here {
            "-"
        } else {
            devices::describe_link(member).unwrap_or("-")
        };
        let notable = member
            .installed
            .iter()
            .filter(|installed| !installed.healthy || !self.routine.contains(&installed.rollout));
        let runs = notable.map(|installed| RunningRelease {
            name: self.releases.get(installed.rollout),
            health: Some(MemberHealth::of(&agent.node, member, installed)),
        });
        MemberRow {
            enrolment: &member.enrolment,
            heard,
            link,
            agent: member.agent.map_or_else(|| "-".to_owned(), |version| version.to_string()),
            runs: runs.collect(),
            lacks: self.behind.get(node).map_or(&[], Vec::as_slice),
            needs_attention: self.needing_attention.contains(node),
        }
    }
}

/// Whether a member does not answer, or has no link and has missed two beacons while the agent ran. Beacons do not
/// count with a drawn jury, where no machine hears all others.
pub fn is_lost(agent: &AgentStatus, member: &MemberStatus) -> bool {
    let running_ms = agent.now_unix_ms.saturating_sub(agent.started_unix_ms);
    agent.health.is_unanswered(&member.enrolment.node)
        || silent_for_ms(&agent.node, member, running_ms).is_some_and(|ms| ms > SILENT_AFTER_MS)
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemberCounts {
    pub total: usize,
    pub linked: usize,
    /// How many are not devices.
    pub always_on: usize,
    /// How many of those were heard, and have not fallen silent.
    pub heard: usize,
    pub silent: usize,
    pub devices_off: usize,
    /// How many are neither silent nor off. It is `None` if the agent cannot tell, and then none counts as either.
    pub alive: Option<usize>,
}

impl MemberCounts {
    pub fn of(status: &Status) -> Self {
        let can_tell = hears_all(status);
        let mut counts = Self { total: status.members.len(), ..Self::default() };
        for member in &status.members {
            if member.linked {
                counts.linked += 1;
            }
            if member.enrolment.is_device() {
                if can_tell && !devices::is_on(member) {
                    counts.devices_off += 1;
                }
                continue;
            }
            counts.always_on += 1;
            if is_silent(status, member, SILENT_AFTER_MS) {
                counts.silent += 1;
            } else if member.silent_ms.is_some() {
                counts.heard += 1;
            }
        }
        if can_tell {
            counts.alive = Some(counts.total - counts.silent - counts.devices_off);
        }
        counts
    }
}

/// How many members run one release.
#[derive(Debug, PartialEq, Eq)]
pub struct ReleaseCount {
    pub name: String,
    pub nodes: usize,
    pub unhealthy: usize,
}

/// Counts the members of each release, the commonest release first.
pub fn release_counts(status: &Status, names: &ReleaseNames) -> Vec<ReleaseCount> {
    let mut counts = BTreeMap::new();
    for member in &status.members {
        for installed in &member.installed {
            let id = installed.rollout;
            let count = counts.entry(id).or_insert_with(|| ReleaseCount {
                name: names.get(id),
                nodes: 0,
                unhealthy: 0,
            });
            count.nodes += 1;
            if MemberHealth::of(status, member, installed) == MemberHealth::Unhealthy {
                count.unhealthy += 1;
            }
        }
    }
    let routine = routine_rollouts(status);
    counts.retain(|id, count| count.unhealthy > 0 || !routine.contains(id));
    let mut counts: Vec<_> = counts.into_values().collect();
    counts.sort_by_cached_key(|count| Reverse((count.nodes, count.name.clone())));
    counts
}
