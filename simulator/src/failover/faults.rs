//! What happens to the machines, and what operators do meanwhile.

use groundswell_protocol::time::{Span, Time};

use super::World;

impl World {
    /// This is called each second.
    pub(super) fn draw_fault(&mut self) {
        if !self.draw.chance(25) {
            return;
        }
        let until = self.now + Span::seconds(self.draw.between(1, 150));
        let other = self.draw.index(self.machines.len());
        let victim = if self.draw.chance(500) {
            self.checker.last_writer
        } else {
            self.draw.index(self.machines.len())
        };
        let machine = &mut self.machines[victim];
        match self.draw.below(17) {
            0 | 1 => machine.cut_power(until),
            2 => machine.kill_agent(until),
            3 => machine.silent_until = machine.silent_until.max(until),
            4 => machine.full_until = until,
            5 => machine.snapshot_at = until,
            6 => self.reboot(victim, until),
            7 | 8 => self.isolate(&[victim], until),
            9 => self.isolate(&[victim, other], until),
            10 => self.cut_at_random(until),
            11 => self.move_to(other),
            12 => {
                machine.reinstall(until, &mut self.draw);
                if self.draw.chance(300) {
                    self.machines[other].reinstall(until, &mut self.draw);
                }
            }
            13 => machine.unwritable_until = until,
            14 => machine.down_until = until,
            15 => self.fill_disks(|index| index != victim, until),
            _ => self.retire(victim),
        }
    }

    /// The former owner comes back just when the winner has told nobody yet.
    pub(super) fn disturb_election(&mut self, winner: usize) {
        if !self.draw.chance(400) {
            return self.disturb_successor(winner);
        }
        self.cuts.clear();
        let until = self.now + Span::seconds(self.draw.between(1, 60));
        self.isolate(&[winner], until);
    }

    /// Called when a machine has won an election, and again at its first write.
    pub(super) fn disturb_successor(&mut self, index: usize) {
        if !self.draw.chance(400) {
            return;
        }
        let until = self.now + Span::seconds(self.draw.between(1, 90));
        if self.draw.chance(250) {
            self.machines[index].full_until = until;
        } else {
            self.crash_somehow(index, until);
        }
    }

    /// The service, the agent or the whole machine is gone until then.
    pub(super) fn crash_somehow(&mut self, index: usize, until: Time) {
        let machine = &mut self.machines[index];
        match self.draw.below(3) {
            0 => machine.down_until = until,
            1 => machine.kill_agent(until),
            _ => machine.cut_power(until),
        }
    }

    pub(super) fn fill_disks(&mut self, is_meant: impl Fn(usize) -> bool, until: Time) {
        for (index, machine) in self.machines.iter_mut().enumerate() {
            if is_meant(index) {
                machine.full_until = until;
            }
        }
    }

    pub(super) fn reboot(&mut self, index: usize, until: Time) {
        if self.machines[index].is_awake(self.now) {
            self.machines[index].is_leaving = true;
            self.tick(index);
        }
        self.machines[index].cut_power(until);
    }

    pub(super) fn isolate(&mut self, side: &[usize], until: Time) {
        for outside in (0..self.machines.len()).filter(|index| !side.contains(index)) {
            for inside in side {
                self.cuts.insert((*inside, outside), until);
                self.cuts.insert((outside, *inside), until);
            }
        }
    }

    /// Cuts single links, each in one direction.
    fn cut_at_random(&mut self, until: Time) {
        let size = self.machines.len();
        for _ in 0..size * size / 3 {
            self.cuts.insert((self.draw.index(size), self.draw.index(size)), until);
        }
    }

    /// The operator does not stop the service first, as if its machine did not answer.
    pub(super) fn move_to(&mut self, index: usize) {
        let target = &mut self.machines[index];
        if !self.documents.environment.contains(&target.node) || target.is_writing(self.now) {
            return;
        }
        target.data = Some(self.now);
        target.is_restored = true;
        let binding = &mut self.documents.binding;
        binding.moved = Some((binding.release, self.now.0));
        self.documents.home = target.node;
    }

    /// The machine is switched off for good.
    fn retire(&mut self, index: usize) {
        let node = self.machines[index].node;
        let documents = &mut self.documents;
        if documents.members.len() <= 3
            || (documents.environment.len() <= 2 && documents.environment.contains(&node))
        {
            return;
        }
        documents.members.retain(|member| *member != node);
        documents.environment.retain(|member| *member != node);
        self.machines[index].cut_power(self.now + Span::seconds(86_400));
    }
}
