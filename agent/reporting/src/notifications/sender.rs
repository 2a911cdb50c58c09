//! The agent's handle for notifications, and the tasks behind it: one that sends for each receiver, and one that saves.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use groundswell_api::messages::AgentStatus;
use groundswell_api::receivers::{Answer, Item, ReceiverView, Step};
use groundswell_api::rollouts::RolloutRecord;
use groundswell_config::receivers::{Channel, EventKind, NotificationsConfig, Receiver, Severity};
use groundswell_http::post::SendError;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_release::disk::write_atomic;
use groundswell_release::problem::Problem;
use groundswell_units::clock::unix_seconds;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

use super::claims::{Claim, ITEMS_MAX, Witnesses};
use super::deliver::deliver;
use super::formats::{Origin, title};
use super::notice::Notice;
use super::outbox::{Fate, Message, Outbox, is_read_by_people};
use super::state::{State, Stored};

const FILE: &str = "notifications.json";
const POLL: Duration = Duration::from_millis(500);
const SAVE_CLOCK_EVERY: Duration = Duration::from_secs(60);
const ASK_AGAIN_S: u64 = 3;
/// More than so many at once become one message, where people read them.
const SEPARATE_MAX: usize = 3;

/// Why a test message has not reached all of a receiver.
#[derive(Debug, thiserror::Error)]
pub enum TestError {
    #[error("{}", .0.why)]
    NotSent(SendError),
    #[error("it reached only some: {refused}")]
    ReachedSome { refused: String },
}

/// Turns the agent's status into messages, and sends them. Clones share the state.
#[derive(Clone)]
pub struct Notifier {
    state: Arc<Mutex<State>>,
    unsaved: Arc<Notify>,
    configured: Arc<Notify>,
    path: PathBuf,
}

impl Notifier {
    /// Restores what waited before this start. `records` are the agent's rollouts, the newest first.
    pub fn open(
        data: &Path,
        config: NotificationsConfig,
        status: &Status,
        records: &[RolloutRecord],
    ) -> Self {
        let path = data.join(FILE);
        let stored = Stored::read(&path);

        // A crash may have come between recording a rollout and queueing its message.
        let since = stored.observed_unix_ms;
        let is_missed = |record: &&RolloutRecord| {
            since > 0 && record.ended_unix_ms.or(record.began_unix_ms) >= Some(since)
        };
        let missed: Vec<RolloutRecord> = records.iter().rev().filter(is_missed).cloned().collect();

        let state = Arc::new(Mutex::new(State::new(stored, config, status)));
        let notifier = Self { state, unsaved: Arc::default(), configured: Arc::default(), path };
        notifier.observe(status, &missed);
        notifier
    }

    fn change(&self, change: impl FnOnce(&mut Outbox, u64)) {
        let mut state = self.state.lock();
        let now = state.now();
        change(&mut state.stored.outbox, now);
        self.unsaved.notify_one();
    }

    pub fn receivers(&self) -> Vec<String> {
        self.state.lock().config.receivers.iter().map(|receiver| receiver.name.clone()).collect()
    }

    /// Marks a release as one that brings an earlier version back. Call this before the first status that has it.
    pub fn note_rollback(&self, rollout: RolloutId) {
        self.state.lock().note_rollback(rollout);
    }

    pub fn configure(&self, config: NotificationsConfig) {
        self.change(|outbox, now| {
            for receiver in &config.receivers {
                outbox.retry_now(&receiver.name, now);
            }
        });
        let mut state = self.state.lock();
        state.origin.page.clone_from(&config.page);
        state.config = config;
        self.configured.notify_one();
    }

    /// Takes in the node's status. `records` are of the rollouts that began or ended since the last call.
    pub fn observe(&self, status: &Status, records: &[RolloutRecord]) {
        let has_changed = self.state.lock().observe(status, records);
        if has_changed {
            self.unsaved.notify_one();
        }
    }

    /// Takes in the fleet's troubles. Until it `knows_all`, the agent may not have heard again of one from before its
    /// start.
    pub fn observe_troubles(&self, status: &AgentStatus, knows_all: bool) {
        let has_changed = self.state.lock().observe_troubles(status, knows_all);
        if has_changed {
            self.unsaved.notify_one();
        }
    }

    pub fn views(&self) -> Vec<ReceiverView> {
        let state = self.state.lock();
        let view = |receiver: &Receiver| {
            state.stored.outbox.view(receiver, receiver.is_quiet(unix_seconds()), state.now())
        };
        state.config.receivers.iter().map(view).collect()
    }

    /// Answers a sender's call.
    pub fn witness(&self, caller: NodeId, step: Step, items: &[(Item, u64)]) -> Vec<Answer> {
        let answers = self.state.lock().witness(caller, step, items);
        if step == Step::Delivered {
            self.unsaved.notify_one();
        }
        answers
    }

    fn receiver(&self, name: &str) -> Option<(Receiver, Origin)> {
        let state = self.state.lock();
        let receiver = state.config.receivers.iter().find(|receiver| receiver.name == name)?;
        Some((receiver.clone(), state.origin.clone()))
    }

    /// Sends at once and from this machine, whatever the receiver's rules. `None` if there is no such receiver.
    pub async fn test(&self, name: &str) -> Option<Result<(), TestError>> {
        let (receiver, origin) = self.receiver(name)?;
        let text = format!(
            "Machine {} can reach the receiver {name}. It gets {}.",
            origin.machine,
            receiver.describe()
        );
        let notice = Notice::new(EventKind::Test, Severity::Info, "This is a test".to_owned(), text);
        let notice = Notice { key: format!("test-{}", notice.unix_ms), ..notice };
        let mut messages = vec![Message { notice: notice.clone(), resolved: false }];
        if matches!(receiver.channel, Channel::PagerDuty { .. }) {
            // The test must leave no incident open.
            messages.push(Message { notice, resolved: true });
        }

        for message in messages {
            match deliver(&receiver.channel, &[message], &origin).await {
                Ok(None) => {}
                Ok(Some(refused)) => return Some(Err(TestError::ReachedSome { refused })),
                Err(error) => return Some(Err(TestError::NotSent(error))),
            }
        }
        self.change(|outbox, now| outbox.retry_now(name, now));
        Some(Ok(()))
    }

    /// Writes the state to disk, and blocks meanwhile. After a failure the messages are still sent from memory.
    pub fn save(&self) -> Result<(), Problem> {
        let bytes =
            self.state.lock().encode().map_err(|error| Problem::writing(&self.path, &error.into()))?;
        write_atomic(&self.path, &bytes, 0o600)
    }

    async fn keep_saved(self) {
        let mut has_failed = false;
        loop {
            let is_changed = tokio::time::timeout(SAVE_CLOCK_EVERY, self.unsaved.notified()).await.is_ok();
            if is_changed || has_failed || self.state.lock().stored.outbox.has_timers() {
                let notifier = self.clone();
                let failure =
                    tokio::task::spawn_blocking(move || notifier.save()).await.ok().and_then(Result::err);
                if !has_failed && let Some(Problem { what, why, .. }) = &failure {
                    tracing::warn!("Messages that wait would not outlast a restart: {what}: {why}.");
                }
                has_failed = failure.is_some();
                tokio::time::sleep(POLL / 5).await;
            }
        }
    }

    /// Sends and saves for ever. Each receiver has a task, so that one that hangs delays no other.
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
            if tasks.is_empty() {
                self.configured.notified().await;
            } else {
                tokio::time::sleep(POLL * 4).await;
            }
        }
    }

    pub(super) fn due(&self, receiver: &Receiver) -> Vec<Message> {
        let state = self.state.lock();
        let mut due = state.stored.outbox.due(&receiver.name, receiver.is_quiet(unix_seconds()), state.now());
        // One that was queued before a restart may be over, and another machine may have said so.
        due.retain(|message| {
            message.resolved
                || !message.notice.event.is_trouble()
                || state.troubles.was_just_seen(&message.notice.key)
        });
        due
    }

    /// Sends a receiver's messages for as long as it is configured.
    async fn serve(self, name: String, fleet: impl Witnesses) {
        while let Some((receiver, origin)) = self.receiver(&name) {
            let due = self.due(&receiver);
            if due.is_empty() {
                tokio::time::sleep(POLL).await;
            } else if fleet.stands_by(&name).await {
                self.change(|outbox, now| outbox.settle(&name, &due, &Fate::SentByOther, now));
            } else {
                let is_digest = due.len() > SEPARATE_MAX && is_read_by_people(&receiver);
                let count = if is_digest { due.len().min(ITEMS_MAX) } else { 1 };
                self.send(&receiver, &due[..count], &origin, &fleet).await;
            }
        }
    }

    /// Claims the messages, delivers those that this machine gets, and tells the witnesses how that went.
    async fn send(&self, receiver: &Receiver, due: &[Message], origin: &Origin, fleet: &impl Witnesses) {
        let name = &receiver.name;
        let settle = |messages: &[Message], fate: Fate| {
            self.change(|outbox, now| outbox.settle(name, messages, &fate, now));
        };
        self.change(|outbox, _| outbox.begin_sending(name, due));

        let items: Vec<Item> = due.iter().map(|message| message.item(name)).collect();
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
                if let Some(why) = &refused {
                    tracing::warn!("The receiver {name} reaches only some: {why}.");
                }
                tracing::info!(messages = mine.len(), "Notified the receiver {name}: {first}.");
                (Step::Delivered, Fate::Sent(refused))
            }
            Err(error) => {
                tracing::warn!("The receiver {name} cannot be notified, and is retried: {}.", error.why);
                (Step::Release, Fate::Failed(error))
            }
        };
        settle(&mine, fate);
        fleet.tell(step, claimed).await;
    }
}
