//! One component's restore points, wherever they are kept, and the choice of one for a machine and a time.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_api::snapshots::{Reason, SetAside, Snapshot};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::state::{Claim, DatasetId, Position};

use super::current::{current, is_of_no_data, is_undone};
use super::{At, FoundCopy};
use crate::copies::{Head, StateCopy};
use crate::order::{Made, sort_oldest_first};

/// One machine's state at one time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Point {
    pub owner: NodeId,
    pub version: String,
    pub made: Made,
    pub bytes: u64,
    /// It lacks a part of the state.
    pub is_incomplete: bool,
    pub set_aside: Option<SetAside>,
    /// It is what a restore has replaced.
    pub is_before_restore: bool,
    pub is_before_migration: bool,
    pub kept: Vec<Kept>,
}

/// A place that keeps a point.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kept {
    Snapshot { machine: NodeId, id: u64 },
    Members(FoundCopy),
    Backup(StateCopy),
}

impl Point {
    fn of_snapshot(machine: NodeId, snapshot: &Snapshot) -> Self {
        Self {
            owner: snapshot.copy_of.unwrap_or(machine),
            version: snapshot.version.clone(),
            made: snapshot.into(),
            bytes: snapshot.bytes,
            is_incomplete: snapshot.left_out.is_some(),
            set_aside: snapshot.set_aside,
            is_before_restore: snapshot.reason == Reason::BeforeRestore,
            is_before_migration: snapshot.before_migration.is_some(),
            kept: vec![Kept::Snapshot { machine, id: snapshot.id }],
        }
    }

    fn of_copy(head: &Head, kept: Kept) -> Self {
        Self {
            owner: head.owner,
            version: head.version.clone(),
            made: head.into(),
            bytes: head.bytes,
            is_incomplete: head.is_incomplete,
            set_aside: None,
            is_before_restore: false,
            is_before_migration: false,
            kept: vec![kept],
        }
    }

    /// Adds what another place knows of the same point. A copy in the plain format has no position.
    fn merge(&mut self, other: Self) {
        self.made.stamp = self.made.stamp.or(other.made.stamp);
        self.is_incomplete |= other.is_incomplete;
        self.set_aside = self.set_aside.or(other.set_aside);
        self.is_before_restore |= other.is_before_restore;
        self.is_before_migration |= other.is_before_migration;
        self.kept.extend(other.kept);
    }

    pub fn dataset(&self) -> Option<DatasetId> {
        self.made.stamp.map(|(dataset, _)| dataset)
    }

    pub fn position(&self) -> Option<Position> {
        self.made.stamp.map(|(_, position)| position)
    }

    /// Whether a time can stand for it. What was replaced is restored only by its id.
    pub fn is_reached_by_time(&self) -> bool {
        self.set_aside.is_none() && !self.is_before_restore && !is_of_no_data(self.bytes, self.made)
    }

    /// Returns its places, the cheapest for `machine` first. Snapshots on other machines are last.
    pub fn places_for(&self, machine: NodeId) -> Vec<&Kept> {
        let mut places: Vec<&Kept> = self.kept.iter().collect();
        places.sort_by_key(|kept| match kept {
            Kept::Snapshot { machine: keeper, .. } if *keeper == machine => 0,
            Kept::Members(_) => 1,
            Kept::Backup(_) => 2,
            Kept::Snapshot { .. } => 3,
        });
        places
    }
}

/// The machine whose state is to be restored.
#[derive(Clone, Debug)]
pub struct Target {
    pub node: NodeId,
    /// The machines that it has replaced.
    pub predecessors: BTreeSet<NodeId>,
    /// The environment of each member.
    pub environments: BTreeMap<NodeId, String>,
    /// The other machines on which the component is in use. Each has data of its own.
    pub others: BTreeSet<NodeId>,
}

/// Why no point can be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoPoint {
    /// The target's data has none.
    AtAll,
    ThatEarly {
        oldest_unix_ms: u64,
    },
}

/// What has the log that leads from a point to a later time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogSource<'a> {
    Point(&'a Point),
    /// The data that the target has now.
    PresentState,
}

/// What is known of one component's past.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// The oldest is first.
    pub points: Vec<Point>,
    /// The newest claim to each dataset.
    claims: Vec<Claim>,
}

impl History {
    /// `snapshots` come with the machine that has them. All arguments must be of one component.
    pub fn new(
        snapshots: &[(NodeId, Snapshot)],
        on_members: &[FoundCopy],
        in_backup: &[StateCopy],
        claims: Vec<Claim>,
    ) -> Self {
        let mut all = Vec::new();
        for (machine, snapshot) in snapshots {
            // One whose summary is damaged has no time.
            if !snapshot.is_temporary() && snapshot.unix_ms != 0 {
                all.push(Point::of_snapshot(*machine, snapshot));
            }
        }
        all.extend(
            on_members.iter().map(|found| Point::of_copy(&found.copy.head, Kept::Members(found.clone()))),
        );
        all.extend(in_backup.iter().map(|copy| Point::of_copy(&copy.head, Kept::Backup(copy.clone()))));

        let mut merged: BTreeMap<(NodeId, u64), Vec<Point>> = BTreeMap::new();
        for point in all {
            let at_once = merged.entry((point.owner, point.made.unix_ms)).or_default();
            let is_same =
                |known: &&mut Point| known.made.stamp.zip(point.made.stamp).is_none_or(|(a, b)| a == b);
            match at_once.iter_mut().find(is_same) {
                Some(known) => known.merge(point),
                None => at_once.push(point),
            }
        }
        let mut points: Vec<Point> = merged.into_values().flatten().collect();
        sort_oldest_first(&mut points, |point| point.made);
        Self { points, claims }
    }

    /// Chooses the newest point of the target's data that was made up to that time. For [`At::Newest`] that is one which
    /// [`Self::is_undone`] only if there is no other.
    pub fn choose(&self, target: &Target, at: At) -> Result<&Point, NoPoint> {
        let mut points = self.points_of(target);
        if at != At::Newest {
            // They come first, so that they count only for times before the present data began.
            points.splice(0..0, self.points.iter().filter(|point| self.was_purged_from(point, target)));
        }
        points.retain(|point| point.is_reached_by_time());
        let oldest_unix_ms = points.iter().map(|point| point.made.unix_ms).min().ok_or(NoPoint::AtAll)?;
        points.retain(|point| at.includes(point.made.unix_ms));
        let chosen = if at == At::Newest {
            current(&points, |point| point.made, &self.claims).map(|current| current.point)
        } else {
            // A point's own time names it, whatever a wrong clock has written on later ones.
            let named = points.iter().rfind(|point| at == At::UnixMs(point.made.unix_ms));
            // What a restore has undone was the state at its own time.
            let newest = points.iter().rfind(|point| !self.is_superseded(point)).or(points.last());
            named.filter(|point| !self.is_superseded(point)).or(newest).copied()
        };
        chosen.ok_or(NoPoint::ThatEarly { oldest_unix_ms })
    }

    /// Finds a point that was made before `chosen`, and yet is dated after that time. A clock has then shown the time
    /// twice, and nothing says which was meant. A date that is still in the future is plainly the wrong one.
    pub fn find_rival(&self, chosen: &Point, unix_ms: u64, now_unix_ms: u64) -> Option<&Point> {
        if chosen.made.unix_ms == unix_ms {
            return None;
        }
        let (dataset, position) = chosen.made.stamp?;
        self.points.iter().find(|point| {
            let is_earlier = point.made.stamp.is_some_and(|stamp| stamp.0 == dataset && stamp.1 < position);
            let is_dated_later = point.made.unix_ms > unix_ms && point.made.unix_ms <= now_unix_ms;
            is_earlier && is_dated_later && self.is_in_history(point)
        })
    }

    fn is_in_history(&self, point: &Point) -> bool {
        point.is_reached_by_time() && !self.is_superseded(point)
    }

    /// Whether a point that has grown out of this one has an earlier date, so that its log may end before its own.
    fn is_dated_ahead(&self, point: &Point) -> bool {
        self.points
            .iter()
            .any(|other| other.made.continues(point.made) && other.made.unix_ms < point.made.unix_ms)
    }

    /// Finds the log from `base` up to that time. It is the first that reaches so far, since a log drops its oldest part.
    pub fn find_log(&self, base: &Point, target: NodeId, unix_ms: u64) -> Option<LogSource<'_>> {
        let has_log = |point: &&Point| {
            self.is_in_history(point)
                && point.owner == base.owner
                && point.made.continues(base.made)
                && point.made.unix_ms >= unix_ms
                && !self.is_dated_ahead(point)
        };
        if let Some(point) = self.points.iter().find(has_log) {
            return Some(LogSource::Point(point));
        }
        let claim = self.claim_to(base.dataset()?)?;
        if claim.owner != target || claim.position.generation != base.position()?.generation {
            return None;
        }
        Some(LogSource::PresentState)
    }

    /// Whether it is of data that the target had before a purge. Copies outlast that, in case it was a mistake.
    fn was_purged_from(&self, point: &Point, target: &Target) -> bool {
        let Some(claim) = point.dataset().and_then(|dataset| self.claim_to(dataset)) else { return false };
        let has_taken_its_place = claim.is_bound && !target.others.contains(&claim.owner);
        claim.is_purged
            && target.environments.get(&target.node) == Some(&claim.environment)
            && (claim.owner == target.node || has_taken_its_place)
    }

    /// Whether a restore, an import or a takeover may have dropped some of what the point has.
    pub fn is_undone(&self, point: &Point) -> bool {
        is_undone(point.made, &self.claims)
    }

    /// Whether its owner made it after another machine had taken the dataset over.
    pub fn is_superseded(&self, point: &Point) -> bool {
        let Some((dataset, position)) = point.made.stamp else { return false };
        if let Some(claim) = self.claim_to(dataset)
            && let Some(began_from) = claim.began_from
            && (began_from.tenure..claim.position.tenure).contains(&position.tenure)
        {
            return position > began_from;
        }
        // Only the newest claim is kept, so for the changes of owner before that one the clocks must do.
        self.points.iter().any(|other| {
            let is_later_tenure = other.position().is_some_and(|theirs| theirs.tenure > position.tenure);
            other.dataset() == Some(dataset) && is_later_tenure && other.made.unix_ms < point.made.unix_ms
        })
    }

    /// Returns the machine that owns the point's dataset now, or else the one that made the point.
    pub fn present_owner(&self, point: &Point) -> NodeId {
        let claim = point.dataset().and_then(|dataset| self.claim_to(dataset));
        claim.map_or(point.owner, |claim| claim.owner)
    }

    /// Returns the environment of the point's dataset, if a claim to that is known.
    pub fn environment_of(&self, point: &Point) -> Option<&str> {
        Some(&self.claim_to(point.dataset()?)?.environment)
    }

    /// Whether the dataset is from another environment than the target's, which has one of its own.
    fn is_foreign(&self, dataset: DatasetId, target: &Target) -> bool {
        let Some(environment) = target.environments.get(&target.node) else { return false };
        let is_of_other = self.claim_to(dataset).is_some_and(|claim| claim.environment != *environment);
        is_of_other && self.claims.iter().any(|claim| claim.environment == *environment)
    }

    fn claim_to(&self, dataset: DatasetId) -> Option<&Claim> {
        self.claims.iter().find(|claim| claim.dataset == dataset)
    }

    /// Returns the dataset that a machine owns, or else the one that it had last.
    fn dataset_of(&self, node: NodeId) -> Option<DatasetId> {
        let owned = || self.claims.iter().filter(|claim| claim.owner == node).map(|claim| claim.dataset);
        let had = || self.points.iter().filter(|point| point.owner == node).filter_map(Point::dataset);
        let in_use = had().rfind(|dataset| owned().any(|own| own == *dataset));
        in_use.or_else(|| owned().next()).or_else(|| had().next_back())
    }

    /// Returns the points that are of the target's data, the oldest first.
    fn points_of(&self, target: &Target) -> Vec<&Point> {
        let dataset = self.dataset_of(target.node).filter(|dataset| !self.is_foreign(*dataset, target));
        let had_dataset: BTreeSet<NodeId> = self
            .points
            .iter()
            .filter(|point| dataset.is_some() && point.dataset() == dataset)
            .map(|point| point.owner)
            .collect();
        let is_own = |point: &Point| {
            if point.dataset().is_some_and(|dataset| self.is_foreign(dataset, target)) {
                return false;
            }
            if dataset.is_some() && point.dataset().is_some() {
                return point.dataset() == dataset;
            }
            point.owner == target.node
                || target.predecessors.contains(&point.owner)
                || had_dataset.contains(&point.owner)
                || self.is_left_behind(point, target)
        };
        self.points.iter().filter(|point| is_own(point)).collect()
    }

    /// Whether it is from a former owner in the target's environment, of data that no other machine goes on with.
    fn is_left_behind(&self, point: &Point, target: &Target) -> bool {
        let claim = match point.dataset() {
            Some(dataset) => self.claim_to(dataset),
            None => self.claims.iter().find(|claim| claim.owner == point.owner),
        };
        let owner = claim.map_or(point.owner, |claim| claim.owner);
        // Placement may still name an owner that was retired.
        if target.others.contains(&owner) && target.environments.contains_key(&owner) {
            return false;
        }
        let environment = claim.map(|claim| &claim.environment).or(target.environments.get(&point.owner));
        environment.is_some() && environment == target.environments.get(&target.node)
    }
}
