//! The sizes and bounds of the node's tables, for checking that none grows without limit (S7).

use std::collections::{BTreeMap, BTreeSet};

use super::Node;
use super::rollout::Rollout;
use crate::bounds::{
    AUDIENCES_MAX, CENSUSES_MAX, COMPONENTS_MAX, DIRECTIVES_MAX, JURY_MAX, KILLS_MAX, MEMBERS_MAX,
    OFFERS_MAX, PENDING_MAX, PIN_REGISTERS_MAX, POLICIES_MAX, PULLS_MAX, ROLLOUTS_HELD_MAX,
    ROLLOUTS_OF_COMPONENT_MAX, SEQUENCE_LEAD_MAX, SYNCS_MAX, TOMBSTONES_MAX,
};
use crate::placement::grantor::Grantor;
use crate::trust::names::ComponentName;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TableSize {
    pub name: &'static str,
    pub count: usize,
    /// The bound on `count`.
    pub most: usize,
}

impl Node {
    /// Every table that peers can make grow.
    pub fn sizes(&self) -> Vec<TableSize> {
        let size = |name, count, most| TableSize { name, count, most };
        let mut of_component: BTreeMap<&ComponentName, usize> = BTreeMap::new();
        for rollout in self.rollouts.iter() {
            *of_component.entry(&rollout.manifest.component).or_default() += 1;
        }
        let alike = |rollout: &Rollout| {
            let all = self.rollouts.of_component(&rollout.manifest.component);
            all.filter(|other| other.manifest.select == rollout.manifest.select).count()
        };
        let of_audience = self.rollouts.iter().map(alike).max();
        let bound: BTreeSet<&ComponentName> = self.bindings.keys().map(|(component, _)| component).collect();
        let lead = usize::try_from(SEQUENCE_LEAD_MAX).unwrap_or(usize::MAX);
        let members = self.trust.newest_census().map_or(0, |(_, census)| census.members.len());
        let registers = self.registers_max();
        let holders =
            self.placing.active.iter().flat_map(|active| active.grantors()).map(Grantor::machines).max();
        let seen =
            self.rollouts.iter().map(|r| r.view.member_count().saturating_sub(r.roster.members.len())).max();
        vec![
            size("rollouts of an audience", of_audience.unwrap_or(0), ROLLOUTS_HELD_MAX),
            size(
                "rollouts of a component",
                of_component.values().copied().max().unwrap_or(0),
                ROLLOUTS_OF_COMPONENT_MAX + AUDIENCES_MAX + ROLLOUTS_HELD_MAX,
            ),
            size("components with rollouts", of_component.len(), COMPONENTS_MAX),
            size("registers", self.registers.len(), registers),
            size("relays held back", self.relays.len(), registers.saturating_mul(2)),
            size("facts to pass round", self.circle.len(), registers.saturating_mul(2)),
            size("offered documents", self.offers.len(), OFFERS_MAX),
            size("offered facts", self.pulls.len(), PULLS_MAX),
            size("bindings", self.bindings.len(), lead.saturating_mul(bound.len())),
            size("tombstones", self.tombstones.iter().count(), TOMBSTONES_MAX),
            size("policies", self.trust.policy_count(), POLICIES_MAX),
            size("censuses", self.trust.census_ids().len(), self.censuses_max()),
            size("writes under way", self.writes.len(), PENDING_MAX),
            size("syncs", self.syncs.len(), SYNCS_MAX),
            size("members heard from", self.freshness.len(), members),
            size("pins", self.pins.len(), PIN_REGISTERS_MAX.into()),
            size("kills", self.kills.len(), KILLS_MAX.into()),
            size("directives", self.placing.directives.len(), DIRECTIVES_MAX.into()),
            size("holders of seats", holders.unwrap_or(0), MEMBERS_MAX),
            size("leases", self.book.entries.len(), members),
            size("members missing in roll calls", self.roll.len(), members),
            size("links", self.links.len(), MEMBERS_MAX),
            size("nodes seen beyond a rollout's members", seen.unwrap_or(0), 0),
        ]
    }

    /// Writes that the driver has not answered yet.
    pub fn writes_under_way(&self) -> usize {
        self.writes.waiting()
    }

    fn censuses_max(&self) -> usize {
        CENSUSES_MAX + self.rollouts.len() + 1
    }

    /// Bounded because the set of authors is.
    fn registers_max(&self) -> usize {
        let of_rollouts = self.rollouts.with_reserves().map(|rollout| {
            let jury = rollout.roster.jury.len().min(JURY_MAX);
            // Term, open, stop and proposal of each juror; a vote of each member; four commands; the manifest.
            4 * jury + rollout.roster.members.len() + 5
        });
        let members = self.trust.newest_census().map_or(0, |(_, census)| census.members.len());
        // Each member has a beacon that states no version, and one for each version that a rollout needs.
        let later =
            self.rollouts.with_reserves().map(|rollout| rollout.needs).filter(|needs| !needs.is_first());
        let beacons = members * (1 + BTreeSet::from_iter(later).len());
        of_rollouts.sum::<usize>()
            + beacons
            + self.pins.len()
            + self.kills.len()
            + self.placing.directives.len()
            + usize::from(self.trust.inventory_rank() > 0)
            + self.trust.policy_count()
            + self.censuses_max()
    }
}
