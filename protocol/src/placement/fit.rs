//! Whether a replica fits a machine, and which machines suit it best. The planner, the machine itself and a dry run all
//! go by these functions.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use crate::bounds::{COMPONENTS_MAX, MANIFEST_LIST_MAX, PORTS_MAX};
use crate::identity::NodeId;
use crate::mutations::swappable;
use crate::trust::census::{Census, Member};
use crate::trust::directive::GroupId;
use crate::trust::names::ComponentName;
use crate::trust::placement::{LabelChoice, Replicas, Resources};

/// A machine with this label takes only replicas that tolerate its value.
pub const RESERVED_LABEL: &str = "reserved";
/// A number in any unit; cheaper machines score higher.
pub const COST_LABEL: &str = "cost";

/// What a machine has, as its driver finds it.
#[derive(Clone, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(default)]
pub struct Capacity {
    pub total: Resources,
    /// In an input: by components without replicas. In an offer: by all.
    pub taken: Resources,
    /// 0 if it is not known.
    pub network_mbit: u32,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(default)]
pub struct Offer {
    pub capacity: Capacity,
    pub uptime_s: u64,
    pub is_drained: bool,
    pub replicas: u32,
    /// With and without replicas.
    pub runs: Vec<ComponentName>,
    /// What its replicas must be apart from.
    pub avoids: Vec<ComponentName>,
    /// Whose files it has.
    pub staged: Vec<ComponentName>,
    pub refuses: Vec<ComponentName>,
}

/// Why a machine cannot take a replica. The first that applies counts.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, SchemaRead, SchemaWrite, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
pub enum Obstacle {
    Label,
    Reserved,
    HasOne,
    Silent,
    Drained,
    Refuses,
    Beside,
    Apart,
    Gpu,
    Memory,
    Cpu,
    Port,
}

/// How many machines have each.
pub type Obstacles = Vec<(Obstacle, u32)>;

fn label<'a>(census: &'a Census, member: &Member, key: &str) -> Option<&'a str> {
    let (names, index) = match key {
        "zone" => (&census.zones, member.zone),
        "ring" => (&census.rings, member.ring),
        "class" => (&census.classes, member.class),
        _ => {
            let own = census.inventory.as_ref()?.labels(&member.node);
            return own.iter().find(|(own, _)| own == key).map(|(_, value)| value.as_str());
        }
    };
    names.get(usize::from(index)).map(String::as_str)
}

fn has_label(census: &Census, member: &Member, (key, values): &LabelChoice) -> bool {
    label(census, member, key).is_some_and(|own| values.iter().any(|value| value == own))
}

/// What can be said without asking the machine.
pub fn check_labels(replicas: &Replicas, census: &Census, member: &Member) -> Result<(), Obstacle> {
    if !replicas.require.iter().all(|choice| has_label(census, member, choice)) {
        return Err(Obstacle::Label);
    }
    match label(census, member, RESERVED_LABEL) {
        Some(purpose) if !replicas.tolerate.iter().any(|one| one == purpose) => Err(Obstacle::Reserved),
        _ => Ok(()),
    }
}

impl Capacity {
    pub fn check(&self, needs: &Resources) -> Result<(), Obstacle> {
        swappable!(check_capacity());
        let lacks = |of: fn(&Resources) -> u64| of(needs) > of(&self.total).saturating_sub(of(&self.taken));
        first([
            (lacks(|one| one.gpus) || lacks(|one| one.gpu_memory_bytes), Obstacle::Gpu),
            (lacks(|one| one.memory_bytes), Obstacle::Memory),
            (lacks(|one| one.cpu_milli), Obstacle::Cpu),
            (needs.ports.iter().any(|port| self.taken.ports.contains(port)), Obstacle::Port),
        ])
    }
}

fn first<const N: usize>(all: [(bool, Obstacle); N]) -> Result<(), Obstacle> {
    all.into_iter().find(|(applies, _)| *applies).map_or(Ok(()), |(_, obstacle)| Err(obstacle))
}

impl Offer {
    pub fn check(&self, component: &ComponentName, replicas: &Replicas) -> Result<(), Obstacle> {
        let runs = |other: &ComponentName| self.runs.contains(other);
        first([
            (self.is_drained, Obstacle::Drained),
            (runs(component), Obstacle::HasOne),
            (self.refuses.contains(component), Obstacle::Refuses),
            (!replicas.beside.iter().all(runs), Obstacle::Beside),
            (replicas.apart.iter().any(runs) || self.avoids.contains(component), Obstacle::Apart),
        ])?;
        self.capacity.check(&replicas.needs)
    }

    /// Counts a replica that the machine is about to get.
    pub fn add(&mut self, component: &ComponentName, replicas: &Replicas) {
        self.capacity.taken.add(&replicas.needs);
        self.replicas = self.replicas.saturating_add(1);
        self.runs.push(component.clone());
        self.avoids.extend_from_slice(&replicas.apart);
    }

    /// As if the machine had no replica of it.
    pub fn remove(&mut self, component: &ComponentName, needs: &Resources) {
        let taken = &mut self.capacity.taken;
        taken.cpu_milli = taken.cpu_milli.saturating_sub(needs.cpu_milli);
        taken.memory_bytes = taken.memory_bytes.saturating_sub(needs.memory_bytes);
        taken.gpus = taken.gpus.saturating_sub(needs.gpus);
        taken.gpu_memory_bytes = taken.gpu_memory_bytes.saturating_sub(needs.gpu_memory_bytes);
        taken.ports.retain(|port| !needs.ports.contains(port));
        self.replicas = self.replicas.saturating_sub(1);
        self.runs.retain(|other| other != component);
    }

    pub(super) fn is_bounded(&self) -> bool {
        [&self.runs, &self.staged, &self.refuses].iter().all(|all| all.len() <= COMPONENTS_MAX)
            && self.avoids.len() <= COMPONENTS_MAX * MANIFEST_LIST_MAX
            && self.capacity.taken.ports.len() + self.capacity.total.ports.len() <= COMPONENTS_MAX * PORTS_MAX
    }

    /// Each term is bounded, so a machine that exaggerates gains little.
    fn score(&self, component: &ComponentName, replicas: &Replicas, cost: u64) -> i64 {
        let share = |part: u64, whole: u64, most: u64| {
            let share = u128::from(part.min(whole)) * u128::from(most) / u128::from(whole.max(1));
            i64::try_from(share).unwrap_or(0)
        };
        let Capacity { total, taken, network_mbit } = &self.capacity;
        let free = |of: fn(&Resources) -> u64| {
            share(of(total).saturating_sub(of(taken)).saturating_sub(of(&replicas.needs)), of(total), 1000)
        };
        // The count spreads replicas whose definitions state no resources.
        let room = free(|one| one.cpu_milli) + free(|one| one.memory_bytes) - 200 * i64::from(self.replicas);
        (if replicas.is_packed { -room } else { room })
            + share((*network_mbit).into(), 10_000, 150)
            + share(self.uptime_s, 3600, 150)
            + if self.staged.contains(component) { 150 } else { 0 }
            - share(cost, cost.saturating_add(1000), 2000)
    }
}

/// In hundredths; 0 without a number.
fn cost(census: &Census, member: &Member) -> u64 {
    let text = label(census, member, COST_LABEL).unwrap_or_default();
    let (whole, fraction) = text.split_once(['.', ',']).unwrap_or((text, ""));
    format!("{whole}{fraction:0<2.2}").parse().unwrap_or(0)
}

/// The choice of machines for more replicas of one component.
pub struct Choice<'a> {
    pub group: GroupId,
    pub component: &'a ComponentName,
    pub replicas: &'a Replicas,
    pub census: &'a Census,
    /// Machines that were lost or failed lately. They come last.
    pub doubted: &'a BTreeSet<NodeId>,
}

/// Higher is better: no doubt, then preferred labels, then the emptiest zone, then the score.
pub type Merit = (bool, usize, Reverse<u32>, i64);

impl Choice<'_> {
    /// Replicas by zone.
    pub fn zones<'a>(&self, holders: impl Iterator<Item = &'a NodeId>) -> BTreeMap<u16, u32> {
        let mut zones = BTreeMap::new();
        holders
            .filter_map(|node| self.census.member(node))
            .for_each(|one| *zones.entry(one.zone).or_default() += 1);
        zones
    }

    pub fn merit(&self, node: &NodeId, offer: &Offer, zones: &BTreeMap<u16, u32>) -> Result<Merit, Obstacle> {
        let member = self.census.member(node).ok_or(Obstacle::Silent)?;
        check_labels(self.replicas, self.census, member)?;
        offer.check(self.component, self.replicas)?;
        let preferred = self.replicas.prefer.iter().filter(|choice| has_label(self.census, member, choice));
        let in_zone = zones.get(&member.zone).copied().filter(|_| !self.replicas.is_packed).unwrap_or(0);
        let score = offer.score(self.component, self.replicas, cost(self.census, member));
        Ok((!self.doubted.contains(node), preferred.count(), Reverse(in_zone), score))
    }

    /// Chooses up to `count` of the `candidates`, and counts the replicas in their offers. The obstacles are those of the
    /// others, if too few fit.
    pub fn choose(
        &self,
        count: usize,
        holders: &[NodeId],
        candidates: &[NodeId],
        offers: &mut BTreeMap<NodeId, Offer>,
    ) -> (Vec<NodeId>, Obstacles) {
        let mut zones = self.zones(holders.iter());
        let no_zones = BTreeMap::new();
        let mut fitting = BTreeMap::<u16, Vec<_>>::new();
        let mut obstacles = BTreeMap::<Obstacle, u32>::new();
        for member in candidates.iter().filter_map(|node| self.census.member(node)) {
            let node = member.node;
            let merit = check_labels(self.replicas, self.census, member)
                .and_then(|()| self.merit(&node, offers.get(&node).ok_or(Obstacle::Silent)?, &no_zones));
            match merit {
                Ok(merit) => {
                    fitting.entry(member.zone).or_default().push((merit, self.group.draw(&node), node));
                }
                Err(obstacle) => *obstacles.entry(obstacle).or_default() += 1,
            }
        }
        fitting.values_mut().for_each(|all| all.sort_unstable());
        let mut chosen = Vec::new();
        while chosen.len() < count {
            let best = fitting.iter_mut().max_by_key(|(zone, all)| {
                let in_zone = zones.get(zone).copied().filter(|_| !self.replicas.is_packed).unwrap_or(0);
                all.last().map(|(merit, draw, _)| ((merit.0, merit.1, Reverse(in_zone), merit.3), *draw))
            });
            let Some((zone, (.., node))) = best.and_then(|(zone, all)| Some((*zone, all.pop()?))) else {
                *obstacles.entry(Obstacle::HasOne).or_default() += u32::try_from(chosen.len()).unwrap_or(0);
                return (chosen, obstacles.into_iter().filter(|(_, count)| *count > 0).collect());
            };
            *zones.entry(zone).or_default() += 1;
            offers.entry(node).and_modify(|offer| offer.add(self.component, self.replicas));
            chosen.push(node);
        }
        (chosen, Vec::new())
    }
}
