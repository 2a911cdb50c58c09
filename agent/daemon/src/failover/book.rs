//! This machine's participant for each service with failover, and all that those are told. Its methods block.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use groundswell_protocol::failover::{CopyId, LEASE, Participant, Record, Request, Situation, Stored};
use groundswell_protocol::identity::KeyPair;
use groundswell_protocol::time::{Span, Time};
use groundswell_protocol::trust::directive::GroupId;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::disk::read_json;
use groundswell_state::snapshots::Snapshot;
use groundswell_storage::listing::paths_in;
use groundswell_storage::reserve;
use groundswell_units::clock::unix_ms;

use super::fences::{Fence, Fences};
use super::plan::{Plan, Service};
use crate::duties::now;

const FOLDER: &str = "failover";
/// A disk with less than this counts as full.
const FREE_BYTES_MIN: u64 = 1 << 20;
/// An owner with a full disk gives up this long before its standbys would stop being ready.
const YIELD_MARGIN: Span = Span::seconds(5);

pub(super) struct Book {
    data: PathBuf,
    key: KeyPair,
    /// When the agent began to end in order.
    leaving_since: Option<Time>,
    fences: Fences,
    pub(super) plan: Arc<Plan>,
    pub(super) entries: BTreeMap<GroupId, Entry>,
}

pub(super) struct Entry {
    pub(super) component: ComponentName,
    pub(super) participant: Participant,
    pub(super) service: Arc<Service>,
    pub(super) facts: Facts,
    /// The service began here in an environment of one machine, which has never had a second one since.
    pub(super) was_always_alone: bool,
}

/// What the slow work has found. Most fields are those of [`Situation`].
#[derive(Default)]
pub(super) struct Facts {
    pub(super) copies: Vec<(CopyId, Time)>,
    /// The snapshots of the newest of those.
    pub(super) newest: Vec<(ComponentName, u64)>,
    pub(super) is_data_accepted: bool,
    pub(super) needs_operator: bool,
    pub(super) is_unfit: bool,
    pub(super) held: Option<CopyId>,
    pub(super) is_verified: bool,
    /// Why the owner has no new copy for its standbys.
    pub(super) owner_problem: Option<String>,
    /// Why this standby could not take over.
    pub(super) standby_problem: Option<String>,
    /// The owner has lost the data of this part, and so leaves the service to a standby.
    pub(super) lost_part: Option<ComponentName>,
    /// The owner has no room for the data of this part, and so leaves the service to a standby.
    pub(super) full_part: Option<ComponentName>,
    pub(super) troubled_since: Option<Time>,
    pub(super) took_over_at: Option<Time>,
}

/// This machine's part in a service, as the slow work sees it.
#[derive(Clone)]
pub(super) struct Role {
    pub(super) service: Arc<Service>,
    pub(super) record: Record,
    pub(super) duty: Duty,
    pub(super) has_lease: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Duty {
    Own,
    Fetch(Option<CopyId>),
    /// The owner is silent, or this machine's election is not committed yet.
    Prepare,
    Restore,
    None,
}

/// Names a set of snapshots, in the same way on the owner and on its standbys.
pub(super) fn id_of(snapshots: &[Snapshot]) -> Option<CopyId> {
    let mut counters = 0_u64;
    for snapshot in snapshots {
        counters = counters.saturating_add(snapshot.position?.counter);
    }
    Some(CopyId { counters, unix_ms: snapshots.iter().map(|snapshot| snapshot.unix_ms).min()? })
}

impl Book {
    pub(super) fn open(data: &Path, key: KeyPair, fences: Fences) -> Self {
        let mut book = Self {
            data: data.to_owned(),
            key,
            leaving_since: None,
            fences,
            plan: Arc::default(),
            entries: BTreeMap::new(),
        };
        for path in paths_in(&data.join(FOLDER)) {
            if path.extension().is_none_or(|kind| kind != "json") {
                continue;
            }
            match read_json::<Stored>(&path) {
                Ok(Some(stored)) => book.add(stored),
                Ok(None) => {}
                Err(problem) => {
                    tracing::warn!("For a failover, this machine counts as reinstalled: {}.", problem.why);
                }
            }
        }
        book
    }

    fn add(&mut self, stored: Stored) {
        let group = stored.group;
        let component = stored.component.clone();
        let participant = Participant::new(now(), self.key.clone(), stored);
        let was_always_alone = alone_mark(&self.data, group).exists();
        self.entries.insert(
            group,
            Entry {
                component,
                participant,
                service: Arc::default(),
                facts: Facts::default(),
                was_always_alone,
            },
        );
    }

    pub(super) fn follow(&mut self, plan: Arc<Plan>) {
        if Arc::ptr_eq(&plan, &self.plan) {
            return;
        }
        for (group, service) in &plan.services {
            if !self.entries.contains_key(group) {
                let random = getrandom::u32().expect("BUG: the agent has had random numbers before");
                self.add(Stored::new(*group, service.parts[0].component.clone(), random));
            }
        }
        for (group, entry) in &mut self.entries {
            entry.service = plan.services.get(group).cloned().unwrap_or_default();
            // A restored machine hears of the service before that is bound to it.
            if entry.service.is_alone_here && entry.participant.record().is_none() {
                entry.was_always_alone = true;
                // Without the mark, the missing standby counts as a trouble after a restart.
                let _ = fs::write(alone_mark(&self.data, *group), []);
            }
            if entry.was_always_alone && entry.service.terms.is_some() && !entry.service.is_alone_here {
                entry.was_always_alone = false;
                let _ = fs::remove_file(alone_mark(&self.data, *group));
            }
        }
        self.plan = plan;
    }

    pub(super) fn groups(&self) -> Vec<GroupId> {
        self.entries.keys().copied().collect()
    }

    pub(super) fn records(&self) -> Vec<Record> {
        self.entries.values().filter_map(Entry::record_for_core).collect()
    }

    /// Whether the service has no failover any more, and this machine has no lease to keep.
    pub(super) fn is_over(&self, group: GroupId) -> bool {
        self.entries
            .get(&group)
            .is_some_and(|entry| entry.service.terms.is_none() && entry.participant.is_closed())
    }

    pub(super) fn note(&mut self, group: GroupId, change: impl FnOnce(&mut Facts)) {
        if let Some(entry) = self.entries.get_mut(&group) {
            change(&mut entry.facts);
        }
    }

    pub(super) fn role(&self, group: GroupId) -> Option<Role> {
        self.plan.census.as_ref()?;
        let Entry { participant, service, .. } = self.entries.get(&group)?;
        let duty = if participant.may_restore() {
            Duty::Restore
        } else if participant.is_taking_over() {
            Duty::Prepare
        } else if participant.is_owner() {
            Duty::Own
        } else if !participant.is_standby() || !service.possible_owners.contains(&self.key.public()) {
            Duty::None
        } else if participant.is_owner_silent(now()) {
            Duty::Prepare
        } else {
            Duty::Fetch(participant.offered())
        };
        Some(Role {
            service: Arc::clone(service),
            record: participant.record()?.clone(),
            duty,
            has_lease: participant.lease_until() > Some(now()),
        })
    }

    /// Gives a participant an input. Returns `None` if this machine does not know the service yet.
    pub(super) fn drive<T>(
        &mut self,
        group: GroupId,
        input: impl FnOnce(&mut Participant, &Situation<'_>) -> T,
    ) -> Option<T> {
        let census = self.plan.census.as_ref()?;
        let Entry { participant, service, facts, .. } = self.entries.get_mut(&group)?;
        let components = || service.parts.iter().map(|part| &part.component);
        // No standby may be ready while something could write beyond the lease.
        let is_fenced = components().all(|component| self.fences.holds(component));
        let situation = Situation {
            now: now(),
            unix_ms: unix_ms(),
            store: &|stored| store(&self.data, stored),
            terms: service.terms,
            signed: service.signed,
            bindings: &service.bindings,
            is_member: &|node| census.member(node).is_some(),
            may_own: &|node| service.possible_owners.contains(node),
            candidates: &service.candidates,
            voters: &service.voters,
            look_every: self.plan.look_every,
            copies: if is_fenced { &facts.copies } else { &[] },
            held: facts.held,
            is_verified: facts.is_verified,
            is_unfit: facts.is_unfit,
            is_data_accepted: facts.is_data_accepted,
            is_stopped: components().all(|component| self.fences.is_stopped(component)),
            is_leaving: self.leaving_since.is_some(),
        };
        let output = input(participant, &situation);
        facts.needs_operator = participant.needs_operator(&situation);
        Some(output)
    }

    /// Returns the calls that are due. An owner that has lost its data or has no room for it makes none, so that a ready
    /// standby takes over.
    pub(super) fn tick(&mut self, group: GroupId) -> Vec<Request> {
        let Some(Entry { participant, service, facts, .. }) = self.entries.get_mut(&group) else {
            return Vec::new();
        };
        facts.lost_part = None;
        facts.full_part = None;
        let has_successor = participant.is_owner()
            && service.terms.is_some()
            && participant.record().is_some_and(|record| !record.ready.is_empty());
        if has_successor {
            // Until then it waits for room, since a takeover loses writes.
            let is_last_chance = is_about_to_be_stale(facts, service);
            for part in service.parts_with_state() {
                if is_last_chance && is_full(&self.data.join("state").join(part.component.as_str())) {
                    facts.full_part = Some(part.component.clone());
                    return Vec::new();
                }
                match self.fences.has_lost_data(&part.component) {
                    Some(true) => {
                        facts.lost_part = Some(part.component.clone());
                        return Vec::new();
                    }
                    // After a boot, its first renewal would say that no standby is ready.
                    None if !self.fences.is_open(&part.component) => return Vec::new(),
                    Some(false) | None => {}
                }
            }
        }
        self.drive(group, Participant::tick).unwrap_or_default()
    }

    pub(super) fn leave(&mut self) -> Vec<(GroupId, Request)> {
        self.leaving_since = Some(now());
        let mut requests = Vec::new();
        for group in self.groups() {
            if self.entries[&group].participant.is_owner() {
                requests.extend(self.tick(group).into_iter().map(|request| (group, request)));
            }
        }
        requests
    }

    /// Whether a lease still rests on renewals from before [`Self::leave`]. Later ones tell the grantors of the absence.
    pub(super) fn is_absence_unannounced(&self) -> bool {
        let Some(since) = self.leaving_since else { return false };
        let mut leases = self.entries.values().filter_map(|entry| entry.participant.lease_until());
        leases.any(|until| now() < until && until < since + LEASE)
    }

    pub(super) fn write_leases(&mut self) {
        if self.plan.census.is_none() {
            return;
        }
        let mut wanted =
            BTreeMap::from_iter(self.plan.coming.iter().map(|name| (name.clone(), Fence::Unlimited)));
        for entry in self.entries.values() {
            let Some(fence) = entry.fence() else { continue };
            for component in entry.service.parts.iter().map(|part| &part.component).chain([&entry.component])
            {
                let strictest = wanted.entry(component.clone()).or_insert(fence);
                *strictest = fence.min(*strictest);
            }
        }
        self.fences.apply(&wanted);
    }
}

impl Entry {
    /// A successor's own core would start the service at once, so it counts as a standby there until its copy is in
    /// place. Without any record, the core would go by the release, which may name this machine too.
    fn record_for_core(&self) -> Option<Record> {
        let mut record = self.participant.record()?.clone();
        if self.participant.is_taking_over() {
            record.standbys.push(record.owner.node);
            record.owner.node = record.takeover.take()?.from;
        }
        Some(record)
    }

    fn fence(&self) -> Option<Fence> {
        let Self { participant, service, .. } = self;
        let is_open = participant.record().is_some() && !participant.is_closed();
        let is_concerned = service.is_for_this_machine || participant.is_owner();
        if !is_concerned || (service.terms.is_none() && !is_open) {
            return None;
        }
        // A closed record bars nobody whom operators have named since, and that machine's election is under way.
        if participant.is_closed() && service.is_bound_here {
            return Some(Fence::Unrenewed);
        }
        if participant.is_barred() {
            return Some(Fence::Barred);
        }
        Some(participant.lease_until().map_or(Fence::Unrenewed, Fence::Until))
    }
}

/// Whether the newest copy will soon be too old for a takeover after one more lease.
fn is_about_to_be_stale(facts: &Facts, service: &Service) -> bool {
    let (Some((_, made)), Some(terms)) = (facts.copies.last(), service.terms) else { return true };
    now() + LEASE + YIELD_MARGIN > *made + terms.lose_at_most
}

fn is_full(folder: &Path) -> bool {
    let Ok(disk) = rustix::fs::statvfs(folder) else { return false };
    // Some file systems count no inodes.
    let lacks_inodes = disk.f_files > 0 && disk.f_favail == 0;
    lacks_inodes || disk.f_bavail.saturating_mul(disk.f_frsize) < FREE_BYTES_MIN
}

fn alone_mark(data: &Path, group: GroupId) -> PathBuf {
    data.join(FOLDER).join(format!("{}.alone", group.0))
}

fn store(data: &Path, stored: &Stored) -> bool {
    let path = data.join(FOLDER).join(format!("{}.json", stored.group.0));
    reserve::write_json(data, &path, stored).is_ok()
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::failover::Terms;

    use super::*;

    #[test]
    fn a_full_owner_waits_for_room_while_its_standbys_stay_ready() {
        let within = |seconds| {
            let lose_at_most = Span::seconds(seconds);
            let terms = Terms { after: Span::seconds(30), lose_at_most, standbys: 2 };
            Service { terms: Some(terms), ..Service::default() }
        };
        let copies = vec![(CopyId { counters: 1, unix_ms: 0 }, now())];
        let facts = Facts { copies, ..Facts::default() };
        assert!(!is_about_to_be_stale(&facts, &within(600)));
        assert!(is_about_to_be_stale(&facts, &within(24)));
        assert!(is_about_to_be_stale(&Facts::default(), &within(600)));
    }
}
