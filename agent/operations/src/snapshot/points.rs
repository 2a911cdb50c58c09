//! Finds a component's restore points on its machines, on the members that keep copies, and in a backup. Lists them for
//! `swell snapshot list --all`.

use std::collections::BTreeSet;

use groundswell_api::calls::{CallErrorKind, request};
use groundswell_api::messages::AgentStatus;
use groundswell_api::snapshots::SetAside;
use groundswell_explain::health::components::installations;
use groundswell_protocol::committee::Committee;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::state::{DatasetId, Position};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::problem::Problem;
use groundswell_state::restore_points::{History, Kept, Point};
use groundswell_terminal::progress::spinner;
use groundswell_terminal::screen::{CommandOutput, Screen, table};
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::{bytes, count, literal, when};
use serde::Serialize;
use serde_json::json;

use super::transfer::machines_using;
use crate::backups::{SavedCopies, timestamp};
use crate::copies::Survey;
use crate::daemon::Daemon;
use crate::datasets::claims_of;
use crate::members::{Machine, describe_members, may_answer};

/// What the fleet and a backup know of one component's past.
pub(super) struct Points {
    pub(super) status: AgentStatus,
    pub(super) names: Admitted,
    pub(super) history: History,
    /// The machines that have the component, or have had it.
    machines: BTreeSet<NodeId>,
    silent: Vec<NodeId>,
    unreadable_backups: u64,
    /// The snapshots whose summary is damaged, each with its machine.
    undated: Vec<(NodeId, u64)>,
}

#[derive(Serialize)]
pub(super) struct ListedPoint<'a> {
    unix_ms: u64,
    machine: Machine,
    version: &'a str,
    dataset: Option<DatasetId>,
    position: Option<Position>,
    bytes: u64,
    snapshots: Vec<ListedId>,
    holders: BTreeSet<NodeId>,
    is_in_backup: bool,
    set_aside: Option<SetAside>,
    is_before_restore: bool,
    is_before_migration: bool,
    is_superseded: bool,
    is_undone: bool,
    is_incomplete: bool,
}

#[derive(Serialize)]
struct ListedId {
    machine: NodeId,
    id: u64,
}

impl Points {
    pub(super) fn find(
        component: &ComponentName,
        daemon: &Daemon,
        backup: Option<&SavedCopies>,
        names: Admitted,
        screen: Screen,
    ) -> Result<Self, Problem> {
        let status = daemon.fleet_status(&screen)?;
        let _spinner = spinner("asking the members", screen);
        let mut machines = BTreeSet::from_iter(machines_using(&status, component));
        for installation in installations(&status, &[]) {
            if installation.component == component && installation.version.is_some() {
                machines.insert(installation.node());
            }
        }

        let mut members = Vec::new();
        for member in &status.node.members {
            let node = member.enrolment.node;
            // A device is expected to be off, and is missed only if it has the component.
            if !member.enrolment.is_device() || machines.contains(&node) || may_answer(member, &status.node) {
                members.push(node);
            }
        }
        let Survey { mut copies, mut silent } = Survey::of(daemon, &members);
        members.retain(|node| !silent.contains(node));
        copies.retain(|found| found.copy.head.component == *component);
        let mut saved = backup.map(SavedCopies::list).unwrap_or_default();
        saved.retain(|copy| copy.head.component == *component);
        machines.extend(copies.iter().map(|found| &found.copy).chain(&saved).map(|copy| copy.head.owner));

        let witnesses =
            daemon.bundle()?.census().map(|census| Committee::Witnesses.members_everywhere(census));
        let witnesses = witnesses.unwrap_or_default();
        let mut asked = members.clone();
        asked.retain(|node| machines.contains(node) || witnesses.contains(node));
        let claims = claims_of(component, daemon, &asked);
        machines.extend(claims.iter().map(|claim| claim.owner));

        // All are asked, since nothing names a former owner once its copies are gone.
        let mut snapshots = Vec::new();
        for (node, answer) in daemon.ask_each(&members, &request::Snapshots { component: component.clone() })
        {
            match answer.map_err(|error| error.kind()) {
                Ok(own) => snapshots.extend(own.into_iter().map(|snapshot| (node, snapshot))),
                Err(_) if !machines.contains(&node) => {}
                Err(CallErrorKind::NotFound) => {}
                Err(_) => silent.push(node),
            }
        }

        let undated = snapshots.iter().filter(|(_, snapshot)| snapshot.unix_ms == 0);
        Ok(Self {
            undated: undated.map(|(node, snapshot)| (*node, snapshot.id)).collect(),
            names: names.with_names_in(&status.node),
            history: History::new(&snapshots, &copies, &saved, claims),
            unreadable_backups: backup.map_or(0, SavedCopies::unreadable),
            status,
            machines,
            silent,
        })
    }

    /// Whether any machine has the component, or has had it.
    pub(super) fn is_known(&self) -> bool {
        !self.machines.is_empty()
    }

    /// Says where there may be more points.
    pub(super) fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if !self.silent.is_empty() {
            let silent = describe_members(&self.silent, &self.names);
            warnings.push(format!("{silent} did not answer, and may keep more restore points"));
        }
        if self.unreadable_backups > 0 {
            let backups = count(self.unreadable_backups, "backup");
            warnings.push(format!("{backups} cannot be read: damaged, or for another recovery key"));
        }
        for (node, id) in &self.undated {
            warnings.push(format!(
                "the time of snapshot {id} on {} cannot be read, so only its id restores it, and it may be the newest",
                Machine::of(*node, &self.names)
            ));
        }
        warnings
    }

    /// Returns a point's machine. One that has left the fleet has the name in its copies.
    pub(super) fn owner(&self, point: &Point) -> Machine {
        let in_copy = point.kept.iter().find_map(|kept| match kept {
            Kept::Snapshot { .. } => None,
            Kept::Members(found) => Some(found.copy.head.name.clone()),
            Kept::Backup(copy) => Some(copy.head.name.clone()),
        });
        let member = Machine::of(point.owner, &self.names);
        Machine { name: member.name.or(in_copy), ..member }
    }

    pub(super) fn describe_place(&self, kept: &Kept) -> String {
        match kept {
            Kept::Snapshot { machine, id } => {
                format!("snapshot {id} on {}", Machine::of(*machine, &self.names))
            }
            Kept::Members(found) => {
                let holders: Vec<_> =
                    found.holders.iter().map(|node| Machine::of(*node, &self.names)).collect();
                format!("copy on {}", crate::members::list(&holders))
            }
            Kept::Backup(_) => "backup".to_owned(),
        }
    }

    /// Returns what sets a point apart, such as `incomplete`.
    pub(super) fn remarks(&self, point: &Point) -> Vec<&'static str> {
        let mut remarks = Vec::new();
        if point.set_aside.is_some() {
            remarks.push("set aside");
        } else if point.is_before_restore {
            remarks.push("before a restore");
        }
        if point.is_before_migration {
            remarks.push("before a migration");
        }
        if self.history.is_superseded(point) {
            remarks.push("superseded");
        } else if self.history.is_undone(point) {
            remarks.push("may have undone writes");
        }
        if point.is_incomplete {
            remarks.push("incomplete");
        }
        remarks
    }

    pub(super) fn listed<'a>(&self, point: &'a Point) -> ListedPoint<'a> {
        let mut listed = ListedPoint {
            unix_ms: point.made.unix_ms,
            machine: self.owner(point),
            version: &point.version,
            dataset: point.dataset(),
            position: point.position(),
            bytes: point.bytes,
            snapshots: Vec::new(),
            holders: BTreeSet::new(),
            is_in_backup: false,
            set_aside: point.set_aside,
            is_before_restore: point.is_before_restore,
            is_before_migration: point.is_before_migration,
            is_superseded: self.history.is_superseded(point),
            is_undone: self.history.is_undone(point),
            is_incomplete: point.is_incomplete,
        };
        for kept in &point.kept {
            match kept {
                Kept::Snapshot { machine, id } => {
                    listed.snapshots.push(ListedId { machine: *machine, id: *id });
                }
                Kept::Members(found) => listed.holders.extend(&found.holders),
                Kept::Backup(_) => listed.is_in_backup = true,
            }
        }
        listed
    }

    fn row(&self, point: &Point) -> [String; 8] {
        let mut places: Vec<String> = point.kept.iter().map(|kept| self.describe_place(kept)).collect();
        places.dedup();
        [
            format!("{:.3}", timestamp(point.made.unix_ms)),
            when(point.made.unix_ms / 1_000, unix_seconds()),
            self.owner(point).to_string(),
            literal(&point.version),
            point.position().map_or_else(|| "-".to_owned(), |position| position.generation.to_string()),
            bytes(point.bytes),
            places.join("; "),
            self.remarks(point).join(", "),
        ]
    }

    pub(super) fn render(&self, component: &ComponentName, screen: Screen) -> CommandOutput {
        let points = &self.history.points;
        let rows: Vec<_> = points.iter().map(|point| self.row(point)).collect();
        let mut text = if rows.is_empty() {
            format!("{component} has no restore points; a component with state gets them on its schedule\n")
        } else {
            table(
                screen,
                ["TIME", "MADE", "MACHINE", "VERSION", "GENERATION", "SIZE", "KEPT AS", "NOTE"],
                &rows,
            )
        };
        let reached = points.iter().filter(|point| point.is_reached_by_time());
        let since_unix_ms = reached.map(|point| point.made.unix_ms).min();
        if let Some(unix_ms) = since_unix_ms {
            text += &format!("history reaches back to {}\n", describe_time(unix_ms));
        }
        for warning in self.warnings() {
            text += &screen.warn(&format!("{warning}\n"));
        }

        let listed: Vec<_> = points.iter().map(|point| self.listed(point)).collect();
        let report = json!({
            "component": component,
            "points": listed,
            "history_since_unix_ms": since_unix_ms,
            "silent": self.silent,
            "unreadable_backups": self.unreadable_backups,
        });
        CommandOutput::new(text, &report)
    }
}

/// Returns a time that `--at` takes, and how long ago that was.
pub(super) fn describe_time(unix_ms: u64) -> String {
    format!("{} ({})", timestamp(unix_ms), when(unix_ms / 1_000, unix_seconds()))
}
