//! Finds a component's restore points on its machines, on the members that keep copies, and in a backup.

use std::collections::BTreeSet;

use groundswell_api::calls::{CallErrorKind, request};
use groundswell_api::messages::AgentStatus;
use groundswell_api::snapshots::SetAside;
use groundswell_explain::health::components::installations;
use groundswell_explain::health::member;
use groundswell_protocol::committee::Committee;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::state::{DatasetId, Position};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::problem::Problem;
use groundswell_state::copies::RESTORING_RING;
use groundswell_state::restore_points::{History, Kept, Point};
use groundswell_units::formatting::{bytes, count, literal, when};
use serde::Serialize;

use crate::backups::{SavedCopies, timestamp};
use crate::context::Context;
use crate::copies::Survey;
use crate::daemon::Daemon;
use crate::datasets::{claims_of, machines_using};
use crate::members::{Machine, describe_members, may_answer};

/// What the fleet and a backup know of one component's past.
pub struct Points {
    pub component: ComponentName,
    pub status: AgentStatus,
    pub names: Admitted,
    pub history: History,
    pub silent: Vec<NodeId>,
    pub unreadable_backups: u64,
    /// The snapshots whose summary is damaged, each with its machine.
    pub(super) undated: Vec<(NodeId, u64)>,
}

#[derive(Serialize)]
pub struct ListedPoint<'a> {
    unix_ms: u64,
    machine: Machine,
    environment: Option<&'a str>,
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
    /// Fails if no machine has the component, or has had it.
    pub fn find(
        component: &ComponentName,
        daemon: &Daemon,
        backup: Option<&SavedCopies>,
        context: &Context,
    ) -> Result<Self, Problem> {
        let status = daemon.fleet_status(&*context.observer)?;
        let _spinner = context.observer.spinner("asking the members");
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

        if machines.is_empty() {
            return Err(Problem::not_found(
                format!("there is no state of {component}"),
                "no member that answers has it, or keeps a copy",
                "check the name in `swell status`, or name a backup with --backup",
            ));
        }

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
            component: component.clone(),
            names: context.names().with_names_in(&status.node),
            history: History::new(&snapshots, &copies, &saved, claims),
            unreadable_backups: backup.map_or(0, SavedCopies::unreadable),
            status,
            silent,
        })
    }

    /// Returns the environment whose data a point is. Its machine may have been given another one since.
    pub fn environment_of(&self, point: &Point) -> Option<&str> {
        let of_owner = || Some(member(&self.status.node, &point.owner)?.enrolment.ring.as_str());
        self.history.environment_of(point).or_else(of_owner)
    }

    /// Whether the members and the points are of more than one environment.
    pub fn has_several_environments(&self) -> bool {
        let mut environments = BTreeSet::new();
        environments.extend(self.status.node.members.iter().map(|member| member.enrolment.ring.as_str()));
        environments.extend(self.history.points.iter().filter_map(|point| self.environment_of(point)));
        environments.remove(RESTORING_RING);
        environments.len() > 1
    }

    /// Says where there may be more points.
    pub fn warnings(&self) -> Vec<String> {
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
    pub fn owner(&self, point: &Point) -> Machine {
        let in_copy = point.kept.iter().find_map(|kept| match kept {
            Kept::Snapshot { .. } => None,
            Kept::Members(found) => Some(found.copy.head.name.clone()),
            Kept::Backup(copy) => Some(copy.head.name.clone()),
        });
        let member = Machine::of(point.owner, &self.names);
        Machine { name: member.name.or(in_copy), ..member }
    }

    pub fn describe_place(&self, kept: &Kept) -> String {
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
    pub fn remarks(&self, point: &Point) -> Vec<&'static str> {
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

    pub fn listed<'a>(&'a self, point: &'a Point) -> ListedPoint<'a> {
        let mut listed = ListedPoint {
            unix_ms: point.made.unix_ms,
            machine: self.owner(point),
            environment: self.environment_of(point),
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

    /// Returns words like `the state of db 1.4 on db-1 from TIME, 3 GB`.
    pub fn describe(&self, point: &Point) -> String {
        let mut parts = vec![format!(
            "the state of {} {} on {} from {}",
            self.component,
            literal(&point.version),
            self.owner(point),
            self.describe_time(point.made.unix_ms)
        )];
        parts.push(bytes(point.bytes));
        parts.extend(self.remarks(point).into_iter().map(str::to_owned));
        parts.join(", ")
    }

    /// Returns a time that `--at` takes, and how long ago that was.
    pub fn describe_time(&self, unix_ms: u64) -> String {
        format!("{} ({})", timestamp(unix_ms), when(unix_ms / 1_000, self.status.now_unix_ms / 1_000))
    }
}
