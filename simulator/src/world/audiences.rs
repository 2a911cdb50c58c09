//! L1 where releases have audiences: each machine ends on the highest done release that is for it, and the fleet keeps
//! every done release that a machine needs, or would if it joined.

use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::record::Ending;

use super::World;
use super::settled::active;
use crate::fleet::Release;
use crate::machine::Machine;
use crate::scenario::Group;

/// Where a release stands among those of its component. Finding that out visits every machine, so it is done once for all.
pub(super) struct Standing<'a> {
    done: Vec<&'a Release>,
    /// Whether it still matters to a machine of the fleet, or to one that joins with labels that nobody has.
    is_kept: bool,
}

/// Which of a component's `done` releases a machine with these labels should run.
fn target_of<'a>(done: &[&'a Release], labels: &Group) -> Option<&'a Release> {
    done.iter()
        .copied()
        .filter(|release| labels.is_in(&release.spec.select) && !is_confined(release, done))
        .max_by_key(|release| release.order)
}

fn is_confined(release: &Release, done: &[&Release]) -> bool {
    done.iter().any(|later| later.confines(release))
}

fn is_passed_over(release: &Release, done: &[&Release], labels: &Group) -> bool {
    !labels.is_in(&release.spec.select)
        || is_confined(release, done)
        || target_of(done, labels).is_some_and(|target| target.order > release.order)
}

impl World {
    /// Whether some release of the same component is not for everybody.
    pub(super) fn has_audiences(&self, release: &Release) -> bool {
        self.of_component(release).any(|other| !other.spec.select.is_everybody())
    }

    fn of_component<'a>(&'a self, release: &'a Release) -> impl Iterator<Item = &'a Release> {
        self.releases.iter().filter(|other| other.spec.component == release.spec.component)
    }

    pub(super) fn standing_of<'a>(&'a self, release: &'a Release) -> Standing<'a> {
        let installed = self.installed();
        let is_done = |other: &&Release| {
            self.known_ending(other) == Some(Ending::Done)
                || installed.iter().any(|first| first.rollout == other.rollout)
        };
        let done: Vec<&Release> = self.of_component(release).filter(is_done).collect();
        let [zone, ring, class] = ["new"; 3].map(str::to_owned);
        let newcomer = Group { zone, ring, class, ..Group::default_for(0) };
        let is_kept =
            self.fleet.labels.iter().chain([&newcomer]).any(|labels| !is_passed_over(release, &done, labels));
        Standing { done, is_kept }
    }

    /// Whether later releases are done for all its members.
    pub(super) fn has_lost_its_members(&self, release: &Release) -> bool {
        let done = self.standing_of(release).done;
        let mut members = release.roster.members.iter().filter_map(|node| self.fleet.index_of(*node));
        members.all(|member| is_passed_over(release, &done, &self.fleet.labels[member as usize]))
    }

    pub(super) fn is_settled_with_audiences(
        &self,
        machine: &Machine,
        release: &Release,
        ending: Ending,
        standing: &Standing<'_>,
    ) -> bool {
        let knows = self.endings.get(&(machine.index, release.rollout)) == Some(&ending)
            && (ending != Ending::Done || machine.progress(release.rollout).is_some());
        let must_know = ending != Ending::Superseded && standing.is_kept;
        let runs = active(machine, release);
        let stage = |of: &Release| machine.progress(of.rollout).map(|progress| progress.stage);
        let labels = &self.fleet.labels[machine.index as usize];
        let is_right = match target_of(&standing.done, labels) {
            // Another release's own check covers the rest.
            _ if !labels.is_in(&release.spec.select) => runs != Some(release.tree),
            // L7 says which machines run it.
            Some(target) if target.spec.replicas.is_some() => true,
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
