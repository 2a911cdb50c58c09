//! What the notifier remembers, and how each status of the agent changes its outbox.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use groundswell_api::messages::AgentStatus;
use groundswell_api::receivers;
use groundswell_api::rollouts::RolloutRecord;
use groundswell_api::silence::{SILENT_AFTER_MS, hears_all, is_silent, lacks_beacons};
use groundswell_config::receivers::{EventKind, NotificationsConfig};
use groundswell_explain::health::member;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_protocol::node::status::MemberStatus;
use groundswell_protocol::time::Time;
use groundswell_release::disk::read_json;
use groundswell_units::clock::{unix_ms, unix_seconds};
use serde::{Deserialize, Serialize};

use super::claims::Board;
use super::formats::Origin;
use super::notice::{self, Notice};
use super::outbox::Outbox;
use super::troubles::Troubles;

/// Until then a new agent may still be learning of the past, and a restarted one knows no more than before.
const SETTLES_IN: Duration = Duration::from_secs(90);
const ROLLBACKS_MAX: usize = 1_024;

/// The part of the state that outlasts a restart.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Stored {
    /// The outbox's time.
    clock_s: u64,
    /// When the status was last taken in; 0 without receivers.
    pub(super) observed_unix_ms: u64,
    pub(super) outbox: Outbox,
    /// Up to 0.5.0, agents stored the outbox here if it had troubles, and in `outbox` only the rest.
    #[serde(skip_serializing)]
    whole_outbox: Option<Outbox>,
    pub(super) board: Board,
}

impl Stored {
    pub(super) fn read(path: &Path) -> Self {
        let mut stored = match read_json::<Self>(path) {
            Ok(stored) => stored.unwrap_or_default(),
            Err(problem) => {
                tracing::warn!("Messages that waited are lost: {}: {}.", problem.what, problem.why);
                Self::default()
            }
        };
        if let Some(whole) = stored.whole_outbox.take() {
            stored.outbox = whole;
        }
        stored
    }
}

pub(super) struct State {
    pub(super) stored: Stored,
    pub(super) config: NotificationsConfig,
    pub(super) origin: Origin,
    pub(super) troubles: Troubles,
    started: Instant,
    clock_at_start_s: u64,
    /// The agent had no receivers before this start.
    is_new: bool,
    /// The latest releases that bring an earlier version back.
    rollbacks: Vec<RolloutId>,
    /// The version of the census that was last seen.
    census: u32,
    /// For each member that was never heard: how long this agent had run when it learnt of it.
    admitted_at: BTreeMap<NodeId, Duration>,
}

impl State {
    pub(super) fn new(stored: Stored, config: NotificationsConfig, status: &Status) -> Self {
        let origin = Origin {
            fleet: status.fleet,
            fleet_name: status.fleet_name.clone(),
            node: status.node,
            machine: own_name(status),
            page: config.page.clone(),
        };
        Self {
            clock_at_start_s: stored.clock_s,
            is_new: stored.observed_unix_ms == 0,
            stored,
            config,
            origin,
            troubles: Troubles::default(),
            started: Instant::now(),
            rollbacks: Vec::new(),
            census: 0,
            admitted_at: BTreeMap::new(),
        }
    }

    /// Answers a member that claims or reports these messages.
    pub(super) fn witness(
        &mut self,
        caller: NodeId,
        step: receivers::Step,
        items: &[(receivers::Item, u64)],
    ) -> Vec<receivers::Answer> {
        let now = Time(u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX));
        self.stored.board.answer(caller, step, items, now)
    }

    /// Returns the outbox's time: the seconds in which any agent has run here.
    pub(super) fn now(&self) -> u64 {
        self.clock_at_start_s + self.started.elapsed().as_secs()
    }

    /// Returns the bytes for [`Stored::read`].
    pub(super) fn encode(&mut self) -> serde_json::Result<Vec<u8>> {
        self.stored.clock_s = self.now();
        serde_json::to_vec(&self.stored)
    }

    pub(super) fn note_rollback(&mut self, rollout: RolloutId) {
        self.rollbacks.drain(..self.rollbacks.len().saturating_sub(ROLLBACKS_MAX));
        self.rollbacks.push(rollout);
    }

    /// Updates the matters of rollouts, lost machines and the policy. Returns whether there is something to save.
    pub(super) fn observe(&mut self, status: &Status, records: &[RolloutRecord]) -> bool {
        let now = self.now();
        let uptime = self.started.elapsed();
        self.note_admissions(status, uptime);

        let had_receivers = self.stored.observed_unix_ms > 0;
        if self.config.receivers.is_empty() {
            if had_receivers {
                self.stored.observed_unix_ms = 0;
                self.stored.outbox = Outbox::default();
            }
            return had_receivers;
        }
        self.origin.fleet_name.clone_from(&status.fleet_name);
        self.origin.machine = own_name(status);

        let before = self.stored.outbox.clone();
        for record in records {
            if let Some(notice) = self.notice_of(record, status, uptime) {
                self.stored.outbox.add(notice, &self.config.receivers, now);
            }
        }

        let lost_after = self.config.lost_after;
        let known_for =
            |node: &NodeId| uptime.saturating_sub(self.admitted_at.get(node).copied().unwrap_or_default());
        let current = notice::conditions(status, &known_for, lost_after, unix_seconds());
        let stays = |open: &Notice| stays_open(open, status, uptime, lost_after);
        self.stored.outbox.update(current, stays, &self.config.receivers, now);

        self.stored.observed_unix_ms = unix_ms();
        !had_receivers || self.stored.outbox != before
    }

    fn note_admissions(&mut self, status: &Status, uptime: Duration) {
        if self.census == status.census {
            return;
        }
        self.census = status.census;
        let earlier = std::mem::take(&mut self.admitted_at);
        for member in status.members.iter().filter(|member| was_never_heard(member)) {
            let node = member.enrolment.node;
            self.admitted_at.insert(node, earlier.get(&node).copied().unwrap_or(uptime));
        }
    }

    fn notice_of(&self, record: &RolloutRecord, status: &Status, uptime: Duration) -> Option<Notice> {
        let is_learning_the_past = self.is_new && uptime < SETTLES_IN;
        if is_learning_the_past && record.began_unix_ms == record.ended_unix_ms {
            return None;
        }
        let notice = Notice::of_record(record, status)?;
        Some(if self.rollbacks.contains(&record.rollout) { notice.into_rollback() } else { notice })
    }

    /// Updates the matters of services, replicas and disks. Returns whether there is something to save.
    pub(super) fn observe_troubles(&mut self, status: &AgentStatus, knows_all: bool) -> bool {
        let now = self.now();
        let current = self.troubles.notices(status, self.config.lost_after, now);
        let stays = |open: &Notice| {
            if !open.event.is_trouble() || self.troubles.was_just_seen(&open.key) {
                return true;
            }
            if open.event == EventKind::ReplicaMissing || self.troubles.has_ended(&open.key) {
                return false;
            }
            // It is from before this start, and its machine may not have told of it again.
            let mut machines = open.machines().iter().filter_map(|node| member(&status.node, node));
            !knows_all || machines.any(|machine| is_silent(&status.node, machine, SILENT_AFTER_MS))
        };

        let before = self.stored.outbox.clone();
        self.stored.outbox.update(current, stays, &self.config.receivers, now);
        self.stored.outbox != before
    }
}

/// Returns whether a matter stays open although the status does not show it.
fn stays_open(open: &Notice, status: &Status, uptime: Duration, lost_after: Duration) -> bool {
    let is_from_before_start = || open.unix_ms + (uptime.as_secs() + 1) * 1000 < unix_ms();
    match open.event {
        // A watcher that has restarted counts the silence anew, and without a collector nobody is known to be back.
        EventKind::MachineLost if lacks_beacons(status) => {
            !hears_all(status) || status.members.iter().any(|member| is_silent(status, member, 0))
        }
        // Just after a start, every machine that has no link yet may still be lost.
        EventKind::MachineLost if uptime < lost_after => {
            status.members.iter().any(|member| was_never_heard(member) && !member.linked)
        }
        // The votes that caused it come back by sync.
        EventKind::Held | EventKind::ApprovalWanted if uptime < SETTLES_IN && is_from_before_start() => {
            open.rollout(status).is_some_and(|rollout| rollout.ending.is_none() && !rollout.paused)
        }
        event => event.is_trouble() || open.is_unanswered_rollback(status),
    }
}

fn was_never_heard(member: &MemberStatus) -> bool {
    member.silent_ms.is_none() && !member.enrolment.is_device()
}

fn own_name(status: &Status) -> String {
    let name = member(status, &status.node).and_then(|own| own.enrolment.description.name.clone());
    name.unwrap_or_else(|| status.node.short())
}
