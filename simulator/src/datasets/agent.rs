//! Drives the core's rules as the agent does.

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::state::hearing::Answers;
use groundswell_protocol::state::ownership::{Files, Situation, Verdict};
use groundswell_protocol::state::{Claim, DatasetId};

use super::checker::{FactId, Inquiry};
use super::machine::{Asking, Snapshot, keep};
use super::{MACHINES, World, node};
use crate::checkers::Property;

const ROUND_S: u64 = 5;
const ANNOUNCE_S: u64 = 90;
const SNAPSHOT_S: u64 = 40;
const HOLDERS: usize = 2;
const BEGINS_UNIX_S: u64 = 1_800_000_000;

impl World {
    pub(super) fn run_agent(&mut self, index: usize) {
        let turn_s = self.now_s + 7 * index as u64;
        if std::mem::take(&mut self.machines[index].has_news) {
            self.review(index);
        }
        let machine = &self.machines[index];
        let is_wanted = machine.disk.view.placed == Some(index) && !machine.disk.is_stopped;
        if machine.is_running && turn_s.is_multiple_of(SNAPSHOT_S) {
            self.take_snapshot(index);
        } else if machine.asking.is_some() {
            self.try_to_start(index);
        } else if is_wanted && !machine.is_running && (machine.held.is_none() || turn_s.is_multiple_of(20)) {
            self.begin_asking(index, None);
        } else if turn_s.is_multiple_of(ANNOUNCE_S) && machine.disk.ledger.entries().next().is_some() {
            self.announce(index);
        }
    }

    /// Lets `question` look at all that the machine knows.
    pub(super) fn consult<R>(&mut self, index: usize, question: impl FnOnce(Situation<'_>) -> R) -> R {
        let unused_id = DatasetId::from_random(self.draw.draw());
        let machine = &self.machines[index];
        let disk = &machine.disk;
        let asking = machine.asking.as_ref();
        question(Situation {
            component: &self.component,
            environment: "production",
            is_carried_over: false,
            placed: Some(disk.view.placed.map(node).as_slice()),
            is_single: true,
            is_member: &|member| disk.view.members[usize::from(member.0[0])],
            is_retired: !disk.view.members[index],
            known: &disk.ledger.claims_of(&self.component),
            answers: Answers {
                me: node(index),
                witnesses: &disk.view.witness_nodes(),
                answered: asking.map_or(&[], |asking| &asking.answered),
            },
            holding: &disk.holding,
            files: disk.files(),
            had_data: !disk.snapshots.is_empty(),
            is_running: machine.is_running,
            unused_id,
        })
    }

    fn review(&mut self, index: usize) {
        if self.machines[index].disk.view.placed != Some(index) {
            self.machines[index].stop();
            self.machines[index].has_news = false;
        }
        if self.machines[index].is_running {
            match self.consult(index, |situation| situation.decide()) {
                Verdict::Hold(_) => self.machines[index].stop(),
                // What runs already gets its record at a later look.
                Verdict::Start(_) if self.is_full(index) => self.machines[index].has_news = true,
                Verdict::Start(claim) if self.machines[index].disk.holding.claim.is_none() => {
                    self.record(index, claim, None);
                }
                Verdict::Start(_) | Verdict::Wait => {}
            }
        }
        self.set_aside_if_superseded(index);
    }

    fn set_aside_if_superseded(&mut self, index: usize) {
        let machine = &self.machines[index];
        let disk = &machine.disk;
        if machine.is_running || disk.holding.consent.is_some() || disk.files() != Files::Recorded {
            return;
        }
        let Some(own) = &disk.holding.claim else { return };
        let Some(successor) = disk.ledger.get(own.dataset).filter(|newest| newest.supersedes(own)) else {
            return;
        };
        let is_taken_over = |snapshot: &Snapshot| {
            snapshot.claim.dataset == own.dataset && Some(snapshot.claim.position) == successor.began_from
        };
        if !disk
            .snapshots
            .iter()
            .any(|snapshot| is_taken_over(snapshot) && snapshot.data == disk.directory.data)
        {
            self.checker.accounted_for.insert(disk.directory.data);
        }
    }

    fn begin_asking(&mut self, index: usize, former_owner: Option<NodeId>) {
        let inquiry = self.checker.begin_inquiry(&self.machines, index);
        let asking = Asking { inquiry, id: self.draw.draw(), answered: Vec::new(), former_owner };
        self.machines[index].asking = Some(asking);
        self.announce(index);
    }

    fn try_to_start(&mut self, index: usize) {
        let former_owner = self.machines[index].asking.as_ref().and_then(|asking| asking.former_owner);
        let (verdict, last_owner) = self.consult(index, |situation| {
            let is_pending = former_owner.is_some_and(|owner| !situation.answers.are_enough(owner));
            (if is_pending { Verdict::Wait } else { situation.decide() }, situation.last_owner())
        });
        match verdict {
            Verdict::Wait if self.now_s.is_multiple_of(ROUND_S) => self.announce(index),
            Verdict::Wait => {}
            Verdict::Hold(obstacle) => {
                if !self.has_data_faults && self.view.placed == Some(index) {
                    self.checker
                        .report(Property::L9, format!("machine {index} is held for no reason: {obstacle:?}"));
                }
                self.machines[index].asking = None;
                self.machines[index].held = Some(obstacle);
            }
            Verdict::Start(_) if self.is_full(index) => self.machines[index].asking = None,
            Verdict::Start(claim) => self.start(index, claim, last_owner),
        }
    }

    fn start(&mut self, index: usize, claim: Claim, last_owner: NodeId) {
        let machine = &mut self.machines[index];
        let asking = machine.asking.take().expect("BUG: a machine asks before it starts");
        let tenure = |claim: &Claim| (claim.dataset, claim.owner, claim.position.tenure);
        let is_new_tenure = machine.disk.holding.claim.as_ref().map(tenure) != Some(tenure(&claim));
        machine.held = None;

        self.checker.check_start(index, &machine.disk, &claim, &asking.inquiry);
        self.record(index, claim, Some(&asking.inquiry));
        if is_new_tenure {
            self.begin_asking(index, Some(last_owner));
            self.disturb_successor(index);
            return;
        }
        self.checker.note_running(&self.machines[index].disk, &asking.inquiry);
        self.machines[index].is_running = true;
        if asking.former_owner.is_some() {
            self.disturb_successor(index);
        }
    }

    /// Writes a claim and the mark, uses up the consent, and announces the claim.
    pub(super) fn record(&mut self, index: usize, claim: Claim, inquiry: Option<&Inquiry>) -> FactId {
        let disk = &mut self.machines[index].disk;
        let fact = self.checker.note_claim(index, disk, &claim, inquiry);
        disk.write_mark(self.draw.draw());
        disk.ledger.merge(claim.clone(), fact);
        disk.holding.claim = Some(claim);
        disk.holding.consent = None;
        self.announce(index);
        fact
    }

    pub(super) fn take_snapshot(&mut self, index: usize) -> Option<Snapshot> {
        if self.is_full(index) {
            return None;
        }
        let claim = self.machines[index].disk.holding.claim.as_ref()?.advanced();
        let fact = self.record(index, claim.clone(), None);
        let machine = &mut self.machines[index];
        let unix_ms = (BEGINS_UNIX_S + self.now_s).saturating_add_signed(machine.clock_ahead_s) * 1_000;
        let snapshot = Snapshot { claim, data: machine.disk.directory.data, unix_ms, fact };
        keep(&mut machine.disk.snapshots, snapshot.clone());

        let members = machine.disk.view.members;
        let others = (1..MACHINES).map(|step| (index + step) % MACHINES);
        for holder in others.filter(|other| members[*other]).take(HOLDERS) {
            let takes_it = self.machines[holder].disk.view.members[index] && !self.is_full(holder);
            if self.gets_through(index, holder) && takes_it {
                keep(&mut self.machines[holder].disk.copies, snapshot.clone());
            }
        }
        Some(snapshot)
    }

    /// Takes back an update that has failed, together with what it wrote.
    pub(super) fn roll_back(&mut self, index: usize) {
        if self.is_full(index) {
            return;
        }
        let machine = &mut self.machines[index];
        let Some(own) = machine.disk.holding.claim.clone().filter(|_| machine.is_running) else { return };
        let is_before_update = |snapshot: &&Snapshot| {
            snapshot.claim.dataset == own.dataset && snapshot.claim.position == own.position
        };
        let Some(data) = machine.disk.snapshots.iter().find(is_before_update).map(|snapshot| snapshot.data)
        else {
            return;
        };
        machine.stop();
        self.checker.accounted_for.insert(machine.disk.directory.data);
        machine.disk.directory.data = data;
        self.record(index, own.restored(Some(own.position)), None);
    }
}
