//! Connects the core's wait for a migration to the lease, the other members and the component.

use std::collections::BTreeMap;

use groundswell_api::calls::migration::{Migration, Standing, Step};
use groundswell_api::calls::{Call, Caller};
use groundswell_protocol::committee::Committee;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::DriverError;
use groundswell_protocol::trust::names::ComponentName;
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};

use super::backend::{AgentBackend, Request};
use crate::migrations::{Attempt, Grantors};

struct Electors<'a> {
    backend: &'a AgentBackend,
    nodes: Vec<NodeId>,
    migration: Migration,
    token: u64,
}

impl Grantors for Electors<'_> {
    fn count(&self) -> usize {
        self.nodes.len()
    }

    async fn ask(&self, index: usize, step: Step) -> Option<Standing> {
        let call = Call::Migration { migration: self.migration.clone(), token: self.token, step };
        self.backend.call(*self.nodes.get(index)?, call).await.ok()
    }
}

/// Begins an attempt for each migration that is `wanted`, unless one is under way.
pub(super) async fn run(backend: AgentBackend, mut wanted: mpsc::Receiver<(RolloutId, ComponentName)>) {
    let mut attempts = JoinSet::new();
    let mut open = BTreeMap::<RolloutId, AbortHandle>::new();
    while let Some((rollout, component)) = wanted.recv().await {
        while attempts.try_join_next().is_some() {}
        open.retain(|_, attempt| !attempt.is_finished());
        open.entry(rollout).or_insert_with(|| attempts.spawn(attempt(backend.clone(), rollout, component)));
    }
}

async fn attempt(backend: AgentBackend, rollout: RolloutId, component: ComponentName) -> Option<()> {
    let bundle = backend.membership.bundle()?;
    let ring = backend.membership.keyring.labels()?.ring;
    let electors = Electors {
        backend: &backend,
        nodes: Committee::DutyGrantors.members(bundle.census()?),
        migration: Migration { component: component.clone(), rollout, ring },
        token: getrandom::u64().ok()?,
    };
    let migrate =
        |deadline| backend.ask(move |answer| Request::Migrate { rollout, component, deadline, answer });
    let outcome = Attempt(electors).run(|| getrandom::u32().unwrap_or(0), migrate).await?;
    backend.requests.send(Request::Migrated(rollout, outcome.map_err(DriverError::Local))).await.ok()
}
