//! What happens to the machines, their disks and their clocks.

use super::machine::Disk;
use super::{MACHINES, World};

const JUMPS_S: [i64; 6] = [0, 100, 7_200, -7_200, 30 * 86_400, -400 * 86_400];

impl World {
    /// This is called each second.
    pub(super) fn draw_fault(&mut self) {
        if !self.draw.chance(45) {
            return;
        }
        let victim = if self.draw.chance(500) { self.home } else { self.draw.index(MACHINES) };
        if !self.is_on(victim) {
            return;
        }
        let lasts_s = self.draw.between(1, 120);
        match self.draw.below(20) {
            0..=2 => self.cut_power(victim, lasts_s / 2),
            3 | 4 => self.machines[victim].cut_until_s = self.now_s + lasts_s,
            5 => self.split(lasts_s),
            6 | 7 => self.machines[victim].clock_ahead_s = JUMPS_S[self.draw.index(JUMPS_S.len())],
            8 => self.roll_back(victim),
            9 | 10 => self.fill_disk(victim, lasts_s),
            _ if !self.has_data_faults => {}
            11..=13 => self.machines[victim].image = Some(self.machines[victim].disk.clone()),
            14 => self.unmount(victim),
            15 => self.replace_disk(victim, Disk::new(self.machines[victim].disk.view)),
            16 => self.restore_directory(victim),
            17 => {
                if let Some(image) = self.machines[victim].image.clone() {
                    self.replace_disk(victim, image);
                }
            }
            18 => self.clone_owner(victim),
            _ => self.mount_again(victim),
        }
    }

    /// Called when a machine has recorded a takeover, and again when its service first runs.
    pub(super) fn disturb_successor(&mut self, index: usize) {
        if !self.is_faulty() || !self.draw.chance(250) {
            return;
        }
        let lasts_s = self.draw.between(1, 60);
        match self.draw.below(3) {
            // The service crashes, or the agent does. The next start asks the witnesses again.
            0 => self.machines[index].stop(),
            1 => self.cut_power(index, lasts_s),
            _ => self.fill_disk(index, lasts_s),
        }
    }

    fn fill_disk(&mut self, index: usize, lasts_s: u64) {
        if self.is_full(index) {
            return;
        }
        let machine = &mut self.machines[index];
        machine.full_until_s = self.now_s + lasts_s;
        machine.saved_ledger = machine.disk.ledger.clone();
    }

    pub(super) fn cut_power(&mut self, index: usize, lasts_s: u64) {
        if self.is_full(index) {
            self.forget_unsaved_claims(index);
        }
        let machine = &mut self.machines[index];
        machine.stop();
        machine.off_until_s = machine.off_until_s.max(self.now_s + lasts_s);
    }

    /// To the fleet, that is as if the witness had lost its disk.
    fn forget_unsaved_claims(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        if !machine.disk.ledger.entries().eq(machine.saved_ledger.entries()) {
            machine.disk.ledger = machine.saved_ledger.clone();
            self.checker.note_lost_disk(index);
        }
    }

    fn split(&mut self, lasts_s: u64) {
        for machine in &mut self.machines {
            if self.draw.chance(400) {
                machine.cut_until_s = self.now_s + lasts_s;
            }
        }
    }

    /// Boots a machine with a fault that may cost what is in its directory.
    fn boot_damaged(&mut self, index: usize) {
        self.checker.accounted_for.insert(self.machines[index].disk.directory.data);
        self.cut_power(index, 5);
    }

    fn unmount(&mut self, index: usize) {
        self.boot_damaged(index);
        let machine = &mut self.machines[index];
        machine.unmounted = Some(std::mem::take(&mut machine.disk.directory));
    }

    pub(super) fn mount_again(&mut self, index: usize) {
        if let Some(directory) = self.machines[index].unmounted.take() {
            self.boot_damaged(index);
            self.machines[index].disk.directory = directory;
        }
    }

    fn restore_directory(&mut self, index: usize) {
        if let Some(directory) = self.machines[index].image.as_ref().map(|image| image.directory) {
            self.boot_damaged(index);
            self.machines[index].disk.directory = directory;
        }
    }

    fn clone_owner(&mut self, index: usize) {
        if index != self.home {
            let view = self.machines[index].disk.view;
            self.replace_disk(index, Disk { view, ..self.machines[self.home].disk.clone() });
        }
    }

    /// The machine keeps its key. Half of the time its data is on a disk of its own, which a reinstall leaves alone.
    fn replace_disk(&mut self, index: usize, mut disk: Disk) {
        self.boot_damaged(index);
        self.checker.note_lost_disk(index);
        if disk.mark.is_none() && self.draw.chance(500) {
            disk.directory = self.machines[index].disk.directory;
        }
        self.machines[index].disk = disk;
        self.machines[index].full_until_s = 0;
    }
}
