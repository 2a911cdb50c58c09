//! What one machine remembers of one service's failover, and whom it calls.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::election::Campaign;
use super::message::{Answer, CopyId, Purpose, Question, Request};
use super::record::{Incarnation, Phase, Rank, Record, SignedRecord};
use super::situation::Situation;
use super::{ASK_EVERY, SILENT_AFTER};
use crate::identity::{KeyPair, NodeId};
use crate::time::{Span, Time};
use crate::trust::directive::GroupId;
use crate::trust::names::ComponentName;

/// What a participant keeps on its disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stored {
    pub group: GroupId,
    pub component: ComponentName,
    pub(super) disk: u32,
    pub(super) voted_in: u64,
    pub(super) voted_for: Option<NodeId>,
    pub(super) record: Option<SignedRecord>,
    /// This machine is the owner, and a majority has its present term, phase, grantors and standbys.
    pub(super) is_committed: bool,
    /// This machine has won as a standby, and its copy is not in place yet.
    pub(super) must_restore: bool,
}

impl Stored {
    pub fn new(group: GroupId, component: ComponentName, random: u32) -> Self {
        Self {
            group,
            component,
            disk: random,
            voted_in: 0,
            voted_for: None,
            record: None,
            is_committed: false,
            must_restore: false,
        }
    }
}

/// One question, without its content.
#[derive(Clone, Copy)]
pub(super) struct Asked {
    pub(super) purpose: Purpose,
    pub(super) rank: Rank,
    pub(super) sent: Time,
}

/// The latest calls to one machine.
#[derive(Default)]
pub(super) struct Contact {
    asked: Option<Asked>,
    /// An owner may stand for election while it renews its lease, so those calls are timed apart.
    asked_to_vote: Option<Asked>,
    pub(super) answered: Option<(Asked, Answer)>,
    pub(super) renewed: Option<Asked>,
    pub(super) support: Option<Asked>,
}

pub struct Participant {
    pub(super) key: KeyPair,
    pub(super) stored: Stored,
    pub(super) contacts: BTreeMap<NodeId, Contact>,
    /// Answers to calls from before this are about another record.
    pub(super) contacts_since: Time,
    /// When it last renewed a lease. After a start, that may have been just now.
    pub(super) renewed_at: Time,
    pub(super) owner_heard_unix_ms: Option<u64>,
    pub(super) offered: Option<CopyId>,
    pub(super) lease_until: Option<Time>,
    pub(super) took_over_at: Option<Time>,
    pub(super) campaign: Campaign,
    look_at: Time,
    looks: usize,
}

impl Participant {
    pub fn new(now: Time, key: KeyPair, stored: Stored) -> Self {
        Self {
            looks: usize::from(key.public().0[0]),
            key,
            stored,
            contacts: BTreeMap::new(),
            contacts_since: now,
            renewed_at: now,
            owner_heard_unix_ms: None,
            offered: None,
            lease_until: None,
            took_over_at: None,
            campaign: Campaign::default(),
            look_at: now,
        }
    }

    pub fn record(&self) -> Option<&Record> {
        self.stored.record.as_ref().map(|signed| &signed.record)
    }

    pub fn is_owner(&self) -> bool {
        self.record().is_some_and(|record| record.owner == self.me())
    }

    pub fn is_standby(&self) -> bool {
        self.record().is_some_and(|record| record.standbys.contains(&self.me().node))
    }

    /// Whether nobody can take the service over any more, so that it needs no lease.
    pub fn is_closed(&self) -> bool {
        let is_closed = self.record().is_some_and(|record| record.phase == Phase::Closed);
        is_closed && (self.stored.is_committed || !self.is_owner())
    }

    /// Whether the driver must end any lease that is left, before it sends or answers anything.
    pub fn is_barred(&self) -> bool {
        let Some(record) = self.record() else { return false };
        !self.is_owner() || record.phase == Phase::Released || self.stored.must_restore
    }

    /// Returns until when the service may run here.
    pub fn lease_until(&self) -> Option<Time> {
        if self.is_barred() {
            return None;
        }
        self.lease_until
    }

    /// Whether this machine has won as a standby, and has yet to restore its copy.
    pub fn is_taking_over(&self) -> bool {
        self.stored.must_restore
    }

    /// Whether the driver is to put the copy in place now, and then call [`Self::note_restored`].
    pub fn may_restore(&self) -> bool {
        self.stored.must_restore && self.stored.is_committed
    }

    pub fn note_restored(&mut self, situation: &Situation<'_>) {
        self.change(situation, |stored| stored.must_restore = false);
    }

    /// Returns the copy that the owner has for this standby.
    pub fn offered(&self) -> Option<CopyId> {
        self.offered
    }

    pub fn is_owner_silent(&self, now: Time) -> bool {
        now >= self.renewed_at + SILENT_AFTER
    }

    /// Returns the calls that are due. The driver calls this each second, and after each answer.
    pub fn tick(&mut self, situation: &Situation<'_>) -> Vec<Request> {
        let mut requests = Vec::new();
        if !(situation.is_member)(&self.me().node) {
            return requests;
        }
        self.stand_if_due(situation, &mut requests);
        if self.is_owner() {
            self.lead(situation, &mut requests);
        } else {
            self.look_if_due(situation, &mut requests);
        }

        for own in Vec::from_iter(requests.extract_if(.., |request| request.to == self.key.public())) {
            let answer = self.answer(situation, own.to, &own.question);
            self.take_answer(situation, &own, answer);
        }
        requests
    }

    pub fn take_answer(&mut self, situation: &Situation<'_>, request: &Request, mut answer: Answer) {
        if let Some(newer) = answer.newer.take() {
            // Any key can sign as a machine that has left, so that counts only from a machine that was asked.
            let has_left = !(situation.is_member)(&newer.record.owner.node);
            if has_left || self.is_plausible(situation, &newer.record) {
                self.learn(situation, &newer);
            }
            return;
        }
        if request.sent < self.contacts_since {
            return;
        }

        let asked =
            Asked { purpose: request.question.purpose, rank: request.question.rank(), sent: request.sent };
        let contact = self.contacts.entry(request.to).or_default();
        if let Some((latest, earlier)) = &contact.answered {
            if latest.sent > asked.sent {
                return;
            }
            if earlier.disk != answer.disk {
                *contact = Contact::default();
            }
        }
        match asked.purpose {
            Purpose::Renew if answer.is_granted => contact.renewed = Some(asked),
            Purpose::Poll | Purpose::Vote { .. } if answer.is_granted => contact.support = Some(asked),
            Purpose::Poll | Purpose::Vote { .. } => contact.support = None,
            Purpose::Renew | Purpose::Look => {}
        }
        contact.answered = Some((asked, answer));
        self.count_renewals(situation);
    }

    fn look_if_due(&mut self, situation: &Situation<'_>, requests: &mut Vec<Request>) {
        let is_over = situation.terms.is_none() && (self.is_closed() || self.record().is_none());
        let is_told = self.owner_heard_unix_ms.is_some() && !self.is_owner_silent(situation.now);
        if is_over || is_told || situation.now < self.look_at {
            return;
        }
        self.look_at = situation.now + situation.look_every;
        self.looks = self.looks.wrapping_add(1);
        let mut others = situation.voters.to_vec();
        others.retain(|node| *node != self.me().node);
        if let Some(node) = others.get(self.looks % others.len().max(1)) {
            self.ask(situation, *node, Purpose::Look, ASK_EVERY, requests);
        }
    }

    /// Calls a machine, unless it was asked the same within `pause`.
    pub(super) fn ask(
        &mut self,
        situation: &Situation<'_>,
        to: NodeId,
        purpose: Purpose,
        pause: Span,
        requests: &mut Vec<Request>,
    ) {
        let rank = self.rank();
        let contact = self.contacts.entry(to).or_default();
        let latest = match purpose {
            Purpose::Look | Purpose::Renew => &mut contact.asked,
            Purpose::Poll | Purpose::Vote { .. } => &mut contact.asked_to_vote,
        };
        if latest.is_some_and(|asked| {
            asked.purpose == purpose && asked.rank == rank && situation.now < asked.sent + pause
        }) {
            return;
        }
        *latest = Some(Asked { purpose, rank, sent: situation.now });
        let question = Question {
            purpose,
            disk: self.stored.disk,
            record: self.stored.record.clone(),
            offered: situation.copies.last().map(|(id, _)| *id),
            unix_ms: situation.unix_ms,
        };
        requests.push(Request { to, question, sent: situation.now });
    }

    /// A machine of another environment must not be able to depose the owner.
    pub(super) fn is_plausible(&self, situation: &Situation<'_>, record: &Record) -> bool {
        let owner = &record.owner.node;
        let is_known = |known: &Record| known.owner.node == *owner || known.standbys.contains(owner);
        self.record().is_some_and(is_known) || (situation.may_own)(owner)
    }

    pub(super) fn learn(&mut self, situation: &Situation<'_>, signed: &SignedRecord) {
        let record = &signed.record;
        let is_about_this = record.group == self.stored.group && record.component == self.stored.component;
        if !is_about_this || record.rank() <= self.rank() || !signed.is_valid() {
            return;
        }
        if self.record().is_none_or(|known| known.owner != record.owner) {
            self.offered = None;
        }
        let is_stored = self.change(situation, |stored| {
            stored.record = Some(signed.clone());
            stored.is_committed = false;
            stored.must_restore = false;
        });
        if is_stored {
            self.contacts.clear();
            self.contacts_since = situation.now;
            self.lease_until = None;
            self.campaign = Campaign::default();
        }
    }

    /// Makes a change only if it can be stored, and returns whether it has.
    pub(super) fn change(&mut self, situation: &Situation<'_>, edit: impl FnOnce(&mut Stored)) -> bool {
        let mut changed = self.stored.clone();
        edit(&mut changed);
        if changed != self.stored && !(situation.store)(&changed) {
            return false;
        }
        self.stored = changed;
        true
    }

    pub(super) fn me(&self) -> Incarnation {
        Incarnation { node: self.key.public(), disk: self.stored.disk }
    }

    pub(super) fn rank(&self) -> Rank {
        self.record().map(Record::rank).unwrap_or_default()
    }

    pub(super) fn answer_of(&self, node: &NodeId) -> Option<&Answer> {
        self.contacts.get(node)?.answered.as_ref().map(|(_, answer)| answer)
    }

    /// Returns the machine as it has answered within this time.
    pub(super) fn heard_within(&self, now: Time, time: Span, node: &NodeId) -> Option<Incarnation> {
        let (asked, answer) = self.contacts.get(node)?.answered.as_ref()?;
        if now >= asked.sent + time {
            return None;
        }
        Some(Incarnation { node: *node, disk: answer.disk })
    }

    pub(super) fn is_in_touch(&self, now: Time, machine: &Incarnation) -> bool {
        *machine == self.me() || self.heard_within(now, SILENT_AFTER, &machine.node) == Some(*machine)
    }

    /// Whether it was retired or reinstalled, and so will never answer again.
    pub(super) fn is_gone(&self, situation: &Situation<'_>, machine: &Incarnation) -> bool {
        let is_reinstalled = self.answer_of(&machine.node).is_some_and(|answer| answer.disk != machine.disk);
        is_reinstalled || !(situation.is_member)(&machine.node)
    }
}
