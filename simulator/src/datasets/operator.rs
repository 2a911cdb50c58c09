//! What an operator does to the database: moves, replacements, restores, removals and remedies.

use groundswell_protocol::state::Claim;
use groundswell_protocol::state::ownership::{Obstacle, Origin};

use super::machine::{Directory, Snapshot};
use super::{MACHINES, World};

/// The next step of a command that is under way.
pub(super) enum Task {
    None,
    Fetch { source: usize, target: usize, snapshot: Snapshot },
    Place { target: usize },
    Replace { owner: usize },
}

impl World {
    /// This is called each second.
    pub(super) fn operate(&mut self) {
        if !self.draw.chance(200) {
            return;
        }
        // A move that ends early leaves its source stopped, and `look_after` starts that again.
        let fails = self.is_faulty() && self.draw.chance(200);
        match std::mem::replace(&mut self.task, Task::None) {
            Task::Fetch { source, target, snapshot } => {
                if !fails && self.is_in_reach(source) && self.can_take_data(target) {
                    self.put_data(target, Some(&snapshot));
                    self.task = Task::Place { target };
                }
            }
            Task::Place { target } if !fails => self.place(Some(target)),
            Task::Place { .. } => {}
            Task::Replace { owner } => self.replace(owner),
            Task::None if self.is_faulty() && self.draw.chance(200) => self.begin_command(),
            Task::None if self.draw.chance(400) => self.look_after(),
            Task::None => {}
        }
    }

    pub(super) fn is_in_reach(&self, index: usize) -> bool {
        self.view.members[index] && self.is_on(index) && !self.is_cut_off(index)
    }

    /// A command that would write to a full disk fails, and changes nothing.
    fn can_take_data(&self, index: usize) -> bool {
        self.is_in_reach(index) && !self.is_full(index)
    }

    fn begin_command(&mut self) {
        let home = self.home;
        match self.draw.below(14) {
            0..=3 => self.begin_move(),
            4 => self.restore_in_place(home),
            5 => self.place(None),
            6 | 7 => self.admit(),
            8 if self.may_shrink() => self.retire_several(),
            8 => {}
            _ if !self.has_data_faults => {}
            9 | 10 if self.may_shrink() => self.lose_owner(),
            11 if self.draw.chance(300) => self.purge(),
            11 => self.import(),
            // A lost directive, or a rollback, puts the placement back.
            _ => {
                let earlier = self.draw.index(MACHINES);
                if self.view.members[earlier] {
                    self.place(Some(earlier));
                }
            }
        }
    }

    /// Retired machines do not come back, so without this most fleets would end as one machine.
    fn may_shrink(&mut self) -> bool {
        self.view.witnesses().len() > 3 || self.draw.chance(150)
    }

    /// Deploys the database again, starts it again, or applies a remedy.
    fn look_after(&mut self) {
        let home = self.home;
        if self.view.placed.is_none() {
            self.place(Some(home));
        }
        if !self.can_take_data(home) {
            return;
        }
        self.machines[home].disk.is_stopped = false;
        match self.machines[home].held {
            None | Some(Obstacle::Retired) => {}
            Some(Obstacle::Missing) if self.machines[home].unmounted.is_some() && self.draw.chance(700) => {
                self.mount_again(home);
            }
            Some(_) => self.restore_or_accept(home),
        }
    }

    fn restore_or_accept(&mut self, index: usize) {
        match self.newest_copy() {
            Some(copy) if self.draw.chance(750) => self.put_data(index, Some(&copy)),
            _ => self.start_as_is(index),
        }
    }

    fn newest_copy(&self) -> Option<Snapshot> {
        let disks =
            (0..MACHINES).filter(|index| self.is_in_reach(*index)).map(|index| &self.machines[index].disk);
        let points = disks.flat_map(|disk| disk.snapshots.iter().chain(&disk.copies));
        points.max_by_key(|point| point.claim.position).cloned()
    }

    fn other_in_reach(&mut self) -> Option<usize> {
        let others =
            Vec::from_iter((0..MACHINES).filter(|index| *index != self.home && self.can_take_data(*index)));
        others.get(self.draw.index(others.len())).copied()
    }

    fn place(&mut self, placed: Option<usize>) {
        self.view.placement += 1;
        self.view.placed = placed;
        self.home = placed.unwrap_or(self.home);
    }

    fn begin_move(&mut self) {
        let source = self.home;
        if self.view.placed.is_none() || !self.is_in_reach(source) || !self.machines[source].is_running {
            return;
        }
        let Some(target) = self.other_in_reach() else { return };
        self.adopt_view(source, self.view);
        self.machines[source].stop();
        self.machines[source].disk.is_stopped = true;
        if let Some(snapshot) = self.take_snapshot(source) {
            self.task = Task::Fetch { source, target, snapshot };
        }
    }

    fn restore_in_place(&mut self, index: usize) {
        let snapshots = &self.machines[index].disk.snapshots;
        let Some(snapshot) = snapshots.get(self.draw.index(snapshots.len())).cloned() else { return };
        if self.can_take_data(index) && self.machines[index].is_running {
            self.put_data(index, Some(&snapshot));
        }
    }

    fn import(&mut self) {
        let index = self.draw.index(MACHINES);
        if self.can_take_data(index) {
            self.put_data(index, None);
        }
    }

    /// Restores a snapshot, or else imports an archive. What was there is set aside.
    fn put_data(&mut self, index: usize, snapshot: Option<&Snapshot>) {
        self.adopt_view(index, self.view);
        self.machines[index].stop();
        self.ask_at_once(index);
        let origin = snapshot.map_or(Origin::Here, |snapshot| {
            let claim = &snapshot.claim;
            Origin::Copy { owner: claim.owner, stamp: Some((claim.dataset, claim.position)) }
        });
        let consent = self.consult(index, |situation| situation.consent_to(origin));

        let disk = &mut self.machines[index].disk;
        self.checker.accounted_for.insert(disk.directory.data);
        disk.directory =
            Directory { data: snapshot.map(|snapshot| snapshot.data).unwrap_or_default(), mark: None };
        disk.write_mark(self.draw.draw());
        disk.holding.consent = Some(consent);
        self.checker.note_consent(disk, snapshot.map(|snapshot| snapshot.fact));
    }

    fn start_as_is(&mut self, index: usize) {
        self.adopt_view(index, self.view);
        self.machines[index].stop();
        let inquiry = self.checker.begin_inquiry(&self.machines, index);
        let inquiry = self.ask_at_once(index).then_some(&inquiry);
        let claim =
            self.consult(index, |situation| situation.claim_under(situation.consent_to(Origin::Here)));

        self.checker.note_consent(&mut self.machines[index].disk, None);
        if let Some(inquiry) = inquiry {
            self.checker.check_no_second_dataset(index, &claim, inquiry);
        }
        self.record(index, claim, inquiry);
    }

    fn lose_owner(&mut self) {
        let owner = self.home;
        if self.other_in_reach().is_none() {
            return;
        }
        if self.draw.chance(400) {
            self.cut_power(owner, 150);
        } else {
            self.machines[owner].cut_until_s = self.now_s + self.draw.between(20, 150);
        }
        self.task = Task::Replace { owner };
    }

    fn replace(&mut self, owner: usize) {
        let Some(target) = self.other_in_reach() else { return };
        self.restore_or_accept(target);
        self.view.census += 1;
        self.view.members[owner] = false;
        self.place(Some(target));
        if !self.is_on(owner) && self.draw.chance(500) {
            self.machines[owner].off_until_s = u64::MAX;
        }
    }

    fn purge(&mut self) {
        let home = self.home;
        if !self.can_take_data(home) || !self.machines[home].is_running {
            return;
        }
        let Some(own) = self.machines[home].disk.holding.claim.clone() else { return };
        self.place(None);
        self.adopt_view(home, self.view);
        self.machines[home].stop();

        let disk = &mut self.machines[home].disk;
        self.checker.accounted_for.insert(disk.directory.data);
        disk.directory = Directory::default();
        disk.snapshots.clear();
        self.record(home, Claim { is_purged: true, ..own.advanced() }, None);
        self.machines[home].disk.directory.mark = None;
    }

    fn admit(&mut self) {
        let is_new = |index: &usize| !self.has_joined[*index];
        let mut admitted = Vec::from_iter((0..MACHINES).filter(is_new));
        self.draw.shuffle(&mut admitted);
        admitted.truncate(1 + self.draw.index(3));
        if admitted.is_empty() {
            return;
        }
        self.view.census += 1;
        for index in &admitted {
            self.view.members[*index] = true;
        }
        for index in admitted {
            self.has_joined[index] = true;
            self.machines[index].off_until_s = 0;
            self.machines[index].disk.view = self.view;
        }
    }

    fn retire_several(&mut self) {
        self.view.census += 1;
        for _ in 0..self.draw.between(1, 3) {
            let index = self.draw.index(MACHINES);
            if index != self.home {
                self.view.members[index] = false;
            }
        }
    }
}
