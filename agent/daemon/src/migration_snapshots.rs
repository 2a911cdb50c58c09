//! Has the databases that a migration can reach saved before it runs, on whichever machines they are.
//!
//! The machine with the migration's lease calls [`save_all`]. Each machine that it asks works out the same list from the
//! signed releases, so a member can ask only for snapshots that a rollout needs. A component's own state is saved by its
//! task, just before the hook.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use futures::future::try_join_all;
use groundswell_api::calls::message::refusal;
use groundswell_api::calls::{Caller as _, request};
use groundswell_api::snapshots;
use groundswell_application::homes::holders;
use groundswell_application::migration::{Reach, reached};
use groundswell_application::{Fleet, environment};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::lease::duty::Migration;
use groundswell_protocol::trust::names::ComponentName;
use tokio::time::{Instant, sleep};

use crate::mailbox::{Databases, Mailbox, Request};
use crate::node::LocalNode;
use crate::peers::Peers;

/// How long a machine is asked again. It may be restarting, or not have heard of the release yet.
const PATIENCE: Duration = Duration::from_secs(20);
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(1);

#[cfg(test)]
impl Databases {
    pub(crate) fn none() -> Self {
        let migration = snapshots::Migration {
            component: crate::testing::web(),
            version: String::new(),
            order: groundswell_protocol::trust::manifest::ReleaseOrder { epoch: 0, sequence: 1 },
            from: None,
            to: groundswell_protocol::digest::Digest([1; 32]),
        };
        Self { migration, places: BTreeSet::new() }
    }
}

/// Why a migration must not begin.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unsaved {
    #[error("the rollout has finished")]
    Finished,
    #[error("{component} on {machine} got no snapshot before it: {why}")]
    Database { component: ComponentName, machine: String, why: String },
}

/// Answers [`Request::Databases`]. Returns `None` unless `runner` may run that migration now.
pub(crate) fn databases_of(
    migration: &Migration,
    runner: NodeId,
    node: &LocalNode,
    peers: &Peers,
) -> Option<Databases> {
    if !node.is_under_way(migration.rollout) {
        return None;
    }
    let status = node.current_status();
    let components: BTreeSet<_> = status.rollouts.iter().map(|rollout| &rollout.component).collect();
    let fleet = Fleet::of_node(node, &*peers.census()?, components);
    let release =
        fleet.releases(&migration.component).iter().find(|release| release.rollout == migration.rollout)?;
    let audience = environment(&migration.ring);
    let machine = fleet.machines(&audience).find(|machine| machine.node == runner)?;
    if !release.manifest.migrates || !release.audience().selects(machine) {
        return None;
    }

    let mut places = BTreeSet::new();
    for (database, reach) in reached(&fleet, release, &migration.ring) {
        let mut machines = holders(&status, database.component(), &audience);
        if machines.is_empty() {
            let members = fleet.machines(&audience).filter(|member| !member.is_device());
            machines.extend(
                members.filter(|member| database.audience().selects(member)).map(|member| member.node),
            );
        }
        if reach == Reach::SameMachine {
            machines.retain(|machine| *machine == runner);
        }
        places.extend(machines.into_iter().map(|machine| (database.component().clone(), machine)));
    }

    let from = fleet.done(&migration.component, &audience).first().map(|done| done.manifest.tree);
    Some(Databases { migration: snapshots::Migration::of(&release.manifest, from), places })
}

/// Returns once every database has its snapshot.
pub(crate) async fn save_all(migration: &Migration, peers: &Peers, mailbox: &Mailbox) -> Result<(), Unsaved> {
    let databases =
        mailbox.ask(|answer| Request::Databases(migration.clone(), peers.own_node(), answer)).await;
    let databases = databases.ok().flatten().ok_or(Unsaved::Finished)?;
    let saving = databases.places.into_iter().map(|(component, machine)| {
        save(request::SaveForMigration { migration: migration.clone(), component }, machine, peers)
    });
    try_join_all(saving).await.map(drop)
}

async fn save(request: request::SaveForMigration, machine: NodeId, peers: &Peers) -> Result<(), Unsaved> {
    let name = name_of(machine, peers);
    let deadline = Instant::now() + PATIENCE;
    let why = loop {
        match peers.ask(machine, &request).await {
            Ok(None) => return Ok(()),
            Ok(Some(why)) => break why,
            Err(error) if Instant::now() >= deadline => break error.text_with_name(&name),
            Err(_) => sleep(ASK_AGAIN_AFTER).await,
        }
    };
    Err(Unsaved::Database { component: request.component, machine: name, why })
}

fn name_of(machine: NodeId, peers: &Peers) -> String {
    let name = peers.census().and_then(|census| census.enrolment(census.member(&machine)?)?.description.name);
    name.unwrap_or_else(|| machine.short())
}

/// Answers [`request::SaveForMigration`].
pub(crate) async fn answer(
    caller: NodeId,
    request: request::SaveForMigration,
    peers: &Peers,
    mailbox: &Mailbox,
) -> io::Result<Option<String>> {
    let request::SaveForMigration { migration, component } = request;
    let Some(databases) = mailbox.ask(|answer| Request::Databases(migration, caller, answer)).await? else {
        return Err(refusal("it knows of no such migration"));
    };
    if !databases.places.contains(&(component.clone(), peers.own_node())) {
        return Err(refusal("the data is not there"));
    }
    mailbox.ask(|answer| Request::SaveForMigration(component, Box::new(databases.migration), answer)).await
}
