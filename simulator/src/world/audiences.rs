//! L1 where releases have audiences: each machine ends on the highest done release that is for it, and the fleet keeps
//! every done release that a machine needs, or would if it joined.

use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::record::Ending;

use super::World;
use super::settled::active;
use crate::fleet::Release;
use crate::machine::Machine;
use crate::scenario::Group;

impl World {
    /// Whether some release of the same component is not for everybody.
    pub(super) fn has_audiences(&self, release: &Release) -> bool {
        self.of_component(release).any(|other| !other.spec.select.is_everybody())
    }

    fn of_component<'a>(&'a self, release: &'a Release) -> impl Iterator<Item = &'a Release> {
        self.releases.iter().filter(|other| other.spec.component == release.spec.component)
    }

    /// What a machine with these labels should run of the release's component.
    fn target_of<'a>(&'a self, release: &'a Release, labels: &Group) -> Option<&'a Release> {
        let installed = self.installed();
        let is_done = |one: &&Release| {
            self.known_ending(one) == Some(Ending::Done)
                || installed.iter().any(|first| first.rollout == one.rollout)
        };
        let own = self.of_component(release).filter(|one| labels.is_in(&one.spec.select));
        own.filter(is_done).max_by_key(|one| one.order)
    }

    fn is_passed_over(&self, release: &Release, labels: &Group) -> bool {
        !labels.is_in(&release.spec.select)
            || self.target_of(release, labels).is_some_and(|target| target.order > release.order)
    }

    /// Whether later releases are done for all its members.
    pub(super) fn has_lost_its_members(&self, release: &Release) -> bool {
        let mut members = release.roster.members.iter().filter_map(|node| self.fleet.index_of(*node));
        members.all(|member| self.is_passed_over(release, &self.fleet.labels[member as usize]))
    }

    /// Whether it still matters to a machine of the fleet, or to one that joins with labels that nobody has.
    fn is_kept(&self, release: &Release) -> bool {
        let [zone, ring, class] = ["new"; 3].map(str::to_owned);
        let newcomer = Group { zone, ring, class, ..Group::default_for(0) };
        self.fleet.labels.iter().chain([&newcomer]).any(|labels| !self.is_passed_over(release, labels))
    }

    pub(super) fn is_settled_with_audiences(
        &self,
        machine: &Machine,
        release: &Release,
        ending: Ending,
    ) -> bool {
        let knows = self.endings.get(&(machine.index, release.rollout)) == Some(&ending)
            && (ending != Ending::Done || machine.progress(release.rollout).is_some());
        let must_know = ending != Ending::Superseded && self.is_kept(release);
        let runs = active(machine, release);
        let stage = |of: &Release| machine.progress(of.rollout).map(|progress| progress.stage);
        let labels = &self.fleet.labels[machine.index as usize];
        let is_right = match self.target_of(release, labels) {
            // Another release's own check covers the rest.
            _ if !labels.is_in(&release.spec.select) => true,
            Some(target) => {
                runs == Some(target.tree)
                    || self.stays_behind(machine, target)
                    || stage(target) == Some(Stage::Failed)
                        && runs.is_none_or(|tree| self.is_valid_fallback(machine.index, target, tree))
            }
            None => runs.is_none() || self.of_component(release).any(|one| stage(one) == Some(Stage::Stuck)),
        };
        machine.is_on() && (knows || !must_know) && is_right
    }
}
