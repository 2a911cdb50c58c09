//! Decides when a component's newest snapshot is sent to other members, and shows how that went.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use groundswell_api::calls::CopyView;
use groundswell_components::status::ComponentStatus;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_storage::copies::sending::{Outgoing, Owner};
use groundswell_storage::copies::{blocking, holders_for};
use groundswell_storage::join_record::{JoinRecord, host_name};
use groundswell_storage::snapshots::{Reason, Snapshot, Snapshots};
use groundswell_units::clock::unix_ms;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::backend::{AgentBackend, Request};
use super::membership::Membership;

const LOOK_EVERY: Duration = Duration::from_secs(2);
const RETRY_FIRST: Duration = Duration::from_secs(5);
/// Holders lose disks too.
const OFFER_EVERY: Duration = Duration::from_secs(900);
const NO_KEY: &str = "none are made: set `recovery_key` in agent.toml, or `copies = 0` in [state]";
const NO_SCHEDULE: &str = "made only at switches and by hand: give it a `backup` hook, or `every` in [state]";

pub(super) async fn keep_all_copied(backend: AgentBackend, data: PathBuf) {
    let mut all = backend.statuses.subscribe();
    let mut known = BTreeSet::new();
    let mut tasks = JoinSet::new();
    loop {
        for (name, status) in all.borrow_and_update().iter().filter(|(name, _)| known.insert((*name).clone()))
        {
            tasks.spawn(keep_copied(backend.clone(), data.clone(), name.clone(), status.clone()));
        }
        if all.changed().await.is_err() {
            return;
        }
    }
}

async fn keep_copied(
    backend: AgentBackend,
    data: PathBuf,
    component: ComponentName,
    mut status: watch::Receiver<ComponentStatus>,
) {
    let membership = &backend.membership;
    let snapshots = Snapshots::new(&data, component.as_str());
    let mut view = CopyView {
        component: component.clone(),
        unix_ms: None,
        holders: Vec::new(),
        problem: None,
        is_failing: false,
    };
    let mut sent = None;
    let mut due = Instant::now();
    let mut pause = RETRY_FIRST;
    loop {
        let shown = status.borrow_and_update().clone();
        if shown.copies == 0 || !membership.hearing.is_enrolled() {
            membership.copies.send_modify(|all| drop(all.remove(&component)));
            if shown.copies == 0 && status.changed().await.is_err() {
                return;
            }
        } else {
            let standing = if membership.recovery_key.is_none() {
                Some(NO_KEY)
            } else {
                (!shown.has_schedule).then_some(NO_SCHEDULE)
            };
            let is_failing = view.problem.is_some() || membership.recovery_key.is_none();
            let problem = shown.snapshot_problem.or(view.problem.clone()).or(standing.map(str::to_owned));
            membership.copies.send_modify(|all| {
                drop(all.insert(component.clone(), CopyView { problem, is_failing, ..view.clone() }));
            });
            let is_due = |snapshot: &Snapshot| {
                sent != Some(snapshot.id)
                    || Instant::now() >= due
                    || !view.holders.iter().all(|holder| membership.hearing.is_member(holder))
            };
            if let Some(snapshot) = newest(snapshots.clone()).await.filter(is_due) {
                sent = Some(snapshot.id);
                send(&backend, &snapshots, snapshot, shown.copies, &mut view).await;
                due = Instant::now() + if view.problem.is_some() { pause } else { OFFER_EVERY };
                pause = if view.problem.is_some() { OFFER_EVERY.min(pause * 2) } else { RETRY_FIRST };
                continue;
            }
        }
        sleep(LOOK_EVERY).await;
    }
}

/// What a restore set aside is not the component's state. A fetched one is, if it was restored, which the snapshot
/// after it shows.
async fn newest(snapshots: Snapshots) -> Option<Snapshot> {
    let mut all = blocking(move || snapshots.list().map_err(std::io::Error::other)).await.ok()?;
    let mut was_restored = false;
    loop {
        match all.pop()? {
            Snapshot { reason: Reason::BeforeRestore, .. } => was_restored = true,
            Snapshot { reason: Reason::Fetched, .. } if !was_restored => {}
            snapshot => return Some(snapshot),
        }
    }
}

/// If nobody takes it, `view` keeps showing the copy before.
async fn send(
    backend: &AgentBackend,
    snapshots: &Snapshots,
    snapshot: Snapshot,
    wanted: u8,
    view: &mut CopyView,
) -> Option<()> {
    let membership = &backend.membership;
    view.holders.retain(|holder| membership.hearing.is_member(holder));
    let name = membership.hearing.record.as_ref().map_or_else(host_name, JoinRecord::name);
    let owner = Owner { identity: membership.identity.clone(), name, recovery_key: membership.recovery_key? };
    let mut candidates = holders_for(owner.identity.public(), membership.bundle()?.census()?);
    if candidates.is_empty() {
        // For `swell fleet backup`.
        candidates.push(owner.identity.public());
    }
    let cap = backend.ask(Request::Config).await?.transfer.caps_at(unix_ms()).upload_bytes_per_second;
    let before = view.problem.take();
    match Outgoing::new(owner, view.component.clone(), snapshots.clone(), snapshot).await {
        Ok(outgoing) => match outgoing.send(backend, &candidates, wanted.into(), cap).await {
            sent if sent.holders.is_empty() => view.problem = sent.problem,
            sent => *view = sent,
        },
        Err(error) => view.problem = Some(error.to_string()),
    }
    if let Some(why) = view.problem.as_ref().filter(|_| view.problem != before) {
        tracing::warn!(component = %view.component, "Its state has too few copies: {why}.");
    }
    Some(())
}

pub(super) async fn remove_retired(membership: Arc<Membership>) {
    loop {
        sleep(Duration::from_secs(3_600)).await;
        let membership = Arc::clone(&membership);
        if let Err(error) =
            blocking(move || membership.store.remove_retired(|owner| membership.hearing.is_member(owner)))
                .await
        {
            tracing::warn!("Copies of retired machines were not removed: {error}.");
        }
    }
}
