//! A fleet in numbers: what the checks, estimates and defaults of plans need to know of it.
//!
//! The census is the signed list of all machines. The *chosen* ones are those that a release is for. *Electors* are
//! those from which a rollout's jury is drawn, which votes on opening each wave.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_protocol::committee::voters_for;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::rollout::quorum::Quorum;
use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::lane::Lane;
use groundswell_protocol::trust::left_out::LeftOut;
use groundswell_protocol::trust::limits::ReleaseLimits;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::placement::Placement;
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::trust::rings::is_any_time;
use groundswell_protocol::trust::schedule::Schedule;

/// The machines that a release is for, counted by their labels.
#[derive(Clone, Debug)]
pub struct Fleet {
    /// How many machines are chosen, by ring and zone.
    pub(super) chosen: BTreeMap<(String, String), u32>,
    /// How many machines budgets count in each zone of the census. With own voters, other environments' do not count.
    pub(super) zones: BTreeMap<String, u32>,
    /// All rings of the census; `None` if only the fleet's size is known.
    pub(super) rings: Option<Vec<String>>,
    /// How many electors its jury is drawn from.
    pub(super) electors: u32,
    /// How many of the chosen machines are electors.
    pub(super) chosen_electors: u32,
    pub(super) chosen_devices: u32,
    /// What the fleet's policy demands of every plan.
    pub(super) limits: ReleaseLimits,
}

impl Fleet {
    /// Counts the machines that `select` chooses. `left_out` are the members whose agents are too old.
    pub fn of(census: &Census, select: &Select, left_out: &LeftOut, limits: Option<&ReleaseLimits>) -> Self {
        Self::with_replicas(census, (select, None), left_out, limits)
    }

    /// Counts like [`Self::of`], but with a placement only the machines that have a replica are chosen.
    pub fn with_replicas(
        census: &Census,
        (select, placement): (&Select, Option<&Placement>),
        left_out: &LeftOut,
        limits: Option<&ReleaseLimits>,
    ) -> Self {
        // Machines are counted by the indexes of their ring and zone, which get their names afterwards.
        let mut counts: BTreeMap<(u16, u16, bool), u32> = BTreeMap::new();
        let takes_part = |node: &NodeId| census.index_of(node).is_some_and(|index| !left_out.contains(index));
        let electors =
            voters_for(census, &select.rings).iter().filter(|voter| takes_part(&voter.node)).count();
        let electors = u32::try_from(electors).unwrap_or(u32::MAX);
        let mut chosen_electors = 0;
        let mut chosen_devices = 0;
        for (index, member) in census.members.iter().enumerate() {
            let is_old = left_out.contains(index);
            let has_replica = placement.is_none_or(|placement| placement.members.contains(index));
            let is_chosen = !is_old && has_replica && select.includes(census, member);
            if is_chosen && member.elector {
                chosen_electors += 1;
            }
            if is_chosen && census.is_device(member) {
                chosen_devices += 1;
            }
            *counts.entry((member.ring, member.zone, is_chosen)).or_default() += 1;
        }

        let mut chosen = BTreeMap::new();
        let mut zones = BTreeMap::new();
        let chosen_rings: BTreeSet<u16> =
            counts.keys().filter(|(.., is_chosen)| *is_chosen).map(|(ring, ..)| *ring).collect();
        for ((ring, zone, is_chosen), machines) in counts {
            let zone = &census.zones[usize::from(zone)];
            let is_counted =
                !census.has_own_voters() || chosen_rings.is_empty() || chosen_rings.contains(&ring);
            *zones.entry(zone.clone()).or_default() += if is_counted { machines } else { 0 };
            if is_chosen {
                chosen.insert((census.rings[usize::from(ring)].clone(), zone.clone()), machines);
            }
        }

        let rings = Some(census.rings.clone());
        let limits = limits.cloned().unwrap_or_default();
        Self { chosen, zones, rings, electors, chosen_electors, chosen_devices, limits }
    }

    /// Makes up a fleet of this many electors, whose rings and zones are unknown.
    pub fn of_size(machines: u32) -> Self {
        Self {
            chosen: BTreeMap::from([(Default::default(), machines)]),
            zones: BTreeMap::from([(String::new(), machines)]),
            rings: None,
            electors: machines,
            chosen_electors: machines,
            chosen_devices: 0,
            limits: ReleaseLimits::default(),
        }
    }

    /// Returns whether its rings and zones are known, and not only its size.
    pub(super) fn has_census(&self) -> bool {
        self.rings.is_some()
    }

    /// Returns how many machines are chosen.
    pub fn machines(&self) -> u32 {
        self.chosen.values().sum()
    }

    pub(super) fn census_size(&self) -> u32 {
        self.zones.values().sum()
    }

    /// Returns the zones of the chosen machines. A zone may repeat.
    pub(super) fn chosen_zones(&self) -> impl Iterator<Item = &String> {
        self.chosen.keys().map(|(_, zone)| zone)
    }

    /// Returns the zones in which a chosen machine goes by the plan's windows and blackout days. A zone may repeat.
    pub(super) fn scheduled_zones<'a>(&'a self, plan: &'a Plan) -> impl Iterator<Item = &'a String> {
        let ignores_schedule = |ring: &str| self.has_census() && is_any_time(&plan.rings, ring);
        self.chosen.keys().filter(move |(ring, _)| !ignores_schedule(ring)).map(|(_, zone)| zone)
    }

    /// Returns the size of the jury, and how many of it must agree.
    pub(super) fn quorum(&self) -> Quorum {
        Quorum::among(self.electors as usize)
    }

    /// Returns how many machines may be on trial or baking at once, or `u32::MAX` for no limit. While all electors
    /// are jurors, a rollout risks no more of them than the quorum can spare. The limit is the number of machines
    /// that hold that many jurors, on average.
    pub(super) fn unproven_max(&self, plan: &Plan) -> u32 {
        let Quorum { jurors, quorum, .. } = self.quorum();
        let spare_jurors = jurors.saturating_sub(quorum).max(1);
        if self.electors > jurors || plan.whole_waves || self.chosen_electors <= spare_jurors {
            u32::MAX
        } else {
            spare_jurors.saturating_mul(self.machines()) / self.chosen_electors
        }
    }

    /// Returns how many of a ring's `machines` are open after each step, if all prove healthy. A step is a wave, or
    /// as much of one as [`Self::unproven_max`] allows.
    pub(super) fn steps(&self, plan: &Plan, machines: u32) -> Vec<u32> {
        let mut steps = Vec::new();
        let mut open = 0_u32;
        for target in plan.targets(machines) {
            while open < target {
                open = target.min(open.saturating_add(self.unproven_max(plan)));
                steps.push(open);
            }
        }
        steps
    }

    /// Returns the plan's schedule, without what the policy lets its lane ignore.
    pub fn schedule(&self, plan: &Plan) -> Schedule {
        let may_ignore = self.limits.emergency.as_ref().is_some_and(|role| role.outside_windows);
        match plan.lane {
            Lane::Critical if may_ignore => plan.schedule.only_start(),
            _ => plan.schedule.clone(),
        }
    }
}
