//! A rollout's members, rank order and jury, as pure functions of manifest and census.

use std::collections::BTreeSet;
use std::ops::Range;

use super::quorum::Quorum;
use crate::bounds::{
    BAKE_PERIODS, BEACON_QUIET, DIRECT_FLEET_MAX, JURY_BEACONS_PER_SECOND, JURY_MAX, LARGE_PERIOD_MIN,
};
use crate::committee::voters_among;
use crate::digest::Digest;
use crate::facts::RolloutId;
use crate::identity::NodeId;
use crate::mutations::swappable;
use crate::search::NodeIndex;
use crate::time::Span;
use crate::trust::census::{Census, Member};
use crate::trust::manifest::Manifest;
use crate::trust::plan::Plan;
use crate::trust::rings;

/// Members and jurors are sorted by a hash of the rollout's id, which commits to the census. Keys are thus fixed before
/// the order is known, and cannot be chosen to get an early rank or a seat. Rings go before that order.
#[derive(Debug)]
pub struct Roster {
    /// The members, by rank.
    pub members: Vec<NodeId>,
    /// The jurors, by seat; the seats are the order of leadership.
    pub jury: Vec<NodeId>,
    pub quorum: Quorum,
    /// The sizes of the waves; the last is the number of members.
    pub targets: Vec<u32>,
    /// Every voter of the release's environments is a juror, so waves must leave a quorum off trial.
    pub everybody_judges: bool,
    /// The fleet is too large for direct links, so beacons come late and seldom. Members say when they have baked.
    pub is_large: bool,
    /// A rollback in one wave without a bake. Its version has run before, so all may try it together.
    pub(crate) goes_back_at_once: bool,
    /// See [`Plan::whole_waves`].
    pub(crate) has_whole_waves: bool,
    pub(crate) is_upgrade: bool,
    /// Zones have three members on average, enough to compare machines within them.
    pub(crate) has_zones_to_compare: bool,
    /// Some member's zone is not among the plan's `zone_times`.
    pub(crate) has_zones_without_own_time: bool,
    /// Where the ranks of each of the plan's rings end. Without rings, all members are one.
    ring_ends: Vec<u32>,
    /// Where each ring's devices begin, which have its last ranks.
    device_starts: Vec<u32>,
    /// The ranks of the jurors that are members, rising.
    pub(crate) juror_ranks: Vec<u32>,
    /// The ranks of the members that are known to have had clients.
    pub(crate) ranks_with_clients: Vec<u32>,
    /// By rank, as indexes into the census' zones.
    zones: Vec<u16>,
    ranks: NodeIndex,
    seats: NodeIndex,
}

fn order(rollout: RolloutId, purpose: &[u8], node: NodeId) -> Digest {
    Digest::of_parts("groundswell 2026 order", &[&rollout.0.0, purpose, &node.0])
}

/// The ladder of each ring, after the rings before it. Its devices open in one step.
fn targets(plan: &Plan, ring_ends: &[u32], device_starts: &[u32]) -> Vec<u32> {
    let mut targets = Vec::new();
    for ((first, end), devices) in [0].iter().chain(ring_ends).zip(ring_ends).zip(device_starts) {
        if first < devices {
            targets.extend(plan.targets(devices - first).into_iter().map(|target| first + target));
        }
        targets.extend((devices < end).then_some(end));
    }
    if targets.is_empty() { vec![0] } else { targets }
}

impl Roster {
    pub fn draw(rollout: RolloutId, manifest: &Manifest, census: &Census) -> Self {
        let takes_part = |index: usize| !manifest.left_out.contains(index);
        let members = || census.members.iter().enumerate().filter(|(position, _)| takes_part(*position));
        let electors: Vec<&Member> =
            members().map(|(_, member)| member).filter(|member| member.elector).collect();
        let elector_count = electors.len();
        let voters = voters_among(electors, census, &manifest.select.rings);
        let mut jury: Vec<NodeId> = voters.iter().map(|voter| voter.node).collect();
        let everybody_judges = jury.len() <= JURY_MAX;
        // With more electors than a jury has seats, members do not hear each other, however small this jury is.
        let is_unheard = everybody_judges && elector_count > JURY_MAX;
        let is_large = manifest.large_fleet || elector_count > DIRECT_FLEET_MAX || is_unheard;
        let of_bundle =
            |id: Digest| Digest::of_parts("groundswell 2026 bundle", &[&id.0, &manifest.census.0]);
        let seed = manifest.bundle.as_ref().map_or(rollout, |bundle| RolloutId(of_bundle(bundle.id)));
        jury.sort_by_cached_key(|node| order(seed, b"jury", *node));
        jury.truncate(JURY_MAX);
        let seats = NodeIndex::of(&jury);
        let mut ranked: Vec<&Member> = manifest.members(census).collect();
        let plan = &manifest.plan;
        let positions: Vec<usize> =
            census.rings.iter().map(|label| rings::position(&plan.rings, label)).collect();
        let ring = |member: &Member| positions.get(usize::from(member.ring)).copied().unwrap_or(0);
        let is_device = |member: &Member| {
            let is_listed = || census.index_of(&member.node).is_some_and(|at| manifest.devices.contains(at));
            !manifest.devices.is_empty() && !member.elector && is_listed()
        };
        let has_clients = |member: &Member| {
            let is_listed =
                || census.index_of(&member.node).is_some_and(|at| manifest.with_clients.contains(at));
            !manifest.with_clients.is_empty() && is_listed()
        };
        ranked.sort_by_cached_key(|member| {
            let judges_last = !everybody_judges && seats.find(&jury, &member.node).is_some();
            let added = manifest.placement.as_ref().map(|placement| &placement.added);
            let is_added =
                added.is_some_and(|all| census.index_of(&member.node).is_some_and(|at| all.contains(at)));
            let drawn = order(seed, b"wave", member.node);
            (ring(member), is_device(member), !is_added, !has_clients(member), judges_last, drawn)
        });
        let members: Vec<NodeId> = ranked.iter().map(|member| member.node).collect();
        let end =
            |index| u32::try_from(ranked.partition_point(|member| ring(member) <= index)).unwrap_or(u32::MAX);
        let ring_ends: Vec<u32> = (0..plan.rings.len().max(1)).map(end).collect();
        let start =
            |index| ranked.partition_point(|member| (ring(member), is_device(member)) <= (index, false));
        let device_starts: Vec<u32> =
            (0..ring_ends.len()).map(|index| u32::try_from(start(index)).unwrap_or(u32::MAX)).collect();
        let targets = targets(plan, &ring_ends, &device_starts);
        let ranks = NodeIndex::of(&members);
        let mut juror_ranks: Vec<u32> = jury.iter().filter_map(|juror| ranks.find(&members, juror)).collect();
        juror_ranks.sort_unstable();
        let has_own_time = |zone: &u16| {
            let label = census.zones.get(usize::from(*zone));
            plan.schedule.zone_times.iter().any(|(listed, _)| Some(listed) == label)
        };
        let zones: BTreeSet<u16> = ranked.iter().map(|member| member.zone).collect();
        let compared = || ranked.iter().filter(|member| !is_device(member)).map(|member| member.zone);
        Self {
            has_zones_to_compare: compared().count() >= 3 * compared().collect::<BTreeSet<_>>().len(),
            ranks_with_clients: (0..)
                .zip(&ranked)
                .filter(|(_, one)| has_clients(one))
                .map(|(rank, _)| rank)
                .collect(),
            has_zones_without_own_time: !zones.iter().all(has_own_time),
            quorum: Quorum::of(u32::try_from(jury.len()).unwrap_or(u32::MAX)),
            zones: ranked.iter().map(|member| member.zone).collect(),
            ranks,
            members,
            jury,
            seats,
            everybody_judges,
            is_large,
            goes_back_at_once: manifest.is_urgent_rollback()
                && targets.len() == 1 + usize::from(0 < device_starts[0] && device_starts[0] < ring_ends[0]),
            has_whole_waves: plan.whole_waves,
            is_upgrade: manifest.is_upgrade(),
            targets,
            ring_ends,
            device_starts,
            juror_ranks,
        }
    }

    #[cfg(test)]
    pub(super) fn of(members: Vec<NodeId>, jury: Vec<NodeId>) -> Self {
        let count = u32::try_from(members.len()).unwrap_or(u32::MAX);
        Self {
            targets: vec![count],
            quorum: Quorum::of(u32::try_from(jury.len()).unwrap_or(u32::MAX)),
            ranks: NodeIndex::of(&members),
            members,
            seats: NodeIndex::of(&jury),
            jury,
            everybody_judges: false,
            is_large: false,
            goes_back_at_once: false,
            has_whole_waves: false,
            is_upgrade: false,
            has_zones_to_compare: false,
            has_zones_without_own_time: true,
            ring_ends: vec![count],
            device_starts: vec![count],
            juror_ranks: Vec::new(),
            ranks_with_clients: Vec::new(),
            zones: Vec::new(),
        }
    }

    /// A large fleet with these rings, in each of which the first wave has eight machines.
    #[cfg(test)]
    pub(crate) fn large(ring_ends: &[u32], device_starts: &[u32]) -> Self {
        let node = |rank: u32| crate::identity::PublicKey(Digest::of(&rank.to_be_bytes()).0);
        let members = (0..ring_ends[ring_ends.len() - 1]).map(node).collect();
        let mut roster = Self::of(members, (0..64).map(node).collect());
        roster.is_large = true;
        roster.ring_ends = ring_ends.to_vec();
        roster.device_starts = device_starts.to_vec();
        let rings = [0].iter().chain(ring_ends).zip(ring_ends);
        roster.targets = rings.flat_map(|(first, end)| [u32::min(first + 8, *end), *end]).collect();
        roster
    }

    /// Whether votes and beacons go to the jurors alone, since all to all would be too many.
    pub fn only_jury_counts(&self) -> bool {
        self.is_large || !self.everybody_judges
    }

    pub fn rank(&self, node: &NodeId) -> Option<u32> {
        self.ranks.find(&self.members, node)
    }

    /// The position in the plan of the ring that has this rank; the number of rings beyond the last rank.
    pub fn ring_at(&self, rank: u32) -> usize {
        self.ring_ends.partition_point(|end| *end <= rank)
    }

    /// The ring of the last open rank, or the first with members.
    pub fn current_ring(&self, open: u32) -> usize {
        self.ring_at(open.min(self.count()).saturating_sub(1))
    }

    pub(crate) fn ring_count(&self) -> usize {
        self.ring_ends.len()
    }

    pub fn ring_ranks(&self, ring: usize) -> Range<u32> {
        let end = |ring: usize| self.ring_ends.get(ring).copied().unwrap_or_else(|| self.count());
        ring.checked_sub(1).map_or(0, end)..end(ring)
    }

    /// The ranks at which the ring's waves end.
    pub fn waves_of(&self, ring: usize) -> impl Iterator<Item = u32> {
        let ranks = self.ring_ranks(ring);
        self.targets.iter().copied().filter(move |target| ranks.start < *target && *target <= ranks.end)
    }

    pub fn has_devices(&self) -> bool {
        self.device_starts != self.ring_ends
    }

    pub fn device_ranks(&self, ring: usize) -> Range<u32> {
        let end = self.ring_ranks(ring).end;
        self.device_starts.get(ring).copied().unwrap_or(end)..end
    }

    /// The position of each ring that has devices, and their ranks.
    pub fn device_blocks(&self) -> impl Iterator<Item = (u32, Range<u32>)> {
        let all = self.device_starts.iter().zip(&self.ring_ends).map(|(start, end)| *start..*end);
        (0..).zip(all).filter(|(_, ranks)| !ranks.is_empty())
    }

    pub fn is_device(&self, rank: u32) -> bool {
        self.has_devices() && self.device_ranks(self.ring_at(rank)).contains(&rank)
    }

    /// How many of the ranks below `end` are not those of devices.
    pub fn always_on_below(&self, end: u32) -> u32 {
        end - self
            .device_blocks()
            .map(|(_, ranks)| ranks.end.min(end).saturating_sub(ranks.start))
            .sum::<u32>()
    }

    pub(crate) fn zone(&self, rank: u32) -> Option<u16> {
        self.zones.get(usize::try_from(rank).ok()?).copied()
    }

    pub fn is_juror(&self, node: &NodeId) -> bool {
        self.seats.find(&self.jury, node).is_some()
    }

    pub fn seat(&self, node: &NodeId) -> Option<usize> {
        self.seats.find(&self.jury, node).and_then(|seat| usize::try_from(seat).ok())
    }

    /// A short name for a juror or a member: the jurors by seat, and after them the members by rank.
    pub fn number_of(&self, node: &NodeId) -> Option<u32> {
        let seat = self.seats.find(&self.jury, node);
        seat.or_else(|| self.rank(node)?.checked_add(u32::try_from(self.jury.len()).ok()?))
    }

    /// The reverse of [`Self::number_of`].
    pub fn numbered(&self, number: u32) -> Option<NodeId> {
        match (number as usize).checked_sub(self.jury.len()) {
            Some(rank) => self.members.get(rank).copied(),
            None => self.jury.get(number as usize).copied(),
        }
    }

    /// How many members there are.
    pub fn count(&self) -> u32 {
        u32::try_from(self.members.len()).unwrap_or(u32::MAX)
    }

    /// Beacon period of a member on trial: slow enough for the jury to keep up, fast enough to notice silence in
    /// the bake.
    pub fn member_period(&self, plan: &Plan, open: u32) -> Span {
        if !self.only_jury_counts() {
            return plan.beacon_period();
        }
        let speakers = u64::from(self.always_on_below(open.min(self.count())));
        let bearable = Span(speakers * 1000 / JURY_BEACONS_PER_SECOND);
        if self.is_large {
            return self.juror_period(plan).max(bearable);
        }
        let baking = Span(Span::seconds(u64::from(plan.bake_s)).0 / BAKE_PERIODS).min(BEACON_QUIET);
        plan.beacon_period().max(bearable).max(baking)
    }

    /// Beacon period of a member that is open but not on trial.
    pub fn quiet_period(&self, plan: &Plan, open: u32) -> Span {
        self.member_period(plan, open).max(self.juror_period(plan))
    }

    /// Beacon period of a juror that neither leads nor is open.
    pub fn juror_period(&self, plan: &Plan) -> Span {
        if self.only_jury_counts() { plan.beacon_period().max(BEACON_QUIET) } else { plan.beacon_period() }
    }

    /// The time over which the members of a large fleet say that they are there, so that the jury can keep up.
    pub(crate) fn presence_spread(&self) -> Span {
        Span(u64::from(self.always_on_below(self.count())) * 1000 / JURY_BEACONS_PER_SECOND)
    }

    /// Lengthens a period of the plan to what the jury of a large fleet can bear.
    pub(crate) fn bearable(&self, period: Span) -> Span {
        if self.is_large { period.max(LARGE_PERIOD_MIN) } else { period }
    }

    /// `open` when a rollout is done: one more than there are members.
    pub fn done(&self) -> u32 {
        self.count().saturating_add(1)
    }

    /// The juror that leads a term. `None` without electors.
    pub fn leader(&self, term: u32) -> Option<NodeId> {
        let seats = u32::try_from(self.jury.len()).unwrap_or(u32::MAX);
        let seat = term.checked_rem(seats)?;
        self.jury.get(usize::try_from(seat).ok()?).copied()
    }

    pub(crate) fn is_leader(&self, term: u32, node: NodeId) -> bool {
        swappable!(is_leader(self, term, node));
        self.leader(term) == Some(node)
    }

    /// The members whose rank is below `open`, by rank.
    pub fn open_members(&self, open: u32) -> &[NodeId] {
        let end = usize::try_from(open).unwrap_or(usize::MAX).min(self.members.len());
        &self.members[..end]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::PublicKey;

    #[test]
    fn beacons_slow_down_when_a_drawn_jury_would_get_too_many() {
        let members: Vec<NodeId> =
            (0..2_000_u32).map(|number| PublicKey(Digest::of(&number.to_be_bytes()).0)).collect();
        let drawn = Roster::of(members[..].to_vec(), members[..64].to_vec());
        let plan = Plan { bake_s: 60, ..Plan::default() };
        let pace = |open| drawn.member_period(&plan, open);
        assert_eq!((pace(0), pace(500)), (plan.beacon_period(), plan.beacon_period()));
        for open in [501, 900, 2_000, 2_001] {
            let speakers = u64::from(open.min(2_000));
            assert!(pace(open) > plan.beacon_period());
            assert!(speakers * 1000 <= (pace(open).0 + 1) * JURY_BEACONS_PER_SECOND, "{open}");
        }
        assert_eq!((drawn.juror_period(&plan), drawn.quiet_period(&plan, 1)), (BEACON_QUIET, BEACON_QUIET));
        let slow = Plan { beacon_ms: 60_000, ..plan.clone() };
        assert_eq!(
            (drawn.juror_period(&slow), drawn.member_period(&slow, 1)),
            (slow.beacon_period(), slow.beacon_period())
        );
        let all = Roster { everybody_judges: true, ..drawn };
        let paces =
            [all.member_period(&plan, 2_000), all.quiet_period(&plan, 2_000), all.juror_period(&plan)];
        assert_eq!(paces, [plan.beacon_period(); 3]);
    }

    #[test]
    fn in_a_long_bake_members_of_a_drawn_jury_may_be_silent_for_a_twentieth_of_it() {
        let members: Vec<NodeId> =
            (0..100_u32).map(|number| PublicKey(Digest::of(&number.to_be_bytes()).0)).collect();
        let drawn = Roster::of(members.clone(), members[..64].to_vec());
        for (bake_s, period) in [(0, 2_000), (120, 2_000), (300, 5_000), (600, 10_000), (86_400, 10_000)] {
            let plan = Plan { bake_s, ..Plan::default() };
            assert_eq!(drawn.member_period(&plan, 100), Span(period));
            assert!(drawn.quiet_period(&plan, 100) >= drawn.member_period(&plan, 100));
        }
    }
}
