//! L11: an environment that has voters needs no machine of another.
//!
//! L1 and L7 demand progress wherever a quorum is in reach, and excuse the rest. This check takes that excuse away while
//! all of an environment's own machines are on.

use groundswell_protocol::committee::Committee;

use super::World;
use crate::checkers::Property;
use crate::fleet::Release;

impl World {
    /// Returns all machines if the release's audience names no ring.
    pub(super) fn machines_in_rings_of<'a>(&'a self, release: &'a Release) -> impl Iterator<Item = u32> + 'a {
        let rings = &release.spec.select.rings;
        (0..self.scenario.nodes)
            .filter(move |node| rings.is_empty() || rings.contains(&self.fleet.labels[*node as usize].ring))
    }

    /// Whether the release's environments have voters of their own, and all their machines are on.
    pub(super) fn has_own_voters_on(&self, release: &Release) -> bool {
        let is_on = |node: u32| self.machines[node as usize].is_on();
        let is_voter = |node: u32| self.fleet.is_enrolled(node) && self.fleet.labels[node as usize].elector;
        self.fleet.has_own_voters()
            && self.machines_in_rings_of(release).all(is_on)
            && self.machines_in_rings_of(release).any(is_voter)
    }

    pub(super) fn check_independence(&mut self) {
        if let Some(what) = self.releases.iter().find_map(|release| self.find_dependence(release)) {
            self.checkers.record_violation(self.now, Property::L11, None, what);
        }
    }

    fn find_dependence(&self, release: &Release) -> Option<String> {
        if !self.has_own_voters_on(release) {
            return None;
        }

        let is_on = |node: u32| self.machines[node as usize].is_on();
        let rings = &release.spec.select.rings;
        let seats = self.fleet.committee(Committee::SeatGrantors, rings);
        let duties = self.fleet.committee(Committee::DutyGrantors, rings);
        let mut needs = vec![
            ("grantors of seats", &seats, seats.len() / 2 + 1),
            ("grantors of migrations", &duties, duties.len() / 2 + 1),
        ];
        // A jury is drawn from the first census, and stays.
        if self.scenario.own_voters && self.fleet.census_version() == 1 {
            needs.push(("jurors", &release.roster.jury, release.roster.quorum.quorum as usize));
        }
        for (role, members, needed) in needs {
            let on = members
                .iter()
                .filter_map(|node| self.fleet.index_of(*node))
                .filter(|node| is_on(*node))
                .count();
            if on < needed {
                let version = &release.spec.version;
                return Some(format!(
                    "{version} needs {needed} {role} and has {on}, although its environment is on"
                ));
            }
        }
        None
    }
}
