//! The matters that are open, and the messages that wait for each receiver.
//!
//! Times are seconds in which an agent ran here, so that a wall clock that jumps changes no delay.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use groundswell_api::receivers::{Item, ReceiverView, WaitingView};
use groundswell_config::receivers::{Channel, EventKind, Receiver, Severity};
use groundswell_http::post::SendError;
use groundswell_units::formatting::span;
use serde::{Deserialize, Serialize};

use super::notice::Notice;

/// How many messages may wait for one receiver.
pub(super) const WAITING_MAX: usize = 1_000;
const SEEN_MAX: usize = 4_096;
const SHOWN: usize = 10;
pub(super) const GIVE_UP_AFTER_S: u64 = 7 * 86_400;
/// How long a hold must last to be told, since holds come and go while a rollout is well.
const HELD_FOR_S: u64 = 20;
/// The shortest pause between two messages about machines that come and go.
const LOST_AGAIN_AFTER_S: u64 = 300;
const RETRY_MAX_S: u64 = 300;
/// The revision of a message that says that its matter is over.
const RESOLVED: &str = "resolved";

/// Tells of a notice, or that its matter is over.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Message {
    pub(super) notice: Notice,
    pub(super) resolved: bool,
}

impl Message {
    pub(super) fn revision(&self) -> &str {
        if self.resolved { RESOLVED } else { &self.notice.revision }
    }

    /// Returns the name by which witnesses know this message.
    pub(super) fn item(&self, receiver: &str) -> Item {
        let Notice { key, revision, event, .. } = &self.notice;
        let can_come_back = matches!(event, EventKind::Held | EventKind::MachineLost) || event.is_trouble();
        if can_come_back {
            return Item::new(receiver, key, self.revision());
        }
        // Each step is an item of its own, so that a machine that learns late does not repeat an earlier one.
        Item::new(receiver, &format!("{key} {revision} {}", self.resolved), "")
    }

    /// Returns whether this tells that the matter with this key is open.
    fn opens(&self, key: &str) -> bool {
        self.notice.key == key && !self.resolved
    }
}

/// A message in a receiver's queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Waiting {
    message: Message,
    since: u64,
    due: u64,
    tries: u32,
}

/// A condition that lasts, such as a hold, and who has heard of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Matter {
    notice: Notice,
    since: u64,
    /// By receiver: the revision that was last queued, and when.
    queued: BTreeMap<String, (String, u64)>,
    told: BTreeMap<String, Told>,
}

/// Whether a receiver has heard of a matter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Told {
    Sending,
    /// The try has failed, but perhaps only its answer.
    Unlikely,
    Yes,
}

/// The messages that wait for one receiver, and how sending to it fares.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Queue {
    waiting: Vec<Waiting>,
    /// Tries that failed in a row, and when the next may be made.
    failures: u32,
    paused_until: u64,
    problem: Option<String>,
    refused: Option<String>,
    sent: u64,
    sent_by_others: u64,
    dropped: u64,
    last_sent_unix_ms: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Outbox {
    open: BTreeMap<String, Matter>,
    /// Keys of what happens once and was taken.
    seen: VecDeque<String>,
    queues: BTreeMap<String, Queue>,
}

/// What became of a message that was due.
pub(super) enum Fate {
    /// It was sent, except to the addresses that are named.
    Sent(Option<String>),
    SentByOther,
    /// Another machine is sending it. Ask again in so many seconds.
    Taken(u64),
    Failed(SendError),
}

/// Returns the seconds to wait after so many failures in a row.
fn backoff(failures: u32) -> u64 {
    (2_u64 << failures.min(10)).min(RETRY_MAX_S)
}

impl Queue {
    /// Adds a message in the place of earlier ones about its matter. Only an end leaves the beginning in the queue.
    fn push(&mut self, message: Message, now: u64) {
        let key = &message.notice.key;
        self.waiting.retain(|earlier| {
            earlier.message.notice.key != *key || (message.resolved && earlier.message.opens(key))
        });
        self.waiting.push(Waiting { message, since: now, due: now, tries: 0 });

        if self.waiting.len() > WAITING_MAX {
            let least_severe =
                (0..self.waiting.len()).min_by_key(|index| self.waiting[*index].message.notice.severity);
            self.waiting.remove(least_severe.unwrap_or(0));
            self.dropped += 1;
        }
    }

    fn has_opening(&self, key: &str) -> bool {
        self.waiting.iter().any(|waiting| waiting.message.opens(key))
    }

    fn remove_opening(&mut self, key: &str) {
        self.waiting.retain(|waiting| !waiting.message.opens(key));
    }

    fn drop_expired(&mut self, now: u64) {
        let before = self.waiting.len();
        self.waiting.retain(|waiting| now < waiting.since + GIVE_UP_AFTER_S);
        self.dropped += (before - self.waiting.len()) as u64;
        if self.waiting.is_empty() {
            self.problem = None;
        }
    }
}

impl Matter {
    /// Queues a message for the receiver, if the matter has lasted long enough and is news to it.
    fn queue_if_due(&mut self, receiver: &Receiver, queue: &mut Queue, now: u64) {
        let notice = &self.notice;
        let least_delay = if notice.event == EventKind::Held { HELD_FOR_S } else { 0 };
        let has_lasted = now >= self.since + receiver.after.as_secs().max(least_delay);

        let pause = if notice.event == EventKind::MachineLost { LOST_AGAIN_AFTER_S } else { 0 };
        let last_queued = self.queued.get(&receiver.name);
        let is_news =
            last_queued.is_none_or(|(revision, at)| *revision != notice.revision && now >= at + pause);

        if has_lasted && is_news {
            self.queued.insert(receiver.name.clone(), (notice.revision.clone(), now));
            queue.push(Message { notice: notice.clone(), resolved: false }, now);
        }
    }

    /// Takes back the message of a silenced matter. If none has arrived, it is queued again when the silence ends.
    fn hold_back(&mut self, receiver: &Receiver, queue: &mut Queue) {
        if !queue.has_opening(&self.notice.key) {
            return;
        }
        queue.remove_opening(&self.notice.key);
        if matches!(self.told.get(&receiver.name), None | Some(Told::Unlikely)) {
            self.queued.remove(&receiver.name);
        }
    }

    /// Tells the receiver that the matter is over, or takes back its beginning if that has not arrived.
    fn resolve(&self, receiver: &Receiver, queue: &mut Queue, now: u64) {
        let notice = &self.notice;
        // People must hear of a rollback even if it has been fixed meanwhile.
        let will_hear = notice.event == EventKind::RolledBack && queue.has_opening(&notice.key);
        if !will_hear {
            queue.remove_opening(&notice.key);
        }

        // A person has caused the end of these two, and others learn of it from the next message.
        let is_ended_by_hand = matches!(notice.event, EventKind::RolledBack | EventKind::ApprovalWanted);
        if is_ended_by_hand && is_read_by_people(receiver) {
            return;
        }

        let has_heard = match self.told.get(&receiver.name) {
            Some(Told::Yes | Told::Sending) => true,
            Some(Told::Unlikely) => matches!(receiver.channel, Channel::PagerDuty { .. }),
            None => false,
        };
        if has_heard || will_hear {
            queue.push(Message { notice: notice.clone(), resolved: true }, now);
        }
    }
}

impl Outbox {
    /// Takes the notice of something that has happened, unless it was taken before.
    pub(super) fn add(&mut self, notice: Notice, receivers: &[Receiver], now: u64) {
        if self.seen.contains(&notice.key) {
            return;
        }
        self.seen.push_back(notice.key.clone());
        self.seen.drain(..self.seen.len().saturating_sub(SEEN_MAX));

        if notice.event.lasts() {
            self.raise(notice, now);
            self.advance(receivers, now);
            return;
        }
        for receiver in receivers {
            if receiver.after.is_zero() && notice.is_for(receiver) {
                let message = Message { notice: notice.clone(), resolved: false };
                self.queues.entry(receiver.name.clone()).or_default().push(message, now);
            }
        }
    }

    /// Opens the notice's matter, or brings it up to date.
    fn raise(&mut self, notice: Notice, now: u64) {
        match self.open.get_mut(&notice.key) {
            // Whoever is told later gets the machines that it has spread to, and no others are told again.
            Some(matter)
                if matter.notice.subject != notice.subject
                    || matter.notice.is_silenced != notice.is_silenced =>
            {
                matter.notice = notice;
            }
            Some(matter) if matter.notice.revision == notice.revision => {}
            Some(matter) => {
                // The approval of the next ring has a delay of its own.
                if notice.event == EventKind::ApprovalWanted {
                    matter.since = now;
                }
                matter.notice = notice;
            }
            None => {
                let matter = Matter { notice, since: now, queued: BTreeMap::new(), told: BTreeMap::new() };
                self.open.insert(matter.notice.key.clone(), matter);
            }
        }
    }

    /// Opens the matters of `current`, and resolves all others that do not `stay`.
    pub(super) fn update(
        &mut self,
        current: Vec<Notice>,
        stays: impl Fn(&Notice) -> bool,
        receivers: &[Receiver],
        now: u64,
    ) {
        let is_over = |key: &String, matter: &mut Matter| {
            !stays(&matter.notice) && current.iter().all(|notice| notice.key != *key)
        };
        for (_, matter) in self.open.extract_if(.., is_over) {
            for receiver in receivers.iter().filter(|receiver| matter.queued.contains_key(&receiver.name)) {
                let queue = self.queues.entry(receiver.name.clone()).or_default();
                matter.resolve(receiver, queue, now);
            }
        }

        for notice in current {
            self.raise(notice, now);
        }
        self.advance(receivers, now);
    }

    /// Queues the open matters whose time has come, and gives up what is too old.
    fn advance(&mut self, receivers: &[Receiver], now: u64) {
        self.queues.retain(|name, _| receivers.iter().any(|receiver| receiver.name == *name));
        for receiver in receivers {
            let queue = self.queues.entry(receiver.name.clone()).or_default();
            for matter in self.open.values_mut().filter(|matter| matter.notice.is_for(receiver)) {
                if matter.notice.is_silenced {
                    matter.hold_back(receiver, queue);
                } else {
                    matter.queue_if_due(receiver, queue, now);
                }
            }
            queue.drop_expired(now);
        }
    }

    /// Returns the messages to send now: the critical ones first, and otherwise the oldest.
    pub(super) fn due(&self, receiver: &str, is_quiet: bool, now: u64) -> Vec<Message> {
        let Some(queue) = self.queues.get(receiver) else { return Vec::new() };
        if now < queue.paused_until {
            return Vec::new();
        }

        let mut matters = BTreeSet::new();
        let mut due = Vec::new();
        for waiting in &queue.waiting {
            // The end of a matter waits for its beginning.
            let is_first_of_matter = matters.insert(&waiting.message.notice.key);
            let may_disturb = !is_quiet || breaks_quiet(&waiting.message);
            if is_first_of_matter && may_disturb && waiting.due <= now {
                let mut message = waiting.message.clone();
                message.notice.remove_values();
                due.push(message);
            }
        }
        due.sort_by_key(|message| message.notice.severity != Severity::Critical);
        due
    }

    /// From now on the end of these matters must be told, even if it comes while they are being sent.
    pub(super) fn begin_sending(&mut self, receiver: &str, messages: &[Message]) {
        self.mark(receiver, messages, Told::Sending);
    }

    fn mark(&mut self, receiver: &str, messages: &[Message], told: Told) {
        for message in messages.iter().filter(|message| !message.resolved) {
            let matter = self.open.get_mut(&message.notice.key);
            if let Some(matter) = matter.filter(|matter| matter.told.get(receiver) != Some(&Told::Yes)) {
                matter.told.insert(receiver.to_owned(), told);
            }
        }
    }

    /// Records what became of `messages`, and when to try again.
    pub(super) fn settle(&mut self, receiver: &str, messages: &[Message], fate: &Fate, now: u64) {
        match fate {
            Fate::Sent(_) | Fate::SentByOther => self.mark(receiver, messages, Told::Yes),
            Fate::Failed(_) => self.mark(receiver, messages, Told::Unlikely),
            Fate::Taken(_) => {}
        }
        let Some(queue) = self.queues.get_mut(receiver) else { return };
        let is_meant = |waiting: &Waiting| messages.contains(&waiting.message);
        match fate {
            Fate::Sent(refused) => {
                queue.refused.clone_from(refused);
                queue.sent += messages.len() as u64;
                queue.failures = 0;
                queue.last_sent_unix_ms = Some(groundswell_units::clock::unix_ms());
                queue.waiting.retain(|waiting| !is_meant(waiting));
            }
            Fate::SentByOther => {
                queue.sent_by_others += messages.len() as u64;
                queue.waiting.retain(|waiting| !is_meant(waiting));
            }
            Fate::Taken(seconds) => {
                for waiting in queue.waiting.iter_mut().filter(|waiting| is_meant(waiting)) {
                    waiting.due = now + seconds;
                }
            }
            Fate::Failed(error) => {
                for waiting in queue.waiting.iter_mut().filter(|waiting| is_meant(waiting)) {
                    waiting.tries += 1;
                    // One that is refused must not keep the others back.
                    waiting.due = now + if error.is_rejection { backoff(waiting.tries + 3) } else { 0 };
                }
                if !error.is_rejection {
                    queue.failures += 1;
                    let asked = error.retry_after.map_or(0, |time| time.as_secs().min(3_600));
                    queue.paused_until = now + backoff(queue.failures).max(asked);
                }
                queue.problem = Some(error.why.clone());
            }
        }
        if queue.waiting.iter().all(|waiting| waiting.tries == 0) {
            queue.problem = None;
        }
    }

    /// Ends a receiver's pauses, after its settings have changed or a test has reached it.
    pub(super) fn retry_now(&mut self, receiver: &str, now: u64) {
        if let Some(queue) = self.queues.get_mut(receiver) {
            queue.failures = 0;
            queue.paused_until = 0;
            queue.refused = None;
            for waiting in &mut queue.waiting {
                waiting.due = now;
            }
        }
    }

    pub(super) fn has_timers(&self) -> bool {
        !self.open.is_empty() || self.queues.values().any(|queue| !queue.waiting.is_empty())
    }

    pub(super) fn view(&self, receiver: &Receiver, is_quiet: bool, now: u64) -> ReceiverView {
        let none = Queue::default();
        let queue = self.queues.get(&receiver.name).unwrap_or(&none);
        let view = |waiting: &Waiting| WaitingView {
            title: super::formats::title(&waiting.message),
            unix_ms: waiting.message.notice.unix_ms,
            tries: waiting.tries,
            why: match waiting.due.max(queue.paused_until).saturating_sub(now) {
                _ if is_quiet && !breaks_quiet(&waiting.message) => "the end of quiet hours".to_owned(),
                0 => "its turn".to_owned(),
                _ if waiting.due > now && waiting.tries == 0 => {
                    "another machine, which is sending it".to_owned()
                }
                left => format!("the next try, in {}", span(left * 1000)),
            },
        };
        ReceiverView {
            name: receiver.name.clone(),
            kind: receiver.channel.kind().to_owned(),
            rules: receiver.describe(),
            sent: queue.sent,
            sent_by_others: queue.sent_by_others,
            dropped: queue.dropped,
            last_sent_unix_ms: queue.last_sent_unix_ms,
            waiting: queue.waiting.len() as u64,
            messages: queue.waiting.iter().take(SHOWN).map(view).collect(),
            problem: queue.problem.clone(),
            refused: queue.refused.clone(),
        }
    }
}

fn breaks_quiet(message: &Message) -> bool {
    message.notice.severity == Severity::Critical
}

pub(super) fn is_read_by_people(receiver: &Receiver) -> bool {
    matches!(receiver.channel, Channel::Slack(_) | Channel::Email(_))
}
