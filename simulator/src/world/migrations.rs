//! The world's side of migrations: it drives the core's attempts and books as an agent does, and checks S17 and S18.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_protocol::committee::Committee;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::lease::duty::{
    self, Attempt, Book, Conclusion, Effect, Holder, JobEnd, Migration, Request, Standing, Stored,
};
use groundswell_protocol::node::{DriverError, Input};
use groundswell_protocol::overlay::message::Channel;
use groundswell_protocol::time::Time;
use groundswell_protocol::trust::names::ComponentName;

use super::{SimEvent, World};
use crate::checkers::Property;
use crate::machine::message::{Message, Payload};
use crate::time::Moment;

const CALL_BYTES: u64 = 250;
/// Calls travel in streams, so what is lost is sent again, this long after the first try.
const SENT_AFTER_MILLISECONDS: [u64; 6] = [0, 200, 600, 1_400, 3_000, 6_200];
/// How long a job's processes take to end when they are told to.
const STOP_MILLISECONDS: u64 = 1_000;

/// A machine, and the rollout whose migration it needs.
type Key = (u32, RolloutId);

#[derive(Debug)]
pub(super) enum MigrationEvent {
    /// The attempt or the job of this rollout may be due.
    Wake(RolloutId),
    Request {
        from: u32,
        migration: Migration,
        request: Request,
    },
    Answer {
        rollout: RolloutId,
        request: Request,
        standing: Option<Standing>,
    },
}

/// A migration's process. It runs, and is killed at its deadline, even while its agent is frozen.
struct Job {
    component: ComponentName,
    done_at: Moment,
    /// The end of its lease on the machine's clock, and in virtual time.
    until: Time,
    killed_at: Moment,
    stopped_at: Option<Moment>,
    fails: bool,
}

impl Job {
    fn ends_at(&self) -> Moment {
        self.done_at.min(self.killed_at).min(self.stopped_at.unwrap_or(self.done_at))
    }

    fn outcome(&self) -> duty::Outcome {
        if self.fails || self.ends_at() < self.done_at {
            return Err("its migration failed".to_owned());
        }
        Ok(())
    }
}

#[derive(Default)]
pub(super) struct Migrations {
    /// The calls that were handed to a modelled network, by the number in their bytes. `None` once one has arrived.
    calls: Vec<Option<MigrationEvent>>,
    attempts: BTreeMap<Key, (Migration, Attempt)>,
    jobs: BTreeMap<Key, Job>,
    /// When each attempt is next woken.
    wake_ups: BTreeMap<Key, Moment>,
    /// The stops that machines know of.
    aborted: BTreeSet<Key>,
    books: BTreeMap<u32, Book<Migration>>,
    /// The grantors' files. S17 assumes that they last, so no fault of a disk takes them away.
    stored: BTreeMap<u32, Stored<Migration>>,
}

impl Migrations {
    pub(super) fn on_crash(&mut self, node: u32) {
        self.attempts.retain(|(machine, _), _| *machine != node);
        self.jobs.retain(|(machine, _), _| *machine != node);
        // A stop may not have been on its disk yet.
        self.aborted.retain(|(machine, _)| *machine != node);
        self.books.remove(&node);
    }

    pub(super) fn on_stop_taken_back(&mut self, node: u32, rollout: RolloutId) {
        self.aborted.remove(&(node, rollout));
    }

    /// Returns the machines that run a migration.
    pub(super) fn running(&self) -> impl Iterator<Item = u32> {
        self.jobs.keys().map(|(node, _)| *node)
    }
}

impl World {
    /// Begins an attempt, unless one is under way.
    pub(super) fn migrate(&mut self, node: u32, rollout: RolloutId, component: ComponentName) {
        if self.migrations.attempts.contains_key(&(node, rollout)) {
            return;
        }
        let migration = Migration { component, rollout, ring: self.fleet.labels[node as usize].ring.clone() };
        let seed = self.machines[node as usize].rng().draw();
        let grantors = self.fleet.committee(Committee::DutyGrantors, std::slice::from_ref(&migration.ring));
        let attempt = Attempt::new(self.time_on(node), grantors, seed);
        self.migrations.attempts.insert((node, rollout), (migration, attempt));
        self.wake_migration_at(self.now, (node, rollout));
    }

    /// Tells the machine's attempt that its rollout is stopped, and checks that the job ends (S18).
    pub(super) fn abort_migration(&mut self, node: u32, rollout: RolloutId) {
        self.migrations.aborted.insert((node, rollout));
        self.feed_attempt((node, rollout), duty::Input::Abort);
        let Some(job) = self.migrations.jobs.get(&(node, rollout)) else { return };
        if job.ends_at() > self.now.after_milliseconds(STOP_MILLISECONDS) {
            let what = format!("goes on migrating {} after the stop", job.component);
            self.checkers.record_violation(self.now, Property::S18, Some(node), what);
        }
    }

    pub(super) fn handle_migration_event(&mut self, node: u32, event: MigrationEvent) {
        if !self.machines[node as usize].is_on() {
            return;
        }
        match event {
            MigrationEvent::Wake(rollout) => {
                self.reap_job((node, rollout));
                self.feed_attempt((node, rollout), duty::Input::Wake);
            }
            MigrationEvent::Request { from, migration, request } => {
                let rollout = migration.rollout;
                let standing = self.ask_book(node, from, migration, &request);
                self.send_call(node, from, MigrationEvent::Answer { rollout, request, standing });
            }
            MigrationEvent::Answer { rollout, request, standing } => {
                self.feed_attempt((node, rollout), duty::Input::Answered(request, standing));
            }
        }
    }

    fn ask_book(
        &mut self,
        node: u32,
        from: u32,
        migration: Migration,
        request: &Request,
    ) -> Option<Standing> {
        let now = self.time_on(node);
        let asker = Holder { node: self.fleet.nodes[from as usize], token: request.token };
        let file = self.migrations.stored.entry(node).or_default();
        let book = self.migrations.books.entry(node).or_insert_with(|| Book::restore(now, file.clone()));
        let store = |stored| {
            if self.machines[node as usize].disk.rejects_records() {
                return Err(());
            }
            *file = stored;
            Ok(())
        };
        book.answer(now, asker, migration, request.step.clone(), store).ok()
    }

    fn feed_attempt(&mut self, key: Key, input: duty::Input) {
        let (node, _) = key;
        let now = self.time_on(node);
        let Some((migration, attempt)) = self.migrations.attempts.get_mut(&key) else { return };
        let migration = migration.clone();
        let mut effects = Vec::new();
        attempt.handle(now, input, &mut effects);
        if let Some(deadline) = attempt.next_deadline() {
            self.wake_migration_at(self.moment_on(node, deadline), key);
        }
        for effect in effects {
            self.perform_for_attempt(node, &migration, effect);
        }
        if let Some(job) = self.migrations.jobs.get(&key) {
            self.wake_migration_at(job.ends_at(), key);
        }
    }

    fn perform_for_attempt(&mut self, node: u32, migration: &Migration, effect: Effect) {
        let rollout = migration.rollout;
        let key = (node, rollout);
        match effect {
            Effect::Ask(request) => {
                let grantor = self.fleet.index_of(request.grantor).expect("BUG: a grantor is a member");
                let migration = migration.clone();
                self.send_call(node, grantor, MigrationEvent::Request { from: node, migration, request });
            }
            Effect::Start { until } => self.start_job(node, migration, until),
            Effect::Extend { until } => {
                let killed_at = self.moment_on(node, until);
                self.migrations.jobs.entry(key).and_modify(|job| {
                    job.until = until;
                    job.killed_at = killed_at;
                });
            }
            Effect::Stop => {
                let stopped_at = self.now.after_milliseconds(STOP_MILLISECONDS);
                self.migrations.jobs.entry(key).and_modify(|job| job.stopped_at = Some(stopped_at));
            }
            Effect::Finish(conclusion) => {
                self.migrations.attempts.remove(&key);
                let outcome = match conclusion {
                    Conclusion::Ended(outcome) => outcome,
                    Conclusion::NotStarted(why) => Err(why),
                    Conclusion::Open => return,
                };
                self.deliver(node, Input::Migrated { rollout, outcome: outcome.map_err(DriverError::Local) });
            }
        }
    }

    fn start_job(&mut self, node: u32, migration: &Migration, until: Time) {
        self.check_start(node, migration);
        let release = self.releases.iter().find(|release| release.rollout == migration.rollout);
        let spec = release.and_then(|release| release.spec.migration).expect("BUG: its manifest migrates");
        let job = Job {
            component: migration.component.clone(),
            done_at: self.now.after_milliseconds(spec.takes),
            until,
            killed_at: self.moment_on(node, until),
            stopped_at: None,
            fails: spec.fails,
        };
        self.narrator.log(self.now, &format!("machine {node} migrates {}", job.component));
        self.migrations.jobs.insert((node, migration.rollout), job);
    }

    /// Checks that no other migration of the component runs (S17), and that the machine knows of no stop (S18).
    fn check_start(&mut self, node: u32, migration: &Migration) {
        let component = &migration.component;
        for ((other, _), job) in &self.migrations.jobs {
            let shares_voters =
                !self.fleet.has_own_voters() || self.fleet.labels[*other as usize].ring == migration.ring;
            if job.component == *component && shares_voters && job.ends_at() > self.now {
                let what = format!("migrates {component} while machine {other} does");
                self.checkers.record_violation(self.now, Property::S17, Some(node), what);
            }
        }
        if self.migrations.aborted.contains(&(node, migration.rollout)) {
            let what = format!("begins to migrate {component} after the stop");
            self.checkers.record_violation(self.now, Property::S18, Some(node), what);
        }
    }

    /// Reports the job to its attempt, if it has ended.
    fn reap_job(&mut self, key: Key) {
        let (node, _) = key;
        let Some(job) = self.migrations.jobs.get_mut(&key) else { return };
        // The clock may have slowed down since the deadline was set.
        let clock = &self.machines[node as usize].clock;
        if clock.monotonic_ms(self.now) < job.until.0 {
            job.killed_at = clock.reaches(job.until.0);
        }
        if job.ends_at() > self.now {
            return;
        }
        let end = JobEnd::Ran(job.outcome());
        self.migrations.jobs.remove(&key);
        self.feed_attempt(key, duty::Input::JobEnded(end));
    }

    fn send_call(&mut self, from: u32, to: u32, event: MigrationEvent) {
        if self.network.is_modelled() && from != to {
            let mut bytes = self.migrations.calls.len().to_le_bytes().to_vec();
            bytes.resize(usize::try_from(CALL_BYTES).expect("BUG: a call is small"), 0);
            self.migrations.calls.push(Some(event));
            return self.send_by_network(from, to, Channel::Calls, &Message::new(bytes));
        }
        if let Some(at) = self.arrival_of_call(from, to) {
            self.push(at, from, SimEvent::Migration { node: to, event: Box::new(event) });
        }
    }

    pub(super) fn receive_call(&mut self, node: u32, call: &Payload) {
        let number = call.bytes().first_chunk().expect("BUG: a call begins with its number");
        if let Some(event) = self.migrations.calls[usize::from_le_bytes(*number)].take() {
            self.handle_migration_event(node, event);
        }
    }

    fn arrival_of_call(&mut self, from: u32, to: u32) -> Option<Moment> {
        if from == to {
            return Some(self.now);
        }
        for delay in SENT_AFTER_MILLISECONDS {
            let [arrival, _duplicate] = self.links.transmit(self.now, from, to, CALL_BYTES);
            if let Some(arrival) = arrival.filter(|arrival| arrival.damage.is_none()) {
                return Some(arrival.at.after_milliseconds(delay));
            }
        }
        None
    }

    fn wake_migration_at(&mut self, at: Moment, key: Key) {
        let (node, rollout) = key;
        let at = at.max(self.now);
        // An earlier wake-up asks for the next one itself.
        if self.migrations.wake_ups.get(&key).is_some_and(|armed| self.now < *armed && *armed <= at) {
            return;
        }
        self.migrations.wake_ups.insert(key, at);
        self.push(at, node, SimEvent::Migration { node, event: Box::new(MigrationEvent::Wake(rollout)) });
    }

    /// Returns what the machine's monotonic clock shows.
    fn time_on(&self, node: u32) -> Time {
        Time(self.machines[node as usize].clock.monotonic_ms(self.now))
    }

    /// Returns when the machine's monotonic clock shows `time`.
    fn moment_on(&self, node: u32, time: Time) -> Moment {
        self.machines[node as usize].clock.reaches(time.0)
    }
}
