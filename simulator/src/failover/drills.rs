//! Checks L10 and L13 once the faults are over: the service comes back, and moves only when it must.

use groundswell_protocol::failover::PLANNED_ABSENCE;
use groundswell_protocol::time::Span;

use super::World;
use crate::checkers::Property::{self, L10, L13};

/// It outlasts every fault, a planned absence, and the cool-down after a takeover.
const RECOVERY: Span = Span::seconds(660);
/// How much longer than `after` a takeover may take.
const TAKEOVER_MAX: Span = Span::seconds(30);
/// It outlasts every copy, so that no standby stays ready.
const FULL_S: u64 = 150;
/// Enough for a snapshot, its transfer, and the record that says so.
const READY_AGAIN: Span = Span::seconds(40);
/// How long a successor that has crashed may need for its lease, once it is back.
const RESTART_MAX: Span = Span::seconds(10);

/// The property that a drill has found violated, and how.
type Failure = (Property, &'static str);

impl World {
    pub(super) fn run_drills(&mut self) {
        if let Err((property, what)) = self.try_drills() {
            self.checker.report(self.now, property, what.to_owned());
        }
    }

    fn try_drills(&mut self) -> Result<(), Failure> {
        self.run_for(RECOVERY);
        if self.writer().is_none() && self.needs_operator() {
            let heir = self.machines.iter().position(|machine| machine.node == self.documents.environment[0]);
            self.move_to(heir.expect("BUG: the environment has machines"));
        }
        self.run_for(RECOVERY);
        let owner = self.writer().ok_or((L10, "the service is down after all faults have ended"))?;

        self.lose_unrelated_machines(owner)?;
        self.run_with_full_disks(owner)?;
        self.reboot(owner, self.now + PLANNED_ABSENCE);
        self.run_for(Span(PLANNED_ABSENCE.0 + 40_000));
        if self.writer() != Some(owner) {
            return Err((L10, "the service is not back on its machine after a reboot"));
        }
        self.lose_owner(owner)
    }

    /// Whether the machine that is to run the service has left, or has lost its data or most of its grantors.
    fn needs_operator(&mut self) -> bool {
        for machine in &mut self.machines {
            if machine.is_awake(self.now)
                && machine.drive(self.now, |participant, situation| participant.needs_operator(situation))
            {
                return true;
            }
        }
        let members =
            || self.machines.iter().filter(|machine| self.documents.members.contains(&machine.node));
        let records = members().filter_map(|machine| machine.participant.record());
        let home = match records.max_by_key(|record| (record.term, record.version)) {
            Some(record) if record.overrides(&self.documents.binding) => record.owner.node,
            _ => self.documents.home,
        };
        !members().any(|machine| machine.node == home && machine.data.is_some())
    }

    fn lose_unrelated_machines(&mut self, owner: usize) -> Result<(), Failure> {
        let mut side = Vec::from_iter(
            (0..self.machines.len()).filter(|index| self.machines[*index].participant.is_standby()),
        );
        side.push(owner);
        self.isolate(&side, self.now + Span::seconds(90));
        self.watch_writer(owner, 100, (L10, "the service has stopped, although all its standbys answer"))
    }

    fn run_with_full_disks(&mut self, owner: usize) -> Result<(), Failure> {
        self.fill_disks(|index| index != owner, self.now + Span::seconds(FULL_S));
        self.watch_writer(
            owner,
            FULL_S,
            (L13, "the service has stopped, although only the other machines' disks are full"),
        )?;
        self.run_for(READY_AGAIN);
        if self.machines[owner].participant.record().is_none_or(|record| record.ready.is_empty()) {
            return Err((L13, "no standby is ready, although the disks have room again"));
        }
        Ok(())
    }

    fn watch_writer(&mut self, index: usize, seconds: u64, failure: Failure) -> Result<(), Failure> {
        for _ in 0..seconds {
            self.run_for(Span::seconds(1));
            if self.writer() != Some(index) {
                return Err(failure);
            }
        }
        Ok(())
    }

    fn await_successor(&mut self, owner: usize, limit: Span) -> Option<usize> {
        let end = self.now + limit;
        while self.now < end {
            self.step();
            if let Some(writer) = self.writer().filter(|writer| *writer != owner) {
                return Some(writer);
            }
        }
        None
    }

    fn lose_owner(&mut self, owner: usize) -> Result<(), Failure> {
        let mut limit = Span(self.documents.terms.after.0 + TAKEOVER_MAX.0);
        let until = self.now + RECOVERY;
        match self.draw.below(4) {
            0 => self.machines[owner].cut_power(until),
            1 => {
                for other in 0..self.machines.len() {
                    self.cuts.insert((other, owner), until);
                }
            }
            2 => {
                self.machines[owner].full_until = until;
                limit.0 += self.documents.terms.lose_at_most.0;
            }
            _ => {
                self.reboot(owner, until);
                limit.0 += PLANNED_ABSENCE.0;
            }
        }
        let mut failure = (L10, "no standby has taken over");
        if self.draw.chance(300) {
            let standbys =
                Vec::from_iter(self.machines.iter().map(|machine| machine.participant.is_standby()));
            self.fill_disks(|index| index != owner && !standbys[index], until);
            failure = (L13, "no standby has taken over, while the other grantors' disks are full");
        }
        let successor = self.await_successor(owner, limit).ok_or(failure)?;

        let back_at = self.now + Span::seconds(self.draw.between(1, 15));
        self.crash_somehow(successor, back_at);
        self.run_for(Span(back_at.since(self.now).0 + RESTART_MAX.0));
        self.watch_writer(
            successor,
            30,
            (L10, "the service is not back after a crash just after its takeover"),
        )?;
        self.run_for(RECOVERY);
        if self.writer() != Some(successor) {
            return Err((L10, "the service has left its new owner when the former one returned"));
        }
        Ok(())
    }
}
