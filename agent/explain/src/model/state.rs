//! How much of a component's state would be lost if its machine died now.
//!
//! Each machine reports the copies of its own state. Without such a report the loss is unknown, and never taken as small.

use std::collections::BTreeMap;

use groundswell_api::calls::CopyView;
use groundswell_api::messages::AgentStatus;
use groundswell_api::reports::MachineReport;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_units::formatting::{span, when};
use serde::Serialize;

use super::FleetModel;
use super::members::is_lost;
use crate::health::components::{Installation, Standing, environment_of};
use crate::health::member;
use crate::health::resources::correct_time;
use crate::{Severity, Wording, replicas};

/// What would go with a machine. The worst sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case", tag = "loss")]
pub enum Loss {
    /// No other machine has a copy.
    Everything,
    Unknown,
    /// What was written after the newest copy was made.
    RecentWrites {
        copy_unix_ms: u64,
    },
}

/// The state of one component on one machine.
#[derive(Clone, Debug, Serialize)]
pub struct StateRow {
    pub component: ComponentName,
    pub node: NodeId,
    /// Its machine's environment.
    #[serde(rename = "environment")]
    pub ring: String,
    #[serde(flatten)]
    pub loss: Loss,
    /// The machines that have its newest copy.
    pub holders: Vec<NodeId>,
    /// What its copies lack of the state, and why.
    pub lacks: Option<String>,
    /// The environment of the row that it counts in.
    #[serde(skip)]
    pub(super) row_environment: String,
    #[serde(skip)]
    pub severity: Severity,
    /// As in `losing m1 now would lose the last 40 s`.
    #[serde(skip)]
    pub loss_text: String,
    /// As in `state of 40 s ago on m2, m3; history on m1 back to 2 h ago`.
    #[serde(skip)]
    pub copies_text: String,
    /// As in `m2 (ready)`. It is `None` without failover.
    #[serde(skip)]
    pub standbys_text: Option<String>,
}

/// Lists the state on all machines, beginning with what would lose most.
pub(super) fn rows(fleet: &FleetModel<'_>) -> Vec<StateRow> {
    let agent = fleet.agent;
    let mut wanted_copies = BTreeMap::new();
    for row in fleet.rows() {
        let releases = fleet.signed.installed(&row.component, &row.audience());
        if let Some(state) = releases.iter().find_map(|release| release.definition.state.as_ref()) {
            wanted_copies.insert((&row.component, row.environment.as_str()), state.copies);
        }
    }

    let mut rows = Vec::new();
    for installation in &fleet.installations {
        let is_absent_device = installation.report.is_none() && installation.member.enrolment.is_device();
        if installation.standing == Standing::Missing || is_absent_device {
            continue;
        }
        let environment = environment_of(agent, installation);
        let wanted = wanted_copies.get(&(installation.component, environment));
        let evidence = match (reported_copies(agent, installation), wanted) {
            (Some(view), _) => Evidence::Copies(view),
            (None, Some(0)) => Evidence::NoneWanted,
            (None, Some(_)) => Evidence::Missing(why_unreported(agent, installation)),
            (None, None) => continue,
        };
        rows.push(StateRow::new(installation, environment, &evidence, fleet));
    }
    rows.sort_by_key(|row| (row.severity == Severity::Plain, row.loss));
    rows
}

enum Evidence {
    /// Its times are on the clock of the agent that was asked.
    Copies(CopyView),
    NoneWanted,
    Missing(&'static str),
}

fn reported_copies(agent: &AgentStatus, installation: &Installation<'_>) -> Option<CopyView> {
    let find =
        |views: &[CopyView]| views.iter().find(|view| view.component == *installation.component).cloned();
    if installation.node() == agent.node.node {
        return find(&agent.membership.copies);
    }
    let machine = agent.health.report_of(&installation.node())?;
    let mut view = find(&machine.state.as_ref()?.copies)?;
    view.unix_ms = view.unix_ms.map(|unix_ms| correct_time(machine, unix_ms));
    view.history_since_unix_ms = view.history_since_unix_ms.map(|unix_ms| correct_time(machine, unix_ms));
    Some(view)
}

fn why_unreported(agent: &AgentStatus, installation: &Installation<'_>) -> &'static str {
    let node = installation.node();
    match agent.health.report_of(&node) {
        None => "its machine has sent no report",
        Some(machine) if machine.state.is_none() && node != agent.node.node => {
            "only its own machine can tell, until the agents are upgraded"
        }
        Some(_) => "its machine has not looked at them yet",
    }
}

impl StateRow {
    fn new(
        installation: &Installation<'_>,
        row_environment: &str,
        evidence: &Evidence,
        fleet: &FleetModel<'_>,
    ) -> Self {
        let FleetModel { agent, wording, .. } = fleet;
        let node = installation.node();
        let (loss, copies_text, view) = match evidence {
            Evidence::Copies(view) => {
                (loss_of(view, node, agent), describe_copies(view, node, fleet), Some(view))
            }
            Evidence::NoneWanted => (Loss::Everything, "none are made, since `copies = 0`".to_owned(), None),
            Evidence::Missing(why) => (Loss::Unknown, format!("not known: {why}"), None),
        };
        let lacks = view.and_then(|view| view.lacks.clone());
        let has_flaw = view.is_some_and(|view| view.problem.is_some() || view.unsaved.is_some());
        let is_as_intended = match loss {
            Loss::RecentWrites { .. } => !has_flaw && lacks.is_none(),
            Loss::Everything => matches!(evidence, Evidence::NoneWanted),
            Loss::Unknown => false,
        };

        let mut loss_text = loss.describe(&wording.names.name_or_id(&node), agent.now_unix_ms);
        if lacks.is_some() && matches!(loss, Loss::RecentWrites { .. }) {
            loss_text += ", and what the copies lack";
        }
        let groups = agent.node.placement.groups.iter();
        let mut own_groups = groups.filter(|group| {
            group.component == *installation.component
                && group.failover.as_ref().is_some_and(|record| record.owner.node == node)
        });
        Self {
            component: installation.component.clone(),
            node,
            ring: installation.member.enrolment.ring.clone(),
            loss,
            holders: view.map(|view| view.holders.clone()).unwrap_or_default(),
            lacks,
            row_environment: row_environment.to_owned(),
            severity: if is_as_intended { Severity::Plain } else { Severity::Warn },
            loss_text,
            copies_text,
            standbys_text: own_groups.find_map(|group| replicas::list_standbys(group, wording)),
        }
    }
}

fn answers(node: &NodeId, agent: &AgentStatus) -> bool {
    member(&agent.node, node).is_some_and(|member| !is_lost(agent, member))
}

fn loss_of(view: &CopyView, owner: NodeId, agent: &AgentStatus) -> Loss {
    let others: Vec<&NodeId> = view.holders.iter().filter(|holder| **holder != owner).collect();
    match view.unix_ms {
        Some(copy_unix_ms) if others.iter().any(|holder| answers(holder, agent)) => {
            Loss::RecentWrites { copy_unix_ms }
        }
        Some(_) if !others.is_empty() => Loss::Unknown,
        _ => Loss::Everything,
    }
}

impl Loss {
    fn describe(self, machine: &str, now_unix_ms: u64) -> String {
        match self {
            Self::Everything => format!("losing {machine} now would lose all that is in no backup"),
            Self::Unknown => format!("what losing {machine} would lose is not known"),
            Self::RecentWrites { copy_unix_ms } => {
                let age_s = (now_unix_ms / 1000).saturating_sub(copy_unix_ms / 1000).max(1);
                format!("losing {machine} now would lose the last {}", span(age_s * 1000))
            }
        }
    }
}

fn describe_copies(view: &CopyView, owner: NodeId, fleet: &FleetModel<'_>) -> String {
    let FleetModel { agent, wording, .. } = fleet;
    let ago = |unix_ms: u64| when(unix_ms.min(agent.now_unix_ms) / 1000, agent.now_unix_ms / 1000);
    let mut parts = Vec::new();
    match view.unix_ms {
        Some(unix_ms) if !view.holders.is_empty() => {
            let mut holders = Vec::new();
            for holder in &view.holders {
                let remark = if answers(holder, agent) { "" } else { " (does not answer)" };
                holders.push(wording.names.name_or_id(holder) + remark);
            }
            parts.push(format!("state of {} on {}", ago(unix_ms), holders.join(", ")));
        }
        _ if view.problem.is_some() => {}
        _ => parts.push("none yet".to_owned()),
    }
    if let Some(unix_ms) = view.history_since_unix_ms {
        // After a move or a replacement, the copies on other machines reach further.
        parts.push(format!("history on {} back to {}", wording.names.name_or_id(&owner), ago(unix_ms)));
    }
    if let Some(left) = view.unsaved {
        parts.push(format!("its data was restored or moved, and {left} yet"));
    }
    if let Some(why) = &view.problem {
        parts.push(wording.names.add_names(why));
    }
    if let Some(lacks) = &view.lacks {
        parts.push(format!("they lack {lacks}"));
    }
    parts.join("; ")
}

/// The backup that an agent sends to S3. No machine knows of one that an operator has made by hand.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case", tag = "state")]
pub enum Backup {
    Sent {
        unix_s: u64,
    },
    /// A machine is to send it, and has not sent a whole one.
    Pending,
    Unscheduled,
    /// A machine that has not told may send it.
    Unknown,
}

impl Backup {
    pub fn of(agent: &AgentStatus) -> Self {
        let reports = &agent.health.reports;
        let sent_by = |machine: &MachineReport| {
            let unix_s = machine.state.as_ref()?.backup_unix_s?;
            Some(correct_time(machine, unix_s.saturating_mul(1000)) / 1000)
        };
        if let Some(unix_s) = reports.iter().filter_map(sent_by).chain(agent.membership.backup_unix_s).max() {
            return Self::Sent { unix_s };
        }
        if reports.iter().any(|machine| machine.state.as_ref().is_some_and(|state| state.sends_backups)) {
            return Self::Pending;
        }

        let has_told = |node| agent.health.report_of(node).is_some_and(|machine| machine.state.is_some());
        let mut always_on = agent.node.members.iter().filter(|member| !member.enrolment.is_device());
        if always_on.all(|member| has_told(&member.enrolment.node)) {
            Self::Unscheduled
        } else {
            Self::Unknown
        }
    }

    pub fn describe(self, wording: &Wording) -> String {
        match self {
            Self::Sent { unix_s } => {
                format!(
                    "last sent to S3 on {} ({})",
                    wording.date(unix_s),
                    when(unix_s.min(wording.now), wording.now)
                )
            }
            Self::Pending => "scheduled, and no whole one has reached S3 yet".to_owned(),
            Self::Unscheduled => {
                "no agent sends one; those made with `swell fleet backup` are not tracked".to_owned()
            }
            Self::Unknown => "not known, since not every machine has told whether it sends one".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use groundswell_api::reports::{StateReport, Unanswered};

    use super::*;
    use crate::health::sample::{NOW_MS, fleet, large_fleet};

    /// Makes a machine report that `holders` have its state of `age_s` ago.
    fn copy(agent: &mut AgentStatus, owner: usize, holders: &[usize], age_s: u64) {
        let view = CopyView {
            unix_ms: Some(NOW_MS - age_s * 1000),
            holders: holders.iter().map(|holder| agent.health.reports[*holder].node).collect(),
            ..CopyView::new(ComponentName::new("web").unwrap())
        };
        agent.health.reports[owner].state =
            Some(StateReport { copies: vec![view], ..StateReport::default() });
    }

    fn rows_of(agent: &AgentStatus) -> Vec<StateRow> {
        FleetModel::new(agent, &[], &Wording::of(&agent.node)).state().to_vec()
    }

    #[test]
    fn another_machines_copy_is_aged_by_that_machines_clock() {
        let mut agent = fleet();
        copy(&mut agent, 1, &[2, 3], 10);
        agent.health.reports[1].clock_ahead_ms = 30_000;
        let rows = rows_of(&agent);
        assert_eq!(rows[0].copies_text, "state of 40 s ago on m2, m3");
        assert_eq!(rows[0].loss_text, "losing m1 now would lose the last 40 s");
    }

    #[test]
    fn a_copy_on_the_same_machine_or_on_a_lost_one_is_no_protection() {
        let mut agent = fleet();
        copy(&mut agent, 1, &[4], 10);
        copy(&mut agent, 2, &[2], 10);
        let node = agent.health.reports.pop().unwrap().node;
        agent.health.unanswered.push(Unanswered { node, since_unix_ms: NOW_MS, why: String::new() });
        let rows = rows_of(&agent);
        assert_eq!([rows[0].loss, rows[1].loss], [Loss::Everything, Loss::Unknown]);
        assert!(rows[1].copies_text.ends_with("m4 (does not answer)"));
    }

    #[test]
    fn of_a_hundred_machines_the_one_that_would_lose_most_comes_first() {
        let mut agent = large_fleet();
        for owner in 1..99 {
            copy(&mut agent, owner, &[0], if owner == 57 { 900 } else { 20 });
        }
        assert_eq!(rows_of(&agent)[0].node, agent.health.reports[57].node);
    }

    #[test]
    fn the_backup_is_unknown_until_every_machine_has_told() {
        let mut agent = fleet();
        for machine in &mut agent.health.reports[1..] {
            machine.state = Some(StateReport::default());
        }
        assert_eq!(Backup::of(&agent), Backup::Unknown);
        agent.health.reports[0].state = Some(StateReport::default());
        assert_eq!(Backup::of(&agent), Backup::Unscheduled);
        agent.health.reports[3].state = Some(StateReport { sends_backups: true, ..StateReport::default() });
        assert_eq!(Backup::of(&agent), Backup::Pending);
        agent.health.reports[3].state.as_mut().unwrap().backup_unix_s = Some(7);
        assert_eq!(Backup::of(&agent), Backup::Sent { unix_s: 7 });
    }
}
