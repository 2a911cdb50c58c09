//! Decides when a component's newest snapshot is sent to other members, and shows how that went.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use groundswell_api::calls::CopyView;
use groundswell_components::status::ComponentStatus;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_state::copies::holders_for;
use groundswell_state::copies::sending::{Outgoing, Owner};
use groundswell_state::snapshots::{Reason, Snapshot, Snapshots};
use groundswell_storage::blocking;
use groundswell_storage::join_record::{JoinRecord, host_name};
use groundswell_units::clock::unix_ms;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::Copies;
use crate::mailbox::Request;

const LOOK_EVERY: Duration = Duration::from_secs(2);
const RETRY_FIRST: Duration = Duration::from_secs(5);
/// How often a copy is offered again, since holders lose disks too.
const OFFER_EVERY: Duration = Duration::from_secs(900);
const NO_KEY: &str = "none are made: set `recovery_key` in agent.toml, or `copies = 0` in [state]";
const NO_SCHEDULE: &str = "made only at switches and by hand: give it a `backup` hook, or `every` in [state]";

/// The task that keeps one component's state copied.
pub(super) struct CopySender {
    copies: Arc<Copies>,
    snapshots: Snapshots,
    /// Who holds the last copy, and why the last attempt fell short.
    view: CopyView,
    /// The snapshot of the last attempt.
    attempted: Option<u64>,
    next_attempt: Instant,
    retry_pause: Duration,
}

impl CopySender {
    pub(super) fn new(copies: Arc<Copies>, component: ComponentName) -> Self {
        Self {
            snapshots: Snapshots::new(&copies.data, component.as_str()),
            copies,
            view: CopyView {
                component,
                unix_ms: None,
                holders: Vec::new(),
                problem: None,
                is_failing: false,
            },
            attempted: None,
            next_attempt: Instant::now(),
            retry_pause: RETRY_FIRST,
        }
    }

    pub(super) async fn run(mut self, mut statuses: watch::Receiver<ComponentStatus>) {
        loop {
            let status = statuses.borrow_and_update().clone();
            if status.copies == 0 || !self.copies.membership.is_enrolled() {
                self.copies.lock_views().remove(&self.view.component);
                if status.copies == 0 && statuses.changed().await.is_err() {
                    return;
                }
                sleep(LOOK_EVERY).await;
                continue;
            }

            self.publish_view(&status);
            match newest(self.snapshots.clone()).await {
                Some(snapshot) if self.is_due(&snapshot) => {
                    self.attempted = Some(snapshot.id);
                    self.send(snapshot, status.copies).await;
                    self.schedule_next_attempt();
                }
                _ => sleep(LOOK_EVERY).await,
            }
        }
    }

    fn publish_view(&self, status: &ComponentStatus) {
        let has_key = self.copies.membership.recovery_key.is_some();
        let config_problem = if !has_key {
            Some(NO_KEY.to_owned())
        } else if !status.has_schedule {
            Some(NO_SCHEDULE.to_owned())
        } else {
            None
        };

        let mut view = self.view.clone();
        view.is_failing = view.problem.is_some() || !has_key;
        view.problem = status.snapshot_problem.clone().or(view.problem).or(config_problem);
        self.copies.lock_views().insert(view.component.clone(), view);
    }

    fn is_due(&self, snapshot: &Snapshot) -> bool {
        let has_lost_holder = self.view.holders.iter().any(|holder| !self.copies.peers.is_member(holder));
        self.attempted != Some(snapshot.id) || Instant::now() >= self.next_attempt || has_lost_holder
    }

    fn schedule_next_attempt(&mut self) {
        if self.view.problem.is_some() {
            self.next_attempt = Instant::now() + self.retry_pause;
            self.retry_pause = OFFER_EVERY.min(self.retry_pause * 2);
        } else {
            self.next_attempt = Instant::now() + OFFER_EVERY;
            self.retry_pause = RETRY_FIRST;
        }
    }

    /// Sends the snapshot to `wanted` members. If nobody takes it, the view keeps showing the copy before.
    async fn send(&mut self, snapshot: Snapshot, wanted: u8) {
        let Copies { membership, peers, mailbox, .. } = &*self.copies;
        self.view.holders.retain(|holder| peers.is_member(holder));
        let Some(recovery_key) = membership.recovery_key else { return };
        let Some(census) = peers.census() else { return };
        let Ok(config) = mailbox.ask(Request::Config).await else { return };

        let name = membership.join_record().map_or_else(host_name, JoinRecord::name);
        let owner = Owner { identity: membership.identity.clone(), name, recovery_key };
        let mut upload_cap = config.transfer.caps_at(unix_ms()).upload_bytes_per_second;
        let mut candidates = holders_for(peers.own_node(), &census);
        if candidates.is_empty() {
            // A machine that is alone holds its own copy, for `swell fleet backup`.
            candidates.push(peers.own_node());
            upload_cap = None;
        }

        let earlier_problem = self.view.problem.take();
        match Outgoing::new(owner, self.view.component.clone(), self.snapshots.clone(), snapshot).await {
            Ok(outgoing) => {
                let sent = outgoing.send(peers, &candidates, wanted.into(), upload_cap).await;
                if sent.holders.is_empty() {
                    self.view.problem = sent.problem;
                } else {
                    self.view = sent;
                }
            }
            Err(error) => self.view.problem = Some(error.to_string()),
        }
        if self.view.problem != earlier_problem
            && let Some(why) = &self.view.problem
        {
            tracing::warn!(component = %self.view.component, "Its state has too few copies: {why}.");
        }
    }
}

/// Returns the newest snapshot of the component's own state.
async fn newest(snapshots: Snapshots) -> Option<Snapshot> {
    let oldest_first = blocking(move || snapshots.list().map_err(io::Error::other)).await.ok()?;
    let mut was_restored = false;
    for snapshot in oldest_first.into_iter().rev() {
        match snapshot.reason {
            // What a restore has set aside is not the component's state.
            Reason::BeforeRestore => was_restored = true,
            // That of an import or export may hold only one of its folders.
            Reason::Fetched if snapshot.copy_of.is_none() => was_restored = false,
            // A fetched snapshot counts only if a restore has followed it.
            Reason::Fetched if !was_restored => {}
            _ => return Some(snapshot),
        }
    }
    None
}
