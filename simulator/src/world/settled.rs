//! Decides whether every machine knows how the releases ended, and runs what it should.

use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::record::Ending;

use super::World;
use crate::fleet::Release;
use crate::machine::Machine;

impl World {
    pub(super) fn goal(&self) -> &Release {
        &self.releases[self.scenario.goal.release()]
    }

    /// How the goal's release ended, as far as any honest machine knows.
    pub(super) fn ending(&self) -> Option<Ending> {
        self.ending_of(self.goal())
    }

    pub(super) fn ending_of(&self, release: &Release) -> Option<Ending> {
        self.known_ending(release).or_else(|| self.is_superseded(release).then_some(Ending::Superseded))
    }

    /// Whether it has ended because later releases for parts of the fleet have taken all its members.
    pub(super) fn is_superseded(&self, release: &Release) -> bool {
        self.has_audiences(release) && self.has_lost_its_members(release)
    }

    /// Done or stopped.
    pub(super) fn known_ending(&self, release: &Release) -> Option<Ending> {
        let mut known = (0..self.scenario.nodes)
            .filter(|node| self.must_settle(*node))
            .filter_map(|node| self.endings.get(&(node, release.rollout)));
        let first = *known.next()?;
        Some(if known.any(|e| *e == Ending::Stopped) { Ending::Stopped } else { first })
    }

    /// The releases that ran everywhere when the run began.
    pub(super) fn installed(&self) -> Vec<&Release> {
        let first = self.releases.first().filter(|_| self.scenario.installed);
        first.into_iter().chain(self.releases.iter().skip(1).filter(|one| one.spec.installed)).collect()
    }

    /// The goal's release, the other parts of its bundle, and the releases with an expected ending or among audiences.
    fn judged(&self) -> impl Iterator<Item = &Release> {
        let goal = self.goal();
        let others = self.releases.iter().filter(move |one| {
            let has_rivals =
                one.spec.signed && self.narrator.publisher(one.rollout).is_some() && self.has_audiences(one);
            one.rollout != goal.rollout
                && (one.spec.expect.is_some() || one.is_bundled_with(goal) || has_rivals)
        });
        std::iter::once(goal).chain(others)
    }

    /// What every machine should run after this ending.
    fn expected<'a>(&'a self, release: &'a Release, ending: Ending) -> Option<&'a Release> {
        if ending == Ending::Done {
            return Some(release);
        }
        let is_same_component = |other: &&Release| other.spec.component == release.spec.component;
        let before = if release.spec.component == self.fleet.component {
            self.scenario.installed.then(|| &self.releases[self.scenario.back_to])?
        } else {
            self.installed().into_iter().find(is_same_component)?
        };
        // A release that this one superseded may resume when this one is stopped, unless it weighs evidence.
        let done = |other: &&Release| {
            let mut those = (0..self.scenario.nodes).filter(|node| self.must_settle(*node));
            those.any(|node| self.endings.get(&(node, other.rollout)) == Some(&Ending::Done))
        };
        let others =
            self.releases.iter().filter(is_same_component).filter(|one| one.rollout != release.rollout);
        Some(
            others
                .filter(|one| one.order > before.order)
                .filter(done)
                .max_by_key(|one| one.order)
                .unwrap_or(before),
        )
    }

    /// Machines that must settle but are off, run the wrong tree or do not know the ending.
    pub(super) fn unsettled(&self, release: &Release) -> Vec<u32> {
        match self.ending_of(release) {
            Some(ending) => self.unsettled_for(release, ending).collect(),
            None => (0..self.scenario.nodes).collect(),
        }
    }

    pub(super) fn is_settled(&self, release: &Release) -> bool {
        self.ending_of(release).is_some_and(|ending| self.unsettled_for(release, ending).next().is_none())
    }

    /// The releases that the run still waits for.
    pub(super) fn outstanding(&self) -> impl Iterator<Item = &Release> {
        let judged = self.judged().filter(|release| !self.is_settled(release));
        let superseded = std::iter::once_with(|| self.superseded_in_progress()).flatten();
        judged.chain(self.others_in_progress()).chain(superseded)
    }

    /// Releases of other components that have not ended on some machine that knows them.
    fn others_in_progress(&self) -> impl Iterator<Item = &Release> {
        let in_progress = move |machine: &Machine, release: &Release| {
            // An operator may have promoted it while machines were trying it.
            self.checkers.is_on_trial(machine.index, release.rollout)
                || machine.progress(release.rollout).is_some()
                    && !self.endings.contains_key(&(machine.index, release.rollout))
        };
        let machines = move || self.machines.iter().filter(|one| one.is_on() && self.must_settle(one.index));
        let others = self.releases.iter().filter(|release| release.spec.component != self.fleet.component);
        others.filter(move |other| machines().any(|machine| in_progress(machine, other)))
    }

    /// If the goal's release was stopped, one that it superseded and that is still in progress.
    pub(super) fn superseded_in_progress(&self) -> Option<&Release> {
        let goal = self.goal();
        let older = |one: &&Release| one.spec.component == goal.spec.component && one.order < goal.order;
        let has_members = |one: &&Release| !self.has_audiences(one) || !self.has_lost_its_members(one);
        let in_progress = |release: &Release| {
            self.machines.iter().filter(|machine| self.must_settle(machine.index)).any(|machine| {
                machine.progress(release.rollout).is_some()
                    && !self.endings.contains_key(&(machine.index, release.rollout))
            })
        };
        self.ending().filter(|ending| *ending == Ending::Stopped)?;
        self.releases.iter().skip(1).filter(older).filter(has_members).find(|release| in_progress(release))
    }

    /// Machines whose state does not match this ending.
    fn unsettled_for<'a>(&'a self, release: &'a Release, ending: Ending) -> impl Iterator<Item = u32> + 'a {
        let wanted = self.expected(release, ending);
        let standing = self.has_audiences(release).then(|| self.standing_of(release));
        self.machines
            .iter()
            .filter(|machine| !machine.awaits_power_on && self.must_settle(machine.index))
            .filter(move |machine| {
                if let Some(standing) = &standing {
                    return !self.is_settled_with_audiences(machine, release, ending, standing);
                }
                let knows = self.endings.get(&(machine.index, release.rollout)) == Some(&ending);
                !machine.is_on()
                    || !knows
                    || (release.spec.replicas.is_none()
                        && active(machine, release) != wanted.map(|wanted| wanted.tree)
                        && !self.failed_locally(machine, release, ending)
                        && !self.has_nothing_older(machine, release, ending)
                        && !self.stays_in_spite_of_recall(machine, release)
                        && !wanted.is_some_and(|wanted| self.stays_behind(machine, wanted)))
            })
            .map(|machine| machine.index)
    }

    /// Whether a lasting pin, or an earlier part of its bundle that the machine lacks, keeps a release from it.
    pub(super) fn stays_behind(&self, machine: &Machine, release: &Release) -> bool {
        let lacks = |part: &Release| active(machine, part) != Some(part.tree);
        let mut earlier = self.releases.iter().take_while(|part| part.rollout != release.rollout);
        let is_kept = self.lasting_pins(release).any(|pin| self.is_under(pin, machine.index))
            || earlier.any(|part| part.is_bundled_with(release) && lacks(part));
        is_kept
            && active(machine, release)
                .is_none_or(|tree| self.is_valid_fallback(machine.index, release, tree))
    }

    /// Whether the release completed but failed on this machine, which correctly reverted.
    fn failed_locally(&self, machine: &Machine, release: &Release, ending: Ending) -> bool {
        let active = active(machine, release);
        ending == Ending::Done
            && (active == self.expected(release, Ending::Stopped).map(|before| before.tree)
                || active.is_some_and(|tree| self.is_valid_fallback(machine.index, release, tree)))
            && machine.progress(release.rollout).is_some_and(|progress| {
                // Its next try may wait for a window or a pin.
                let waits = progress.stage == Stage::Staged
                    && self.failed.contains(&(machine.index, release.rollout));
                progress.stage == Stage::Failed || waits
            })
    }

    /// Whether `tree` belongs to an older release that the machine does not know to be stopped, even one that was
    /// superseded before it completed.
    pub(super) fn is_valid_fallback(&self, node: u32, of: &Release, tree: Digest) -> bool {
        let stopped =
            |release: &Release| self.endings.get(&(node, release.rollout)) == Some(&Ending::Stopped);
        let mut older = self.releases.iter().filter(|release| release.order < of.order);
        older.any(|release| release.tree == tree && !stopped(release))
    }

    /// Whether a machine stays on a stopped release because it has nothing to revert to.
    fn has_nothing_older(&self, machine: &Machine, release: &Release, ending: Ending) -> bool {
        ending == Ending::Stopped
            && self.expected(release, ending).is_none()
            && machine.progress(release.rollout).is_some_and(|progress| progress.stage == Stage::Stuck)
    }

    /// The number of machines that reverted from the goal's release although it completed.
    pub(super) fn left_behind(&self) -> usize {
        let Some(ending) = self.ending() else { return 0 };
        self.machines.iter().filter(|machine| self.failed_locally(machine, self.goal(), ending)).count()
    }
}

/// What the machine runs of the release's component.
pub(super) fn active(machine: &Machine, release: &Release) -> Option<Digest> {
    machine.slots.get(&release.spec.component).and_then(|slots| slots.active)
}
