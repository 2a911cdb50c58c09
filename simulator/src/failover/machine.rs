//! One machine: its agent, its disk, and a service that writes for as long as its lease lasts.

use std::cell::RefCell;

use groundswell_protocol::failover::{Binding, CopyId, LEASE, Participant, Situation, Stored, Terms};
use groundswell_protocol::identity::{KeyPair, NodeId};
use groundswell_protocol::time::{Span, Time};
use groundswell_protocol::trust::names::ComponentName;

use super::{GROUP, SNAPSHOT_EVERY};
use crate::generator::Generator;

const GIVE_WAY_MARGIN: Span = Span::seconds(5);

/// What operators have signed. Each machine learns it in its own time.
#[derive(Clone)]
pub(super) struct Documents {
    pub(super) terms: Terms,
    pub(super) members: Vec<NodeId>,
    pub(super) environment: Vec<NodeId>,
    pub(super) home: NodeId,
    pub(super) binding: Binding,
}

pub(super) struct Machine {
    key: KeyPair,
    pub(super) node: NodeId,
    pub(super) participant: Participant,
    pub(super) documents: Documents,
    pub(super) run: u32,
    disk: RefCell<Stored>,
    /// How fast its clock runs, in percent.
    rate: u64,
    /// The guard's deadline, which outlasts the agent.
    lease_until: Time,
    /// The time of the latest write in its state directory.
    pub(super) data: Option<Time>,
    /// An operator has chosen that data, and has accepted what it lacks.
    pub(super) is_restored: bool,
    pub(super) copies: Vec<(CopyId, Time)>,
    pub(super) held: Option<CopyId>,
    pub(super) snapshot_at: Time,
    pub(super) is_leaving: bool,
    /// Its agent is dead or frozen.
    pub(super) silent_until: Time,
    /// Its service has crashed, and is being started again.
    pub(super) down_until: Time,
    /// Only the participant's record is written, whose space is reserved.
    pub(super) full_until: Time,
    /// Not even that is, as on a file system that cannot overwrite in place.
    pub(super) unwritable_until: Time,
}

pub(super) fn key(index: usize) -> KeyPair {
    KeyPair::from_seed(&[u8::try_from(index).expect("BUG: the fleet is small"); 32])
}

fn empty_disk(draw: &mut Generator) -> Stored {
    let random = u32::try_from(draw.draw() >> 32).expect("BUG: that has 32 bits");
    Stored::new(GROUP, ComponentName::new("db").expect("BUG: that is a name"), random)
}

impl Machine {
    pub(super) fn new(index: usize, documents: &Documents, draw: &mut Generator) -> Self {
        let key = key(index);
        let disk = empty_disk(draw);
        Self {
            node: key.public(),
            participant: Participant::new(Time(0), key.clone(), disk.clone()),
            key,
            documents: documents.clone(),
            run: 0,
            disk: RefCell::new(disk),
            rate: draw.between(100, 105),
            lease_until: Time(0),
            data: None,
            is_restored: false,
            copies: Vec::new(),
            held: None,
            snapshot_at: Time(0),
            is_leaving: false,
            silent_until: Time(0),
            down_until: Time(0),
            full_until: Time(0),
            unwritable_until: Time(0),
        }
    }

    fn clock(&self, now: Time) -> Time {
        Time(now.0 * self.rate / 100)
    }

    pub(super) fn is_awake(&self, now: Time) -> bool {
        now >= self.silent_until
    }

    pub(super) fn is_writing(&self, now: Time) -> bool {
        self.data.is_some() && self.clock(now) < self.lease_until && now >= self.down_until
    }

    /// Whether it can make, fetch and restore copies.
    pub(super) fn has_room(&self, now: Time) -> bool {
        now >= self.full_until.max(self.unwritable_until)
    }

    /// An owner with a full disk falls silent just before its standbys stop being ready, so that one takes over.
    pub(super) fn gives_way(&self, now: Time) -> bool {
        let has_successor = self.participant.is_owner()
            && self.participant.record().is_some_and(|record| !record.ready.is_empty());
        let is_last_chance = self.copies.last().is_none_or(|(_, made)| {
            self.clock(now) + LEASE + GIVE_WAY_MARGIN > *made + self.documents.terms.lose_at_most
        });
        now < self.full_until && has_successor && is_last_chance
    }

    /// Gives the participant an input, and then keeps the guard's deadline as an agent does.
    pub(super) fn drive<T>(
        &mut self,
        now: Time,
        input: impl FnOnce(&mut Participant, &Situation<'_>) -> T,
    ) -> T {
        let documents = &self.documents;
        let mut candidates = documents.environment.clone();
        candidates.retain(|node| *node != self.node);
        // A standby that could not restore its copy does not offer it.
        let held = self.held.filter(|_| self.has_room(now));
        let has_duty = self.participant.is_owner() || self.participant.is_standby();
        let situation = Situation {
            now: self.clock(now),
            unix_ms: now.0,
            store: &|stored| {
                let is_writable = now >= self.unwritable_until;
                if is_writable {
                    self.disk.replace(stored.clone());
                }
                is_writable
            },
            terms: Some(documents.terms),
            signed: Some((documents.home, documents.binding)),
            bindings: &[documents.binding],
            is_member: &|node| documents.members.contains(node),
            may_own: &|node| documents.environment.contains(node),
            candidates: &candidates,
            voters: &documents.members,
            look_every: Span::seconds(5),
            copies: &self.copies,
            held,
            is_verified: true,
            is_unfit: false,
            // A reinstalled machine has data only from an operator.
            is_data_accepted: self.is_restored || (self.data.is_some() && !has_duty),
            // A service that has crashed comes back without asking.
            is_stopped: self.data.is_none() || self.clock(now) >= self.lease_until,
            is_leaving: self.is_leaving,
        };
        let output = input(&mut self.participant, &situation);
        if self.participant.is_barred() {
            self.lease_until = Time(0);
            self.copies.clear();
        } else if let Some(until) = self.participant.lease_until() {
            self.lease_until = until;
        }
        output
    }

    pub(super) fn snapshot_if_due(&mut self, now: Time) {
        if !self.is_writing(now) || now < self.snapshot_at || !self.has_room(now) {
            return;
        }
        self.snapshot_at = now + SNAPSHOT_EVERY;
        self.copies.push((CopyId { counters: now.0, unix_ms: now.0 }, self.clock(now)));
    }

    pub(super) fn restore_if_due(&mut self, now: Time) {
        if self.participant.may_restore() && self.has_room(now) {
            self.data = self.held.map(|copy| Time(copy.unix_ms));
            self.is_restored = false;
            self.drive(now, Participant::note_restored);
        }
    }

    pub(super) fn kill_agent(&mut self, until: Time) {
        self.silent_until = self.silent_until.max(until);
        self.run += 1;
        self.is_leaving = false;
        self.copies.clear();
        let stored = self.disk.borrow().clone();
        self.participant = Participant::new(self.clock(self.silent_until), self.key.clone(), stored);
    }

    pub(super) fn cut_power(&mut self, until: Time) {
        self.lease_until = Time(0);
        self.kill_agent(until);
    }

    pub(super) fn reinstall(&mut self, until: Time, draw: &mut Generator) {
        self.disk.replace(empty_disk(draw));
        self.data = None;
        self.is_restored = false;
        self.held = None;
        self.cut_power(until);
    }
}
