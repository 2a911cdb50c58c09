//! What a grantor remembers: who has each component's lease, and how migrations ended.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use groundswell_api::calls::migration::{Migration, Outcome, Standing, Step};
use groundswell_protocol::bounds::COMPONENTS_MAX;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::names::{ComponentName, is_label, to_note};
use groundswell_release::disk::{read_json, write_json};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

pub(super) const LEASE_TIME: Duration = Duration::from_secs(60);
/// A migration that is forgotten runs again, which it must bear anyway.
const OUTCOMES_MAX: usize = 1_024;

#[derive(Clone, Serialize, Deserialize)]
struct Lease {
    node: NodeId,
    token: u64,
    /// After a restart it counts as just renewed.
    #[serde(skip, default = "Instant::now")]
    renewed: Instant,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct Entries {
    leases: BTreeMap<ComponentName, Lease>,
    /// The newest first.
    outcomes: VecDeque<(Migration, Outcome)>,
}

pub(crate) struct Book {
    path: PathBuf,
    entries: Entries,
    /// Its file was damaged, so it may have granted leases that it does not know.
    silent_until: Instant,
}

impl Book {
    pub(crate) fn open(data: &Path) -> Self {
        let path = data.join("migrations.json");
        let read = read_json(&path);
        let silent_until = Instant::now() + if read.is_ok() { Duration::ZERO } else { LEASE_TIME };
        Self { path, entries: read.ok().flatten().unwrap_or_default(), silent_until }
    }

    /// A change is on the disk before it is answered.
    pub(crate) fn answer(
        &mut self,
        (node, token): (NodeId, u64),
        migration: Migration,
        step: Step,
    ) -> io::Result<Standing> {
        let Entries { leases, outcomes } = &mut self.entries;
        leases.retain(|_, lease| lease.renewed.elapsed() < LEASE_TIME);
        if let Some((_, outcome)) = outcomes.iter().find(|(ended, _)| *ended == migration) {
            return Ok(Standing::Ended(outcome.clone()));
        }
        let is_full = leases.len() >= COMPONENTS_MAX;
        let component = migration.component.clone();
        match (step, leases.get_mut(&component)) {
            (_, Some(lease)) if (lease.node, lease.token) != (node, token) => Ok(Standing::Taken),
            (Step::Acquire, Some(own)) => {
                own.renewed = Instant::now();
                Ok(Standing::Granted)
            }
            (Step::Acquire, None) if is_full || Instant::now() < self.silent_until => Ok(Standing::Taken),
            (Step::Acquire, None) => self.change(Standing::Granted, |entries| {
                entries.leases.insert(component, Lease { node, token, renewed: Instant::now() });
            }),
            (Step::Release, Some(_)) => {
                self.change(Standing::Free, |entries| _ = entries.leases.remove(&component))
            }
            (Step::End(outcome), _) if is_label(&migration.ring) => {
                let outcome = outcome.map_err(|why| to_note(&why));
                self.change(Standing::Ended(outcome.clone()), |entries| {
                    entries.leases.remove(&component);
                    entries.outcomes.truncate(OUTCOMES_MAX - 1);
                    entries.outcomes.push_front((migration, outcome));
                })
            }
            _ => Ok(Standing::Free),
        }
    }

    fn change(&mut self, answer: Standing, change: impl FnOnce(&mut Entries)) -> io::Result<Standing> {
        let mut entries = self.entries.clone();
        change(&mut entries);
        write_json(&self.path, &entries, 0o600).map_err(|problem| io::Error::other(problem.why))?;
        self.entries = entries;
        Ok(answer)
    }
}
