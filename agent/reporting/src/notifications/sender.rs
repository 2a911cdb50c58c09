//! Feeds the outbox from the node's status, sends what is due, and keeps both across restarts.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use groundswell_api::messages::AgentStatus;
use groundswell_api::receivers::{Answer, Item, ReceiverView, Step};
use groundswell_api::rollouts::RolloutRecord;
use groundswell_api::silence::{SILENT_AFTER_MS, is_silent};
use groundswell_config::receivers::{Channel, EventKind, NotificationsConfig, Receiver, Severity};
use groundswell_explain::health::member;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_release::disk::{read_json, write_atomic};
use groundswell_units::clock::{unix_ms, unix_seconds};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

use super::claims::{Board, Claim, ITEMS_MAX, Witnesses};
use super::deliver::deliver;
use super::formats::{Origin, title};
use super::notice::{self, Notice};
use super::outbox::{Fate, Message, Outbox};
use super::troubles::Troubles;

const FILE: &str = "notifications.json";
const POLL: Duration = Duration::from_millis(500);
const SAVE_CLOCK_EVERY: Duration = Duration::from_secs(60);
/// Until then a new agent may still be learning of the past, and a restarted one knows no more than before.
const SETTLES_IN: Duration = Duration::from_secs(90);
const ROLLBACKS_MAX: usize = 1_024;
const ASK_AGAIN_S: u64 = 3;
/// More than so many at once become one message, where people read them.
const SEPARATE_MAX: usize = 3;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Stored {
    /// The outbox's time.
    clock_s: u64,
    /// When the status was last taken in; 0 without receivers.
    observed_unix_ms: u64,
    outbox: Outbox,
    /// Only on the disk, where `outbox` then lacks the troubles: a rollback to agent 0.2.0 must not lose all messages.
    #[serde(skip_serializing_if = "Option::is_none")]
    whole_outbox: Option<Outbox>,
    board: Board,
}

struct State {
    stored: Stored,
    config: NotificationsConfig,
    origin: Origin,
    started: Instant,
    clock_at_start_s: u64,
    /// It had no receivers before this start.
    is_new: bool,
    /// The latest releases that bring an earlier version back.
    rollbacks: Vec<RolloutId>,
    troubles: Troubles,
    /// The census that was last seen, and for each member never heard: how long this agent had run when it learnt of it.
    admitted: (u32, BTreeMap<NodeId, Duration>),
}

impl State {
    fn now(&self) -> u64 {
        self.clock_at_start_s + self.started.elapsed().as_secs()
    }
}

fn own_name(status: &Status) -> String {
    let name = member(status, &status.node).and_then(|own| own.enrolment.description.name.clone());
    name.unwrap_or_else(|| status.node.short())
}

/// Clones share it.
#[derive(Clone)]
pub struct Notifier {
    state: Arc<Mutex<State>>,
    unsaved: Arc<Notify>,
    path: PathBuf,
}

impl Notifier {
    /// `records` are the agent's rollouts, the newest first. A crash may have come between recording and queueing one.
    pub fn open(
        data: &Path,
        config: NotificationsConfig,
        status: &Status,
        records: &[RolloutRecord],
    ) -> Self {
        let path = data.join(FILE);
        let mut stored: Stored = read_json(&path).map(Option::unwrap_or_default).unwrap_or_else(|problem| {
            tracing::warn!("Messages that waited are lost: {}: {}.", problem.what, problem.why);
            Stored::default()
        });
        stored.outbox = stored.whole_outbox.take().unwrap_or(stored.outbox);
        let since = stored.observed_unix_ms;
        let fleet_name = status.fleet_name.clone();
        let origin = Origin {
            fleet: status.fleet,
            fleet_name,
            node: status.node,
            machine: own_name(status),
            page: config.page.clone(),
        };
        let state = State {
            clock_at_start_s: stored.clock_s,
            is_new: since == 0,
            rollbacks: Vec::new(),
            troubles: Troubles::default(),
            admitted: Default::default(),
            stored,
            config,
            origin,
            started: Instant::now(),
        };
        let notifier = Self { state: Arc::new(Mutex::new(state)), unsaved: Arc::default(), path };
        let is_missed =
            |one: &&RolloutRecord| since > 0 && one.ended_unix_ms.or(one.began_unix_ms) >= Some(since);
        notifier.observe(status, &records.iter().rev().filter(is_missed).cloned().collect::<Vec<_>>());
        notifier
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, change: impl FnOnce(&mut Outbox, u64)) {
        let mut state = self.state();
        let now = state.now();
        change(&mut state.stored.outbox, now);
        self.unsaved.notify_one();
    }

    pub fn receivers(&self) -> Vec<String> {
        self.state().config.receivers.iter().map(|receiver| receiver.name.clone()).collect()
    }

    /// Comes before the status that has this rollout.
    pub fn note_rollback(&self, rollout: RolloutId) {
        let rollbacks = &mut self.state().rollbacks;
        rollbacks.drain(..rollbacks.len().saturating_sub(ROLLBACKS_MAX));
        rollbacks.push(rollout);
    }

    pub fn configure(&self, config: NotificationsConfig) {
        self.change(|outbox, now| {
            config.receivers.iter().for_each(|receiver| outbox.retry_now(&receiver.name, now));
        });
        let mut state = self.state();
        state.origin.page.clone_from(&config.page);
        state.config = config;
    }

    /// `records` are of the rollouts that began or ended since the last call.
    pub fn observe(&self, status: &Status, records: &[RolloutRecord]) {
        let mut state = self.state();
        let now = state.now();
        let running = state.started.elapsed();
        let State { stored, config, origin, is_new, rollbacks, admitted, .. } = &mut *state;
        if admitted.0 != status.census {
            let unheard =
                status.members.iter().filter(|one| one.silent_ms.is_none() && !one.enrolment.is_device());
            let since = |node| (node, admitted.1.get(&node).copied().unwrap_or(running));
            *admitted = (status.census, unheard.map(|one| since(one.enrolment.node)).collect());
        }
        let known_for =
            |node: &NodeId| running.saturating_sub(admitted.1.get(node).copied().unwrap_or_default());
        if config.receivers.is_empty() {
            if std::mem::take(&mut stored.observed_unix_ms) > 0 {
                stored.outbox = Outbox::default();
                self.unsaved.notify_one();
            }
            return;
        }
        origin.fleet_name.clone_from(&status.fleet_name);
        origin.machine = own_name(status);
        let before = stored.outbox.clone();
        let is_first = stored.observed_unix_ms == 0;
        let is_past =
            |one: &&RolloutRecord| *is_new && running < SETTLES_IN && one.began_unix_ms == one.ended_unix_ms;
        for notice in
            records.iter().filter(|one| !is_past(one)).filter_map(|one| Notice::of_record(one, status))
        {
            let rolls_back =
                notice.release.as_ref().is_some_and(|release| rollbacks.contains(&release.rollout));
            let notice = if rolls_back { notice.into_rollback() } else { notice };
            stored.outbox.add(notice, &config.receivers, now);
        }
        let stays = |open: &Notice| match open.event {
            // Just after a start, every machine that has no link yet may still be lost.
            EventKind::MachineLost if running < config.lost_after => status
                .members
                .iter()
                .any(|member| member.silent_ms.is_none() && !member.linked && !member.enrolment.is_device()),
            // Votes come back by sync.
            EventKind::Held | EventKind::ApprovalWanted
                if running < SETTLES_IN && open.unix_ms + (running.as_secs() + 1) * 1000 < unix_ms() =>
            {
                let id = open.release.as_ref().map(|release| release.rollout);
                status
                    .rollouts
                    .iter()
                    .any(|one| Some(one.rollout) == id && one.ending.is_none() && !one.paused)
            }
            event => event.is_trouble() || open.is_unanswered_rollback(status),
        };
        let current = notice::conditions(status, &known_for, config.lost_after, unix_seconds());
        stored.outbox.update(current, stays, &config.receivers, now);
        stored.observed_unix_ms = unix_ms();
        if is_first || stored.outbox != before {
            self.unsaved.notify_one();
        }
    }

    /// Until it `knows_all`, the agent may not have heard again of a trouble from before its start.
    pub fn observe_troubles(&self, status: &AgentStatus, knows_all: bool) {
        let mut state = self.state();
        let now = state.now();
        let State { stored, config, troubles, .. } = &mut *state;
        let current = troubles.notices(status, config.lost_after, now);
        let before = stored.outbox.clone();
        let stays = |open: &Notice| {
            let mut machines = open
                .subject
                .iter()
                .flat_map(|one| &one.machines)
                .filter_map(|node| member(&status.node, node));
            !open.event.is_trouble()
                || troubles.was_just_seen(&open.key)
                || open.event != EventKind::ReplicaMissing
                    && !troubles.has_ended(&open.key)
                    && (!knows_all || machines.any(|one| is_silent(&status.node, one, SILENT_AFTER_MS)))
        };
        stored.outbox.update(current, stays, &config.receivers, now);
        if stored.outbox != before {
            self.unsaved.notify_one();
        }
    }

    pub fn views(&self) -> Vec<ReceiverView> {
        let state = self.state();
        let view = |receiver: &Receiver| {
            state.stored.outbox.view(receiver, receiver.is_quiet(unix_seconds()), state.now())
        };
        state.config.receivers.iter().map(view).collect()
    }

    /// Answers a sender's call.
    pub fn witness(&self, caller: NodeId, step: Step, items: &[(Item, u64)]) -> Vec<Answer> {
        let answers = self.state().stored.board.answer(caller, step, items, Instant::now());
        if step == Step::Delivered {
            self.unsaved.notify_one();
        }
        answers
    }

    fn receiver(&self, name: &str) -> Option<(Receiver, Origin)> {
        let state = self.state();
        Some((state.config.receivers.iter().find(|one| one.name == name)?.clone(), state.origin.clone()))
    }

    /// Sends at once and from this machine, whatever the receiver's rules. `None` if there is no such receiver.
    pub async fn test(&self, name: &str) -> Option<Result<(), String>> {
        let (receiver, origin) = self.receiver(name)?;
        let text = format!(
            "Machine {} can reach the receiver {name}. It gets {}.",
            origin.machine,
            receiver.describe()
        );
        let notice = Notice::new(EventKind::Test, Severity::Info, "This is a test".to_owned(), text);
        let notice = Notice { key: format!("test-{}", notice.unix_ms), ..notice };
        // It must leave no incident open.
        let steps =
            if matches!(receiver.channel, Channel::PagerDuty { .. }) { &[false, true][..] } else { &[false] };
        for resolved in steps {
            let message = Message { notice: notice.clone(), resolved: *resolved };
            match deliver(&receiver.channel, &[message], &origin).await {
                Ok(None) => {}
                Ok(Some(refused)) => return Some(Err(format!("it reached only some: {refused}"))),
                Err(error) => return Some(Err(error.why)),
            }
        }
        self.change(|outbox, now| outbox.retry_now(name, now));
        Some(Ok(()))
    }

    /// Blocks. A failure leaves the messages in memory, where they are still sent from.
    pub fn save(&self) -> Result<(), String> {
        let bytes = {
            let mut state = self.state();
            state.stored.clock_s = state.now();
            let stored = &mut state.stored;
            let rest = stored.outbox.without_troubles();
            stored.whole_outbox =
                (rest != stored.outbox).then(|| std::mem::replace(&mut stored.outbox, rest));
            let bytes = serde_json::to_vec(stored);
            stored.whole_outbox.take().into_iter().for_each(|whole| stored.outbox = whole);
            bytes.map_err(|error| error.to_string())?
        };
        write_atomic(&self.path, &bytes, 0o600)
            .map_err(|problem| format!("{}: {}", problem.what, problem.why))
    }

    async fn keep_saved(self) {
        let mut has_failed = false;
        loop {
            let is_changed = tokio::time::timeout(SAVE_CLOCK_EVERY, self.unsaved.notified()).await.is_ok();
            if is_changed || has_failed || self.state().stored.outbox.has_timers() {
                let this = self.clone();
                let failure =
                    tokio::task::spawn_blocking(move || this.save()).await.ok().and_then(Result::err);
                if let Some(why) = failure.as_ref().filter(|_| !has_failed) {
                    tracing::warn!("Messages that wait would not outlast a restart: {why}.");
                }
                has_failed = failure.is_some();
                tokio::time::sleep(POLL / 5).await;
            }
        }
    }

    /// Each receiver has a task, so that one that hangs delays no other.
    pub async fn run(self, fleet: impl Witnesses) {
        let _saving = AbortOnDropHandle::new(tokio::spawn(self.clone().keep_saved()));
        let mut tasks: BTreeMap<String, AbortOnDropHandle<()>> = BTreeMap::new();
        loop {
            tasks.retain(|_, task| !task.is_finished());
            for name in self.receivers() {
                let serve =
                    || AbortOnDropHandle::new(tokio::spawn(self.clone().serve(name.clone(), fleet.clone())));
                tasks.entry(name.clone()).or_insert_with(serve);
            }
            tokio::time::sleep(POLL * 4).await;
        }
    }

    pub(super) fn due(&self, receiver: &Receiver) -> Vec<Message> {
        let state = self.state();
        let mut due = state.stored.outbox.due(&receiver.name, receiver.is_quiet(unix_seconds()), state.now());
        // One that was queued before a restart may be over, and another machine may have said so.
        due.retain(|one| {
            one.resolved || !one.notice.event.is_trouble() || state.troubles.was_just_seen(&one.notice.key)
        });
        due
    }

    async fn serve(self, name: String, fleet: impl Witnesses) {
        while let Some((receiver, origin)) = self.receiver(&name) {
            let due = self.due(&receiver);
            if due.is_empty() {
                tokio::time::sleep(POLL).await;
            } else if fleet.stands_by(&name).await {
                self.change(|outbox, now| outbox.settle(&name, &due, &Fate::SentByOther, now));
            } else {
                let is_digest = due.len() > SEPARATE_MAX
                    && matches!(receiver.channel, Channel::Slack(_) | Channel::Email(_));
                let round = &due[..if is_digest { due.len().min(ITEMS_MAX) } else { 1 }];
                self.send(&receiver, round, &origin, &fleet).await;
            }
        }
    }

    async fn send(&self, receiver: &Receiver, due: &[Message], origin: &Origin, fleet: &impl Witnesses) {
        let name = &receiver.name;
        let settle = |messages: &[Message], fate: Fate| {
            self.change(|outbox, now| outbox.settle(name, messages, &fate, now));
        };
        self.change(|outbox, _| outbox.begin_sending(name, due));
        let items: Vec<Item> = due.iter().map(|one| one.item(name)).collect();
        let mut mine = Vec::new();
        let mut claimed = Vec::new();
        for ((message, item), claim) in due.iter().zip(&items).zip(fleet.claim(&items).await) {
            match claim {
                Claim::Mine(count) => {
                    mine.push(message.clone());
                    claimed.push((*item, count));
                }
                Claim::Taken => settle(std::slice::from_ref(message), Fate::Taken(ASK_AGAIN_S)),
                Claim::Delivered => settle(std::slice::from_ref(message), Fate::SentByOther),
            }
        }
        let Some(first) = mine.first().map(title) else { return };
        let (step, fate) = match deliver(&receiver.channel, &mine, origin).await {
            Ok(refused) => {
                refused
                    .iter()
                    .for_each(|why| tracing::warn!("The receiver {name} reaches only some: {why}."));
                tracing::info!(messages = mine.len(), "Told the receiver {name}: {first}.");
                (Step::Delivered, Fate::Sent(refused))
            }
            Err(error) => {
                tracing::warn!("The receiver {name} cannot be told, and is tried again: {}.", error.why);
                (Step::Release, Fate::Failed(error))
            }
        };
        settle(&mine, fate);
        fleet.tell(step, claimed).await;
    }
}
