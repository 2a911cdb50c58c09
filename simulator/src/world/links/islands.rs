//! Computes islands: the connected components of the network.
//!
//! Machines that every cut and router treats alike form one group, so a fleet of 100,000 needs hardly more link checks
//! than one of ten.

use std::collections::BTreeMap;

use super::Links;
use crate::scenario::links::Reach;

/// Everything that determines a machine's connectivity: side, reach, zone and membership of each cut.
type ConnectivityKey = (u8, Reach, u16, Vec<(bool, bool)>);

struct IslandGroup {
    first: u32,
    second: Option<u32>,
    island: u32,
}

impl Links {
    /// Each machine's island number. A machine that is off is its own island.
    pub fn islands(&self, on: &[bool]) -> Vec<u32> {
        let mut kinds: BTreeMap<ConnectivityKey, usize> = BTreeMap::new();
        let mut groups: Vec<IslandGroup> = Vec::new();
        let mut of: Vec<Option<usize>> = vec![None; on.len()];
        for (index, group) in (0..).zip(&mut of).filter(|(position, _)| on[*position as usize]) {
            let number = groups.len();
            let found = *kinds.entry(self.connectivity_key(index)).or_insert(number);
            match groups.get_mut(found) {
                Some(known) => known.second = known.second.or(Some(index)),
                None => groups.push(IslandGroup { first: index, second: None, island: index }),
            }
            *group = Some(found);
        }
        for one in 0..groups.len() {
            for other in one + 1..groups.len() {
                if groups[one].island != groups[other].island
                    && self.passes_either_way(groups[one].first, groups[other].first)
                {
                    let to = groups[one].island;
                    let from = groups[other].island;
                    groups.iter_mut().filter(|g| g.island == from).for_each(|g| g.island = to);
                }
            }
        }
        let is_connected: Vec<bool> = (0..groups.len())
            .map(|group| {
                let IslandGroup { first, second, island } = groups[group];
                let alone = groups.iter().filter(|other| other.island == island).count() == 1;
                !alone || second.is_none_or(|second| self.passes_either_way(first, second))
            })
            .collect();
        (0..)
            .zip(of)
            .map(|(index, group)| {
                group.filter(|group| is_connected[*group]).map_or(index, |group| groups[group].island)
            })
            .collect()
    }

    /// One direction is enough for facts to spread.
    fn passes_either_way(&self, one: u32, other: u32) -> bool {
        self.passes(one, other) || self.passes(other, one)
    }

    fn connectivity_key(&self, index: u32) -> ConnectivityKey {
        let interface = &self.interfaces[index as usize];
        let cuts = self.cuts.iter().map(|(_, route)| (route.from.contains(index), route.to.contains(index)));
        let zone = if self.all_open { 0 } else { interface.zone };
        (self.sides[index as usize], interface.reach, zone, cuts.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::super::MachineSet;
    use super::*;
    use crate::generator::Generator;
    use crate::scenario::links::{ClassName, ClassSpec, LinkSpec};

    fn brute_force_islands(links: &Links, on: &[bool]) -> Vec<u32> {
        let count = u32::try_from(on.len()).expect("small");
        let mut island: Vec<u32> = (0..count).collect();
        loop {
            let before = island.clone();
            for one in (0..count).filter(|n| on[*n as usize]) {
                for other in
                    (0..count).filter(|n| on[*n as usize] && *n != one && links.passes_either_way(one, *n))
                {
                    let least = island[one as usize].min(island[other as usize]);
                    island[one as usize] = least;
                    island[other as usize] = least;
                }
            }
            if before == island {
                return island;
            }
        }
    }

    #[test]
    fn islands_match_a_brute_force_search() {
        for seed in 0..200 {
            let mut rng = Generator::new(seed);
            let zones: Vec<u16> = (0..14).map(|index| index % 3).collect();
            let mut links = Links::new(LinkSpec::default(), &zones, &rng);
            for node in 0..14 {
                let reach = [Reach::Open, Reach::Open, Reach::Zone, Reach::Nobody][rng.index(4)];
                let name = ClassName::new("some").expect("a good name");
                links.set_class(node, &ClassSpec { name, up_bytes: None, down_bytes: None, reach });
                links.set_side(node, u8::from(rng.chance(200)));
            }
            for fault in 0..rng.below(3) {
                let some = MachineSet::of(14, (0..14).filter(|_| rng.chance(300)));
                let to = if rng.chance(500) {
                    some.complement()
                } else {
                    MachineSet::of(14, [u32::try_from(rng.below(14)).expect("small")])
                };
                links.cut(fault, some, to);
            }
            let on: Vec<bool> = (0..14).map(|_| rng.chance(850)).collect();
            let found = links.islands(&on);
            let plain = brute_force_islands(&links, &on);
            for one in 0..14 {
                for other in 0..14 {
                    assert_eq!(
                        found[one] == found[other],
                        plain[one] == plain[other],
                        "seed {seed}: {found:?} {plain:?}"
                    );
                }
            }
        }
    }
}
