//! The owner's side of the copies: which snapshots are fit for a takeover, and how old they are.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use groundswell_api::calls::message::refusal;
use groundswell_api::calls::request::SealedCopy;
use groundswell_api::output::without_output;
use groundswell_api::snapshots::{Saving, Unsaved};
use groundswell_protocol::failover::CopyId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::state::Position;
use groundswell_protocol::time::Time;
use groundswell_protocol::trust::directive::GroupId;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_state::dataset::DatasetRecord;
use groundswell_state::snapshots::{Snapshot, SnapshotError, Snapshots};
use groundswell_storage::blocking;

use super::Failovers;
use super::book::{Duty, Entry, Role, id_of};
use super::plan::{Part, Service};
use crate::duties::now;

/// How many copies, and how many positions of each component, are remembered.
const REMEMBERED_MAX: usize = 256;

/// Why the newest snapshots make no copy for a takeover.
#[derive(Debug, thiserror::Error)]
enum NoCopy {
    #[error(transparent)]
    Unlisted(#[from] SnapshotError),
    #[error("{0} has no snapshot yet")]
    NoSnapshot(ComponentName),
    #[error("{0} has had no snapshot since the agent started")]
    OfUnknownAge(ComponentName),
    #[error("the newest snapshot of {component} is not of {version}, the version whose rollout is done")]
    OtherVersion { component: ComponentName, version: String },
    #[error("the snapshots of {0} are incomplete; `swell snapshot copies` says why")]
    Incomplete(ComponentName),
}

#[derive(Default)]
pub(super) struct Supply {
    /// When each position was last seen as the current one. A snapshot with a later position was made after that.
    /// So no wall clock is needed.
    seen: BTreeMap<ComponentName, BTreeMap<Position, Time>>,
    /// The version and the generation of each component, as `copies` have them.
    lineage: Vec<(String, u32)>,
    copies: Vec<(CopyId, Time)>,
    newest: Vec<(ComponentName, u64)>,
    /// The generation when this machine last had a lease, or when its agent started.
    leased_generation: Option<u32>,
}

impl Supply {
    pub(super) async fn update(
        mut self,
        failovers: &Arc<Failovers>,
        group: GroupId,
        role: &Role,
    ) -> io::Result<Self> {
        let is_home = role.record.owner.node == failovers.peers.own_node();
        let is_needed = role.duty == Duty::Own && role.service.terms.is_some();
        if !is_home {
            self.leased_generation = None;
        }
        if !is_home && self.lineage.is_empty() {
            return Ok(self);
        }
        if !is_needed {
            self = Self { leased_generation: self.leased_generation, ..Self::default() };
        }

        let data = failovers.data.clone();
        let role = role.clone();
        let statuses = role.service.parts.iter().filter_map(|part| failovers.statuses.get(&part.component));
        let skipped = statuses.filter_map(|status| status.borrow().snapshot_problem.clone()).next_back();
        let looked = blocking(move || {
            let problem = if is_needed { self.look(&data, &role.service).err() } else { None };
            let is_accepted = self.is_data_accepted(&data, &role);
            Ok((self, problem, is_accepted))
        });
        let (supply, problem, is_accepted) = looked.await?;
        let noted = failovers.with_book(move |book| {
            book.note(group, |facts| {
                facts.copies.clone_from(&supply.copies);
                facts.newest.clone_from(&supply.newest);
                facts.owner_problem = skipped.or_else(|| problem.map(|problem| problem.to_string()));
                facts.is_data_accepted = is_accepted;
            });
            supply
        });
        noted.await
    }

    /// Without a lease, only an operator's command begins a generation. A reinstalled machine has data only from one.
    fn is_data_accepted(&mut self, data: &Path, role: &Role) -> bool {
        let Ok(record) = DatasetRecord::read(data, &role.record.component) else { return false };
        if role.duty == Duty::None {
            return record.is_in_force();
        }
        let generation = Some(record.holding.claim.map_or(0, |claim| claim.position.generation));
        if role.has_lease || self.leased_generation.is_none() {
            self.leased_generation = generation;
        }
        record.holding.consent.is_some() || generation > self.leased_generation
    }

    /// Adds the newest snapshots as a copy, or says why they make none.
    fn look(&mut self, data: &Path, service: &Service) -> Result<(), NoCopy> {
        let mut lineage = Vec::new();
        for part in service.parts_with_state() {
            lineage.push((part.version.clone(), self.note_position(data, &part.component).generation));
        }
        // A takeover must undo neither a migration nor a restore.
        if lineage != self.lineage {
            self.lineage = lineage;
            self.copies.clear();
            self.newest.clear();
        }

        let mut snapshots = Vec::new();
        let mut newest = Vec::new();
        let mut made = now();
        for (part, (_, generation)) in service.parts_with_state().zip(&self.lineage) {
            let snapshot = newest_of(data, part, *generation)?;
            let earlier =
                self.seen[&part.component].range(..snapshot.position.unwrap_or_default()).next_back();
            let Some((_, seen_at)) = earlier else {
                return Err(NoCopy::OfUnknownAge(part.component.clone()));
            };
            made = made.min(*seen_at);
            newest.push((part.component.clone(), snapshot.id));
            snapshots.push(snapshot);
        }
        let Some(id) = id_of(&snapshots) else { return Ok(()) };
        // If an operator removes a snapshot, the standbys must not go back to the one before.
        if self.copies.last().is_none_or(|(latest, _)| id > *latest) {
            if self.copies.len() >= REMEMBERED_MAX {
                self.copies.remove(0);
            }
            self.copies.push((id, made));
            self.newest = newest;
        }
        Ok(())
    }

    /// Returns the default position while a restore waits for its start, or if the record cannot be read.
    fn note_position(&mut self, data: &Path, component: &ComponentName) -> Position {
        let before_reading = now();
        let seen = self.seen.entry(component.clone()).or_default();
        let holding = DatasetRecord::read(data, component).unwrap_or_default().holding;
        let Some(claim) = holding.claim else { return Position::default() };
        seen.insert(claim.position, before_reading);
        if seen.len() > REMEMBERED_MAX {
            seen.pop_first();
        }
        if holding.consent.is_some() { Position::default() } else { claim.position }
    }
}

fn newest_of(data: &Path, part: &Part, generation: u32) -> Result<Snapshot, NoCopy> {
    let Part { component, version, .. } = part;
    let all = Snapshots::new(data, component.as_str()).list()?;
    let is_fit = |snapshot: &Snapshot| {
        let is_current = snapshot.position.is_some_and(|position| position.generation == generation);
        is_current && snapshot.copy_of.is_none()
    };
    let Some(snapshot) = all.into_iter().rfind(is_fit) else {
        return Err(NoCopy::NoSnapshot(component.clone()));
    };
    if snapshot.version != *version {
        return Err(NoCopy::OtherVersion { component: component.clone(), version: version.clone() });
    }
    if snapshot.left_out.is_some() {
        return Err(NoCopy::Incomplete(component.clone()));
    }
    Ok(snapshot)
}

impl Failovers {
    /// Says how far restored data is saved. The last step is that a takeover would begin from it.
    pub(crate) async fn saving(self: &Arc<Self>, component: ComponentName) -> io::Result<Saving> {
        let (mut saving, first_snapshot) = self.copies.saving(&component).await?;
        let Some(first_snapshot) = first_snapshot.filter(|_| saving.left.is_none()) else {
            return Ok(saving);
        };
        self.with_book(move |book| {
            for Entry { participant, service, facts, .. } in book.entries.values() {
                let may_fail_over =
                    service.terms.is_some() && service.is_for_this_machine && !service.candidates.is_empty();
                if !may_fail_over || service.parts_with_state().all(|part| part.component != component) {
                    continue;
                }
                // The copies on offer are all of one generation, but for a moment that is still the one before.
                let is_offered =
                    facts.newest.iter().any(|(name, id)| *name == component && *id >= first_snapshot);
                if !is_offered || !participant.would_be_succeeded_with(&facts.copies) {
                    saving.left = Some(Unsaved::Standby);
                    saving.why = facts.owner_problem.as_deref().map(without_output);
                }
            }
            saving
        })
        .await
    }

    /// Answers a standby that asks for the newest copy.
    pub(crate) async fn offer(
        self: &Arc<Self>,
        caller: NodeId,
        group: GroupId,
    ) -> io::Result<Vec<SealedCopy>> {
        let newest = self.with_book(move |book| {
            let entry = book.entries.get(&group)?;
            // The record may lag behind the documents.
            let is_standby = entry.participant.record()?.standbys.contains(&caller)
                && entry.service.candidates.contains(&caller);
            if !is_standby || !entry.participant.is_owner() {
                return None;
            }
            Some(entry.facts.newest.clone())
        });
        let Some(newest) = newest.await? else {
            return Err(refusal("only its standbys may read a service's data"));
        };
        let mut offered = Vec::new();
        for (component, snapshot) in newest {
            offered.push(self.copies.offer_to_standby(caller, component, snapshot).await?);
        }
        Ok(offered)
    }
}
