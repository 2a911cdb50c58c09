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

/// For each receiver.
pub(super) const WAITING_MAX: usize = 1_000;
const SEEN_MAX: usize = 4_096;
const SHOWN: usize = 10;
pub(super) const GIVE_UP_AFTER_S: u64 = 7 * 86_400;
/// Holds come and go while a rollout is well.
const HELD_FOR_S: u64 = 20;
/// Between two messages about machines that come and go.
const LOST_AGAIN_AFTER_S: u64 = 300;
const RETRY_MAX_S: u64 = 300;
/// The revision of a message that says that its matter is over.
const RESOLVED: &str = "resolved";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Message {
    pub(super) notice: Notice,
    pub(super) resolved: bool,
}

impl Message {
    pub(super) fn revision(&self) -> &str {
        if self.resolved { RESOLVED } else { &self.notice.revision }
    }

    /// Only some kinds can come back. Of the others, a machine that learns late must not repeat an earlier step.
    pub(super) fn item(&self, receiver: &str) -> Item {
        let Notice { key, revision, event, .. } = &self.notice;
        match matches!(event, EventKind::Held | EventKind::MachineLost) || event.is_trouble() {
            true => Item::new(receiver, key, self.revision()),
            false => Item::new(receiver, &format!("{key} {revision} {}", self.resolved), ""),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Waiting {
    message: Message,
    since: u64,
    due: u64,
    tries: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Matter {
    notice: Notice,
    since: u64,
    /// By receiver: the revision that was last queued, and when.
    queued: BTreeMap<String, (String, u64)>,
    told: BTreeMap<String, Told>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Told {
    Sending,
    /// The try has failed, but perhaps only its answer.
    Unlikely,
    Yes,
}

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
    /// With those of its addresses that were refused.
    Sent(Option<String>),
    SentByOther,
    /// Another machine is sending it. Ask again in so many seconds.
    Taken(u64),
    Failed(SendError),
}

fn backoff(failures: u32) -> u64 {
    (2_u64 << failures.min(10)).min(RETRY_MAX_S)
}

impl Queue {
    fn push(&mut self, message: Message, now: u64) {
        self.waiting.retain(|one| {
            one.message.notice.key != message.notice.key || message.resolved && !one.message.resolved
        });
        self.waiting.push(Waiting { message, since: now, due: now, tries: 0 });
        if self.waiting.len() > WAITING_MAX {
            let least =
                (0..self.waiting.len()).min_by_key(|index| self.waiting[*index].message.notice.severity);
            self.waiting.remove(least.unwrap_or(0));
            self.dropped += 1;
        }
    }
}

impl Outbox {
    /// What agent 0.2.0 can read.
    pub(super) fn without_troubles(&self) -> Self {
        let mut rest = self.clone();
        rest.open.retain(|_, matter| !matter.notice.event.is_trouble());
        for queue in rest.queues.values_mut() {
            queue.waiting.retain(|one| !one.message.notice.event.is_trouble());
        }
        rest
    }

    /// Takes what has happened, once.
    pub(super) fn add(&mut self, notice: Notice, receivers: &[Receiver], now: u64) {
        if self.seen.contains(&notice.key) {
            return;
        }
        self.seen.push_back(notice.key.clone());
        self.seen.drain(..self.seen.len().saturating_sub(SEEN_MAX));
        for receiver in
            receivers.iter().filter(|one| one.after.is_zero() && notice.is_for(one) && !notice.event.lasts())
        {
            let message = Message { notice: notice.clone(), resolved: false };
            self.queues.entry(receiver.name.clone()).or_default().push(message, now);
        }
        if notice.event.lasts() {
            self.raise(notice, now);
            self.advance(receivers, now);
        }
    }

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
                matter.since = if notice.event == EventKind::ApprovalWanted { now } else { matter.since };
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
            !stays(&matter.notice) && current.iter().all(|one| one.key != *key)
        };
        for (key, Matter { notice, told, queued, .. }) in self.open.extract_if(.., is_over) {
            for receiver in receivers.iter().filter(|one| queued.contains_key(&one.name)) {
                let queue = self.queues.entry(receiver.name.clone()).or_default();
                let is_waiting =
                    queue.waiting.iter().any(|one| one.message.notice.key == key && !one.message.resolved);
                // People must hear of a rollback even if it has been fixed meanwhile.
                let comes_first = is_waiting && notice.event == EventKind::RolledBack;
                queue
                    .waiting
                    .retain(|one| one.message.notice.key != key || one.message.resolved || comes_first);
                // A person has caused the end of these two, and others learn of it from the next message.
                let is_plain = matches!(notice.event, EventKind::RolledBack | EventKind::ApprovalWanted);
                let is_read_by_people = matches!(receiver.channel, Channel::Slack(_) | Channel::Email(_));
                let has_heard = told.get(&receiver.name).is_some_and(|told| {
                    *told != Told::Unlikely || matches!(receiver.channel, Channel::PagerDuty { .. })
                });
                if (has_heard || comes_first) && !(is_plain && is_read_by_people) {
                    queue.push(Message { notice: notice.clone(), resolved: true }, now);
                }
            }
        }
        current.into_iter().for_each(|notice| self.raise(notice, now));
        self.advance(receivers, now);
    }

    /// Queues the open matters whose time has come, and gives up what is too old.
    fn advance(&mut self, receivers: &[Receiver], now: u64) {
        self.queues.retain(|name, _| receivers.iter().any(|receiver| receiver.name == *name));
        for receiver in receivers {
            let queue = self.queues.entry(receiver.name.clone()).or_default();
            for matter in self.open.values_mut().filter(|matter| matter.notice.is_for(receiver)) {
                let notice = &matter.notice;
                if notice.is_silenced {
                    // What has not arrived yet is queued again when the silence ends.
                    let unsent = queue
                        .waiting
                        .extract_if(.., |one| one.message.notice.key == notice.key && !one.message.resolved);
                    if unsent.count() > 0
                        && matter.told.get(&receiver.name).is_none_or(|told| *told == Told::Unlikely)
                    {
                        matter.queued.remove(&receiver.name);
                    }
                    continue;
                }
                let least = if notice.event == EventKind::Held { HELD_FOR_S } else { 0 };
                let pause = if notice.event == EventKind::MachineLost { LOST_AGAIN_AFTER_S } else { 0 };
                let is_news =
                    |(revision, at): &(String, u64)| *revision != notice.revision && now >= at + pause;
                if now >= matter.since + receiver.after.as_secs().max(least)
                    && matter.queued.get(&receiver.name).is_none_or(is_news)
                {
                    matter.queued.insert(receiver.name.clone(), (notice.revision.clone(), now));
                    queue.push(Message { notice: notice.clone(), resolved: false }, now);
                }
            }
            let before = queue.waiting.len();
            queue.waiting.retain(|one| now < one.since + GIVE_UP_AFTER_S);
            queue.dropped += (before - queue.waiting.len()) as u64;
            queue.problem.take_if(|_| queue.waiting.is_empty());
        }
    }

    /// The most severe first, else the oldest.
    pub(super) fn due(&self, receiver: &str, is_quiet: bool, now: u64) -> Vec<Message> {
        let queue = self.queues.get(receiver).filter(|queue| queue.paused_until <= now);
        // The end of a matter waits for its beginning.
        let mut keys = BTreeSet::new();
        let waiting = queue.into_iter().flat_map(|queue| &queue.waiting);
        let waiting = waiting.filter(|one| keys.insert(&one.message.notice.key) && one.due <= now);
        let mut due: Vec<Message> = waiting
            .filter(|one| !is_quiet || breaks_quiet(&one.message))
            .map(|one| one.message.clone())
            .collect();
        due.sort_by_key(|one| one.notice.severity != Severity::Critical);
        due
    }

    /// From now on the end of these matters must be told, even if it comes while they are being sent.
    pub(super) fn begin_sending(&mut self, receiver: &str, messages: &[Message]) {
        self.mark(receiver, messages, Told::Sending);
    }

    fn mark(&mut self, receiver: &str, messages: &[Message], told: Told) {
        for message in messages.iter().filter(|one| !one.resolved) {
            let matter = self.open.get_mut(&message.notice.key);
            if let Some(matter) = matter.filter(|matter| matter.told.get(receiver) != Some(&Told::Yes)) {
                matter.told.insert(receiver.to_owned(), told);
            }
        }
    }

    pub(super) fn settle(&mut self, receiver: &str, messages: &[Message], fate: &Fate, now: u64) {
        match fate {
            Fate::Sent(_) | Fate::SentByOther => self.mark(receiver, messages, Told::Yes),
            Fate::Failed(_) => self.mark(receiver, messages, Told::Unlikely),
            Fate::Taken(_) => {}
        }
        let Some(queue) = self.queues.get_mut(receiver) else { return };
        let is_meant = |one: &Waiting| messages.contains(&one.message);
        match fate {
            Fate::Sent(refused) => {
                queue.refused.clone_from(refused);
                queue.sent += messages.len() as u64;
                queue.failures = 0;
                queue.last_sent_unix_ms = Some(groundswell_units::clock::unix_ms());
                queue.waiting.retain(|one| !is_meant(one));
            }
            Fate::SentByOther => {
                queue.sent_by_others += messages.len() as u64;
                queue.waiting.retain(|one| !is_meant(one));
            }
            Fate::Taken(seconds) => {
                queue.waiting.iter_mut().filter(|one| is_meant(one)).for_each(|one| one.due = now + seconds);
            }
            Fate::Failed(error) => {
                for one in queue.waiting.iter_mut().filter(|one| is_meant(one)) {
                    one.tries += 1;
                    // One that is refused must not keep the others back.
                    one.due = now + if error.is_rejection { backoff(one.tries + 3) } else { 0 };
                }
                if !error.is_rejection {
                    queue.failures += 1;
                    let asked = error.retry_after.map_or(0, |time| time.as_secs().min(3_600));
                    queue.paused_until = now + backoff(queue.failures).max(asked);
                }
                queue.problem = Some(error.why.clone());
            }
        }
        queue.problem.take_if(|_| queue.waiting.iter().all(|one| one.tries == 0));
    }

    /// After its settings have changed, or a test has reached it.
    pub(super) fn retry_now(&mut self, receiver: &str, now: u64) {
        if let Some(queue) = self.queues.get_mut(receiver) {
            queue.failures = 0;
            queue.paused_until = 0;
            queue.refused = None;
            queue.waiting.iter_mut().for_each(|one| one.due = now);
        }
    }

    pub(super) fn has_timers(&self) -> bool {
        !self.open.is_empty() || self.queues.values().any(|queue| !queue.waiting.is_empty())
    }

    pub(super) fn view(&self, receiver: &Receiver, is_quiet: bool, now: u64) -> ReceiverView {
        let none = Queue::default();
        let queue = self.queues.get(&receiver.name).unwrap_or(&none);
        let view = |one: &Waiting| WaitingView {
            title: super::formats::title(&one.message),
            unix_ms: one.message.notice.unix_ms,
            tries: one.tries,
            why: match one.due.max(queue.paused_until).saturating_sub(now) {
                _ if is_quiet && !breaks_quiet(&one.message) => "the end of quiet hours".to_owned(),
                0 => "its turn".to_owned(),
                _ if one.due > now && one.tries == 0 => "another machine, which is sending it".to_owned(),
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
