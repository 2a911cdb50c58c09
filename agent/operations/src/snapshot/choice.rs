//! Chooses the machine whose state is meant, and its restore point for a time.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_api::calls::tar::Scope;
use groundswell_explain::health::member;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::problem::Problem;
use groundswell_state::restore_points::{At, Kept, NoPoint, Point, Target};

use super::points::Points;
use crate::agent_trust::AgentTrust;
use crate::backups::{Place, SavedCopies, timestamp};
use crate::context::Context;
use crate::copies::{RecoveryKey, undone};
use crate::daemon::Daemon;
use crate::datasets::machines_using;
use crate::incomplete;
use crate::members::{Machine, describe_members, find, list};
use crate::risks::Risk;
use crate::transit::Site;
use crate::transit::places::{Keeping, RestoreFrom};

/// One component's state on one machine, as the operator names it.
pub struct Subject {
    pub component: ComponentName,
    /// Without it, the only machine that has the component is meant.
    pub machine: Option<String>,
    pub scope: Scope,
    pub trust: AgentTrust,
}

impl Subject {
    /// Returns its machine, and the verified documents that have it as a member.
    pub(super) fn locate(&self, daemon: &Daemon, context: &Context) -> Result<(Site, FleetBundle), Problem> {
        let bundle = self.verified_bundle(daemon, context)?;
        let in_use = || Ok(machines_using(&daemon.fleet_status(&*context.observer)?, &self.component));
        Ok((self.find_site(machines_in(&bundle, context), &bundle, in_use)?, bundle))
    }

    /// Secrets are sealed for a machine's key, so an agent that could make one up could read the data.
    fn verified_bundle(&self, daemon: &Daemon, context: &Context) -> Result<FleetBundle, Problem> {
        self.trust.verify(daemon.bundle()?, &[], context)
    }

    /// It never chooses among several machines that have the state `in_use`, since each has its own.
    fn find_site(
        &self,
        mut members: Vec<Machine>,
        bundle: &FleetBundle,
        in_use: impl FnOnce() -> Result<Vec<NodeId>, Problem>,
    ) -> Result<Site, Problem> {
        let component = &self.component;
        if let Some(text) = &self.machine {
            return Ok(Site::new(component, &find(text, members, "member")?));
        }

        let in_use = in_use()?;
        members.retain(|machine| in_use.contains(&machine.node));
        let why = match &members[..] {
            [only] => return Ok(Site::new(component, only)),
            [] => format!("none is known to have {component}"),
            several => format!("{component} is on {}", list_with_environments(several, bundle)),
        };
        Err(Problem::usage("cannot choose a machine", why, "name one with --machine"))
    }
}

/// A restore on the wrong one would replace production's data, so machines of several environments are told apart.
fn list_with_environments(machines: &[Machine], bundle: &FleetBundle) -> String {
    let mut by_environment: BTreeMap<String, Vec<Machine>> = BTreeMap::new();
    for member in bundle.census().map(|census| census.enrolments()).unwrap_or_default() {
        if let Some(machine) = machines.iter().find(|machine| machine.node == member.node) {
            by_environment.entry(member.ring).or_default().push(machine.clone());
        }
    }
    if by_environment.len() < 2 {
        return list(machines);
    }
    let parts = by_environment.iter().map(|(environment, own)| format!("{} in {environment}", list(own)));
    Vec::from_iter(parts).join(", and on ")
}

/// Returns the members of `bundle`, with their names.
fn machines_in(bundle: &FleetBundle, context: &Context) -> Vec<Machine> {
    let inventory = bundle.inventory().map(|(inventory, _)| inventory);
    let members = bundle.census().map(|census| census.joined(inventory).enrolments()).unwrap_or_default();
    let names = context.names().with_names_of(&members);
    members.iter().map(|member| Machine::of(member.node, &names)).collect()
}

/// A subject's state at some time.
pub struct Moment {
    pub subject: Subject,
    pub at: At,
    /// A backup to look in too.
    pub backup: Option<Place>,
    pub recovery: RecoveryKey,
}

/// What is known of a subject's past.
pub struct Past {
    pub site: Site,
    pub points: Points,
    pub(super) bundle: FleetBundle,
    pub(super) members: Vec<Machine>,
    pub(super) backup: Option<SavedCopies>,
    /// What incomplete points lack, by their owner and time, as far as that is known.
    pub(super) gaps: BTreeMap<(NodeId, u64), String>,
    pub(super) accepts_loss: bool,
}

impl Moment {
    pub(super) fn gather(&self, daemon: &Daemon, context: &Context) -> Result<Past, Problem> {
        let component = &self.subject.component;
        let bundle = self.subject.verified_bundle(daemon, context)?;
        let open = |place| SavedCopies::open(place, &self.recovery, context);
        let backup = self.backup.as_ref().map(open).transpose()?;
        let points = Points::find(component, daemon, backup.as_ref(), context)?;
        let members = machines_in(&bundle, context);
        let site = self
            .subject
            .find_site(members.clone(), &bundle, || Ok(machines_using(&points.status, component)))?;
        let gaps = find_gaps(&points, daemon);
        Ok(Past {
            site,
            points,
            bundle,
            members,
            backup,
            gaps,
            accepts_loss: context.accepts(Risk::LostData),
        })
    }
}

/// Only the snapshots on the agent's own machine, and each other owner's latest copy, say what they lack.
fn find_gaps(points: &Points, daemon: &Daemon) -> BTreeMap<(NodeId, u64), String> {
    let Points { component, status, history, silent, .. } = points;
    let incomplete = history.points.iter().filter(|point| point.is_incomplete);
    let mut gaps = BTreeMap::new();
    for owner in BTreeSet::from_iter(incomplete.map(|point| point.owner)) {
        if owner == status.node.node {
            let views = daemon.request(async |client| client.snapshots(component).await).unwrap_or_default();
            for snapshot in views.into_iter().map(|view| view.snapshot) {
                gaps.extend(snapshot.left_out.map(|lacks| ((owner, snapshot.unix_ms), lacks)));
            }
        } else if member(&status.node, &owner).is_some()
            && !silent.contains(&owner)
            && let Some((lacks, unix_ms)) = incomplete::latest_gap(daemon, owner, component)
        {
            gaps.insert((owner, unix_ms), lacks);
        }
    }
    gaps
}

impl Past {
    /// Returns the headline of any error.
    pub(super) fn what(&self) -> String {
        format!("cannot restore {}", self.site)
    }

    /// A refusal may be due to these, so they cannot wait for a result.
    pub(super) fn note_warnings(&self, context: &Context) {
        for warning in self.points.warnings() {
            context.observer.note(&warning);
        }
    }

    /// Chooses the point for that time, or refuses it.
    pub(super) fn choose(&self, at: At) -> Result<&Point, Problem> {
        let point = self.find_point(at)?;
        if at.includes(self.points.status.now_unix_ms) {
            self.refuse_undone(point)?;
        }
        if let At::UnixMs(unix_ms) = at {
            self.refuse_ambiguous_time(point, unix_ms)?;
        }
        self.refuse_incomplete(point)?;
        Ok(point)
    }

    fn find_point(&self, at: At) -> Result<&Point, Problem> {
        let Points { component, status, names, history, .. } = &self.points;
        let node = self.site.machine.node;
        let members = status.node.members.iter().map(|member| &member.enrolment);
        let target = Target {
            node,
            predecessors: names.with_predecessors(node).skip(1).collect(),
            environments: members.map(|member| (member.node, member.ring.clone())).collect(),
            others: machines_using(status, component).into_iter().filter(|other| *other != node).collect(),
        };

        history.choose(&target, at).map_err(|error| {
            let (why, mut todo) = match error {
                NoPoint::AtAll if !target.others.is_empty() => (
                    format!(
                        "that machine has no data of it, which runs on {}",
                        describe_members(&Vec::from_iter(target.others.iter().copied()), names)
                    ),
                    "name its own machine with --machine".to_owned(),
                ),
                NoPoint::AtAll => (
                    "its data has no restore point".to_owned(),
                    format!("see what there is with `swell snapshot list {component} --all`"),
                ),
                NoPoint::ThatEarly { oldest_unix_ms } => (
                    format!("its oldest restore point is from {}", self.points.describe_time(oldest_unix_ms)),
                    "name that time or a later one".to_owned(),
                ),
            };
            if self.backup.is_none() {
                todo += ", or name a backup with --backup";
            }
            Problem::not_found(self.what(), why, todo)
        })
    }

    /// Whoever asks for the present must not get a mistake back that a restore has undone.
    fn refuse_undone(&self, point: &Point) -> Result<(), Problem> {
        if self.accepts_loss || !self.points.history.is_undone(point) {
            return Ok(());
        }
        let component = &self.site.component;
        let why = undone(component, &self.points.describe_time(point.made.unix_ms));
        let todo = format!(
            "bring back the machine with its data, or name a time from `swell snapshot list {component} --all`; to take \
             that point anyway, add {}",
            Risk::LostData
        );
        Err(Problem::refused(self.what(), why, todo))
    }

    fn refuse_ambiguous_time(&self, point: &Point, unix_ms: u64) -> Result<(), Problem> {
        let Points { status, history, .. } = &self.points;
        let Some(rival) = history.find_rival(point, unix_ms, status.now_unix_ms) else { return Ok(()) };
        let chosen = format!("{:.3}", timestamp(point.made.unix_ms));
        let why = format!(
            "a clock was set back, and has shown that time twice: the point dated {:.3} was made before the one dated {chosen}",
            timestamp(rival.made.unix_ms)
        );
        let todo = format!(
            "name the exact time of a point, as in `--at {chosen}`; `swell snapshot list {} --all` has them in the order \
             in which they were made",
            self.site.component
        );
        Err(Problem::refused(self.what(), why, todo))
    }

    pub(super) fn refuse_incomplete(&self, point: &Point) -> Result<(), Problem> {
        if !point.is_incomplete || self.accepts_loss {
            return Ok(());
        }
        let subject = format!("the restore point from {}", self.points.describe_time(point.made.unix_ms));
        let lacks = self.gaps.get(&(point.owner, point.made.unix_ms));
        Err(incomplete::refusal(&self.what(), &subject, lacks.map_or(incomplete::UNNAMED, String::as_str)))
    }

    pub(super) fn places_of(&self, point: &Point) -> RestoreFrom {
        let mut places = Vec::new();
        for kept in point.places_for(self.site.machine.node) {
            let keeper = match kept {
                Kept::Snapshot { machine, .. } => {
                    self.members.iter().find(|member| member.node == *machine).cloned()
                }
                Kept::Members(_) | Kept::Backup(_) => None,
            };
            places.push(Keeping {
                kept: kept.clone(),
                description: self.points.describe_place(kept),
                keeper,
            });
        }
        RestoreFrom { unix_ms: point.made.unix_ms, places }
    }
}
