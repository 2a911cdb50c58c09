//! Checks L10 once the faults are over: the service comes back, and moves only when it must.

use groundswell_protocol::failover::PLANNED_ABSENCE;
use groundswell_protocol::time::Span;

use super::World;

/// It outlasts every fault, a planned absence, and the cool-down after a takeover.
const RECOVERY: Span = Span::seconds(660);
/// How much longer than `after` a takeover may take.
const TAKEOVER_MAX: Span = Span::seconds(30);

impl World {
    pub(super) fn run_drills(&mut self) {
        if let Err(what) = self.try_drills() {
            self.checker.report("L10", format!("at {:?} {what}", self.now));
        }
    }

    fn try_drills(&mut self) -> Result<(), &'static str> {
        self.run_for(RECOVERY);
        if self.writer().is_none() && self.needs_operator() {
            let heir = self.machines.iter().position(|machine| machine.node == self.documents.environment[0]);
            self.move_to(heir.expect("BUG: the environment has machines"));
        }
        self.run_for(RECOVERY);
        let owner = self.writer().ok_or("the service is down after all faults have ended")?;

        self.lose_unrelated_machines(owner)?;
        self.reboot(owner, self.now + PLANNED_ABSENCE);
        self.run_for(Span(PLANNED_ABSENCE.0 + 40_000));
        if self.writer() != Some(owner) {
            return Err("the service is not back on its machine after a reboot");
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

    fn lose_unrelated_machines(&mut self, owner: usize) -> Result<(), &'static str> {
        let mut side = Vec::from_iter(
            (0..self.machines.len()).filter(|index| self.machines[*index].participant.is_standby()),
        );
        side.push(owner);
        self.isolate(&side, self.now + Span::seconds(90));
        for _ in 0..100 {
            self.run_for(Span::seconds(1));
            if self.writer() != Some(owner) {
                return Err("the service has stopped, although all its standbys answer");
            }
        }
        Ok(())
    }

    fn lose_owner(&mut self, owner: usize) -> Result<(), &'static str> {
        let mut limit = Span(self.documents.terms.after.0 + TAKEOVER_MAX.0);
        let until = self.now + RECOVERY;
        match self.draw.below(3) {
            0 => self.machines[owner].cut_power(until),
            1 => {
                for other in 0..self.machines.len() {
                    self.cuts.insert((other, owner), until);
                }
            }
            _ => {
                self.reboot(owner, until);
                limit.0 += PLANNED_ABSENCE.0;
            }
        }
        self.run_for(limit);
        let successor = self.writer().filter(|writer| *writer != owner).ok_or("no standby has taken over")?;
        self.run_for(RECOVERY);
        if self.writer() != Some(successor) {
            return Err("the service has left its new owner when the former one returned");
        }
        Ok(())
    }
}
