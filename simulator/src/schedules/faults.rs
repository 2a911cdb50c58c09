//! What happens to the machines while the task is scheduled.

use groundswell_protocol::lease::scheduled::{Ledger, Scheduler};
use groundswell_protocol::time::{Span, Time};

use super::{MACHINES, World, node};

const JUMPS_S: [i64; 7] = [0, 20, -20, 100, -100, 86_400, -3_600];

impl World {
    /// This is called each second.
    pub(super) fn draw_fault(&mut self) {
        if !self.draw.chance(40) {
            return;
        }
        let until = self.now + Span::seconds(self.draw.between(1, 120));
        let runner = self.machines.iter().position(|machine| machine.job.is_some());
        let victim = match runner {
            Some(runner) if self.draw.chance(500) => runner,
            _ => self.draw.index(MACHINES),
        };
        let jump = if self.clocks_jump { JUMPS_S[self.draw.index(JUMPS_S.len())] } else { 0 };
        match self.draw.below(9) {
            0 | 1 => self.cut_power(victim, until),
            2 => self.machines[victim].silent_until = until.max(self.machines[victim].silent_until),
            3 | 4 => self.machines[victim].cut_until = until,
            5 => self.machines[victim].full_until = until,
            6 => self.change_census(victim),
            7 => self.machines[victim].clock_ahead_s = jump,
            _ => {
                for machine in &mut self.machines {
                    machine.clock_ahead_s = jump;
                }
            }
        }
    }

    fn cut_power(&mut self, index: usize, until: Time) {
        let machine = &mut self.machines[index];
        machine.job = None;
        machine.silent_until = until;
        machine.scheduler = Scheduler::new(node(index), self.draw.draw());
        machine.ledger = Ledger::restore(until, machine.disk.clone());
    }

    /// Admits several machines at once. When all are there, it retires one.
    fn change_census(&mut self, victim: usize) {
        let grantors = &mut self.newest_grantors;
        let size = grantors.members.len();
        grantors.census += 1;
        if !grantors.members.contains(&node(MACHINES - 1)) {
            grantors.members = (0..MACHINES.min(size + 2 + self.draw.index(3))).map(node).collect();
        } else if size == MACHINES && victim != 0 {
            // The first machine may be the only grantor so far, and S20 assumes that no majority is retired.
            grantors.members.remove(victim);
        }
    }
}
