//! Decides when a component's newest snapshot is sent to other members, and shows how that went.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use groundswell_api::calls::CopyView;
use groundswell_api::snapshots::Unsaved;
use groundswell_components::status::ComponentStatus;
use groundswell_protocol::backoff::Backoff;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_running::beat;
use groundswell_state::copies::holders_for;
use groundswell_state::copies::sending::{Sending, Sent};
use groundswell_state::copies::store::TransferError;
use groundswell_state::dataset::DatasetRecord;
use groundswell_state::order::Made;
use groundswell_state::restore_points::{Copied, OwnData, is_of_no_data};
use groundswell_state::snapshots::{Reason, SetAside, Snapshot, Snapshots};
use groundswell_storage::blocking;
use groundswell_units::clock::unix_ms;
use tokio::sync::watch;
use tokio::time::Instant;

use super::Copies;
use crate::mailbox::Request;

const LOOK_EVERY: Duration = Duration::from_secs(2);
const RETRY_FIRST: Duration = Duration::from_secs(5);
/// How often a copy is offered again, since holders lose disks too.
const OFFER_EVERY: Duration = Duration::from_secs(900);
/// A copy is overdue after two intervals of its schedule, and at the earliest after this time.
const OVERDUE_MIN: Duration = Duration::from_secs(600);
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
    /// How many copies the last version with state has asked for.
    wanted: u8,
    next_attempt: Instant,
    backoff: Backoff,
}

impl CopySender {
    pub(super) fn new(copies: Arc<Copies>, component: ComponentName) -> Self {
        Self {
            snapshots: Snapshots::new(&copies.data, component.as_str()),
            copies,
            view: CopyView::new(component),
            attempted: None,
            wanted: 0,
            next_attempt: Instant::now(),
            backoff: Backoff::new(RETRY_FIRST, OFFER_EVERY),
        }
    }

    pub(super) async fn run(mut self, mut statuses: watch::Receiver<ComponentStatus>) {
        loop {
            let status = statuses.borrow_and_update().clone();
            if status.copies == 0 || !self.copies.membership.is_enrolled() {
                self.copies.views.lock().remove(&self.view.component);
                if status.is_removed && self.wanted > 0 {
                    self.send_last_snapshot().await;
                } else if status.copies == 0 && statuses.changed().await.is_err() {
                    return;
                }
                beat::wait(LOOK_EVERY).await;
                continue;
            }

            self.wanted = status.copies;
            let all = self.list().await;
            self.view.unsaved = self.find_unsaved(&all, &status).await;
            let scheduled = all.iter().filter(|snapshot| snapshot.reason == Reason::Scheduled);
            self.view.history_since_unix_ms = scheduled.map(|snapshot| snapshot.unix_ms).min();
            self.publish_view(&status);
            match newest(all) {
                Some(snapshot) if self.is_due(&snapshot) => {
                    self.attempted = Some(snapshot.id);
                    self.send(snapshot, status.copies).await;
                    self.schedule_next_attempt();
                }
                _ => beat::wait(LOOK_EVERY).await,
            }
        }
    }

    async fn list(&self) -> Vec<Snapshot> {
        let snapshots = self.snapshots.clone();
        blocking(move || snapshots.list().map_err(io::Error::other)).await.unwrap_or_default()
    }

    /// A removal's snapshot has the last writes, which a rollback on another machine would otherwise lack.
    async fn send_last_snapshot(&mut self) {
        let Some(snapshot) = newest(self.list().await) else {
            // A purge has deleted them all.
            self.wanted = 0;
            return;
        };
        if !self.is_due(&snapshot) {
            return;
        }
        self.attempted = Some(snapshot.id);
        self.send(snapshot, self.wanted).await;
        self.schedule_next_attempt();
        if self.view.problem.is_none() {
            self.wanted = 0;
        }
    }

    /// Returns what restored data still lacks. The first snapshot of any other data can wait for its schedule.
    async fn find_unsaved(&self, snapshots: &[Snapshot], status: &ComponentStatus) -> Option<Unsaved> {
        let data = self.copies.data.clone();
        let component = self.view.component.clone();
        let record = blocking(move || DatasetRecord::read(&data, &component)).await.ok()?;
        let own = OwnData { holding: &record.holding, snapshots };
        if !own.was_restored() || !self.copies.makes_copies(status) {
            return None;
        }
        own.unsaved(Copied::UpTo(self.view.stamp))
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
        view.is_failing = view.problem.is_some() || !has_key || status.held.is_some();
        view.is_stale |= status.held.is_some() || view.unsaved.is_some() || is_overdue(&view, status);
        view.problem =
            status.held.clone().or(status.snapshot_problem.clone()).or(view.problem).or(config_problem);
        self.copies.views.lock().insert(view.component.clone(), view);
    }

    fn is_due(&self, snapshot: &Snapshot) -> bool {
        let has_lost_holder = self.view.holders.iter().any(|holder| !self.copies.peers.is_member(holder));
        self.attempted != Some(snapshot.id) || Instant::now() >= self.next_attempt || has_lost_holder
    }

    fn schedule_next_attempt(&mut self) {
        if self.view.problem.is_some() {
            self.next_attempt = Instant::now() + self.backoff.next_pause();
        } else {
            self.next_attempt = Instant::now() + OFFER_EVERY;
            self.backoff.reset();
        }
    }

    /// Sends the snapshot to `wanted` members. If nobody takes it, the view keeps showing the copy before.
    async fn send(&mut self, snapshot: Snapshot, wanted: u8) {
        let Copies { peers, mailbox, .. } = &*self.copies;
        self.view.holders.retain(|holder| peers.is_member(holder));
        let Some(owner) = self.copies.owner() else { return };
        let Some(census) = peers.census() else { return };
        let Ok(config) = mailbox.ask(Request::Config).await else { return };

        let mut upload_cap = config.transfer.caps_at(unix_ms()).upload_bytes_per_second;
        let mut candidates = holders_for(peers.own_node(), &census);
        if candidates.is_empty() {
            // A machine that is alone holds its own copy, for `swell fleet backup`.
            candidates.push(peers.own_node());
            upload_cap = None;
        }

        let lacks = snapshot.left_out.clone();
        let is_copied = self.view.unix_ms == Some(snapshot.unix_ms) && !self.view.holders.is_empty();
        let component = self.view.component.clone();
        // Packing may thin the history, which must spare what a rollback needs.
        let snapshots =
            self.copies.custody(&component).await.map_or(self.snapshots.clone(), |custody| custody.snapshots);
        let sending = Sending {
            owner,
            component,
            snapshots,
            snapshot,
            candidates,
            wanted: wanted.into(),
            bytes_per_second: upload_cap,
        };

        let earlier_problem = self.view.problem.take();
        self.view.is_stale = !is_copied;
        match sending.run(peers).await {
            Ok(Sent { copy, holders, failure }) => {
                self.view.problem = failure.map(|(node, error)| match error {
                    TransferError::Source(error) => format!("its snapshot could not be read: {error}"),
                    TransferError::Target(error) => format!("{} took no copy: {error}", node.short()),
                });
                if !holders.is_empty() {
                    self.view.unix_ms = Some(copy.head.unix_ms);
                    self.view.stamp = Made::from(&copy.head).stamp;
                    self.view.holders = holders;
                    self.view.lacks = lacks;
                    self.view.is_stale = false;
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

/// Whether a service that runs has missed its snapshots for so long that its copy no longer counts.
fn is_overdue(view: &CopyView, status: &ComponentStatus) -> bool {
    let (Some(made_ms), Some(interval)) = (view.unix_ms, status.snapshot_interval) else { return false };
    let age = Duration::from_millis(unix_ms().saturating_sub(made_ms));
    status.snapshot_problem.is_some() && age > OVERDUE_MIN.max(interval.saturating_mul(2))
}

/// Returns the newest snapshot of the component's own state.
fn newest(oldest_first: Vec<Snapshot>) -> Option<Snapshot> {
    let mut was_restored = false;
    for snapshot in oldest_first.into_iter().rev() {
        match snapshot.reason {
            // What a restore has set aside is not the component's state.
            Reason::BeforeRestore => was_restored = snapshot.set_aside != Some(SetAside::Superseded),
            // Its former owner has sent it already, and the new one makes a snapshot at once.
            Reason::Fetched if snapshot.is_standby_copy => return None,
            // That of an import or export may hold only one of its folders.
            Reason::Fetched if snapshot.copy_of.is_none() => was_restored = false,
            // A fetched snapshot counts only if a restore has followed it.
            Reason::Fetched if !was_restored => {}
            _ if is_of_no_data(snapshot.bytes, Made::from(&snapshot)) => {}
            _ => return Some(snapshot),
        }
    }
    None
}
