//! Maintains links and meshes, grafting and pruning like libp2p's gossipsub 0.50.
//!
//! A machine with too few neighbours grafts peers as they connect. At each heartbeat it grafts or prunes to the target
//! size and keeps at least one outbound neighbour. A full mesh refuses grafts. There is no backoff after a prune.

use std::collections::{BTreeMap, BTreeSet};

use super::{Gossip, LINKS_TARGET, Links, MESH, reaches};
use crate::generator::mix;

/// The machines whose links need repair.
pub(super) enum DirtySet {
    /// Connectivity changed.
    All,
    /// Machines that started or stopped, and their neighbours.
    Some(BTreeSet<u32>),
}

/// Links changed by a repair, as (machine, peer).
#[derive(Default)]
pub struct MeshChange {
    pub down: Vec<(u32, u32)>,
    pub up: Vec<(u32, u32)>,
}

fn add(list: &mut Vec<u32>, one: u32) -> bool {
    match list.binary_search(&one) {
        Ok(_) => false,
        Err(index) => {
            list.insert(index, one);
            true
        }
    }
}

fn remove(list: &mut Vec<u32>, one: u32) -> bool {
    list.binary_search(&one).map(|index| list.remove(index)).is_ok()
}

impl Gossip {
    /// Marks a machine for the next repair.
    pub fn mark_dirty(&mut self, node: u32) {
        if let DirtySet::Some(dirty) = &mut self.dirty {
            dirty.insert(node);
        }
    }

    pub fn mark_all_dirty(&mut self) {
        self.dirty = DirtySet::All;
    }

    /// Whether nothing has changed since the last repair.
    pub fn is_clean(&self) -> bool {
        matches!(&self.dirty, DirtySet::Some(dirty) if dirty.is_empty())
    }

    /// Updates links and meshes to match the running machines and their connectivity.
    pub fn repair(&mut self, alive: &[bool], links: &Links) -> MeshChange {
        let mut change = MeshChange::default();
        let dirty = self.take_dirty();
        if dirty.is_empty() {
            return change;
        }
        let mut sides: BTreeMap<u8, Vec<u32>> = BTreeMap::new();
        for node in (0..).zip(alive).filter(|(_, alive)| **alive).map(|(node, _)| node) {
            sides.entry(links.side(node)).or_default().push(node);
        }
        let mut affected = dirty.clone();
        for node in &dirty {
            self.drop_unreachable(*node, alive, links, &mut affected, &mut change);
        }
        for node in &dirty {
            let Some(side) = sides.get(&links.side(*node)) else { continue };
            self.close_ring(*node, side, links, &mut change);
        }
        for node in affected.iter().filter(|node| alive[**node as usize]) {
            if let Some(side) = sides.get(&links.side(*node)) {
                self.find_links(*node, side, links, &mut change);
            }
        }
        affected.extend(change.up.iter().map(|(node, _)| *node));
        self.graft_new_links(&change.up);
        self.balance(affected);
        change
    }

    fn take_dirty(&mut self) -> BTreeSet<u32> {
        match std::mem::replace(&mut self.dirty, DirtySet::Some(BTreeSet::new())) {
            DirtySet::All => (0..u32::try_from(self.linked.len()).unwrap_or(u32::MAX)).collect(),
            DirtySet::Some(dirty) => dirty,
        }
    }

    /// Takes the place of [`Self::repair`] where the network layer makes the links.
    pub fn repair_meshes(&mut self) {
        let dirty = self.take_dirty();
        self.balance(dirty);
    }

    pub fn link_up(&mut self, node: u32, peer: u32) {
        add(&mut self.linked[node as usize], peer);
        add(&mut self.linked[peer as usize], node);
        self.graft_new_links(&[(node.min(peer), node.max(peer))]);
        self.mark_dirty(node);
        self.mark_dirty(peer);
    }

    /// Only this end knows of it.
    pub fn link_down(&mut self, node: u32, peer: u32) {
        remove(&mut self.linked[node as usize], peer);
        if remove(&mut self.mesh[node as usize], peer) {
            self.mark_dirty(node);
        }
    }

    fn balance(&mut self, affected: BTreeSet<u32>) {
        let mut order: Vec<u32> = affected.into_iter().collect();
        self.generator.shuffle(&mut order);
        for node in order {
            self.graft(node);
            self.prune(node);
            self.ensure_outbound(node);
        }
    }

    fn drop_unreachable(
        &mut self,
        node: u32,
        alive: &[bool],
        links: &Links,
        affected: &mut BTreeSet<u32>,
        change: &mut MeshChange,
    ) {
        let gone = |other: &&u32| !reaches(alive, links, node, **other);
        let gone: Vec<u32> = self.linked[node as usize].iter().filter(gone).copied().collect();
        for other in gone {
            for (one, other) in [(node, other), (other, node)] {
                if remove(&mut self.linked[one as usize], other) {
                    remove(&mut self.mesh[one as usize], other);
                    change.down.push((one, other));
                }
            }
            affected.insert(other);
        }
    }

    /// A ring in index order keeps each side connected, as persistent bootstrap links would.
    fn close_ring(&mut self, node: u32, side: &[u32], links: &Links, change: &mut MeshChange) {
        let index = side.partition_point(|other| *other < node);
        let here = side.get(index) == Some(&node);
        let before = side[(index + side.len() - 1) % side.len()];
        let after = side[(index + usize::from(here)) % side.len()];
        if here {
            self.join(before, node, links, change);
            self.join(node, after, links, change);
        } else {
            self.join(before, after, links, change);
        }
    }

    fn find_links(&mut self, node: u32, side: &[u32], links: &Links, change: &mut MeshChange) {
        let enough = LINKS_TARGET.min(side.len().saturating_sub(1));
        if side.len() <= LINKS_TARGET + 1 {
            for other in side {
                self.join(node, *other, links, change);
            }
            return;
        }
        let mut tries = 0;
        while self.linked[node as usize].len() < enough && tries < 8 * LINKS_TARGET {
            let other = side[self.generator.index(side.len())];
            tries += 1;
            if self.linked[other as usize].len() < 2 * LINKS_TARGET {
                self.join(node, other, links, change);
            }
        }
    }

    fn join(&mut self, one: u32, other: u32, links: &Links, change: &mut MeshChange) {
        if one != other && links.connected(one, other) && add(&mut self.linked[one as usize], other) {
            add(&mut self.linked[other as usize], one);
            change.up.push((one, other));
            change.up.push((other, one));
        }
    }

    /// Whether `node` dialled the link. Both ends try at once, so the winner is random.
    fn dialled(&self, node: u32, other: u32) -> bool {
        let low = node.min(other);
        let high = node.max(other);
        let lower = mix(self.dial_seed ^ mix(u64::from(low) << 32 | u64::from(high))) & 1 == 0;
        lower == (node < other)
    }

    /// A machine accepts a graft if its mesh is not full or it dialled the link.
    fn accepts(&self, node: u32, other: u32) -> bool {
        self.mesh[node as usize].len() < MESH.2 || self.dialled(node, other)
    }

    /// Adds a link to both meshes. The next heartbeat prunes any excess.
    fn add_to_meshes(&mut self, node: u32, other: u32) {
        add(&mut self.mesh[node as usize], other);
        // The other end of a lingering link is gone.
        if self.linked[other as usize].binary_search(&node).is_ok() {
            add(&mut self.mesh[other as usize], node);
        }
        for one in [node, other] {
            if self.mesh[one as usize].len() >= MESH.2 {
                self.mark_dirty(one);
            }
        }
    }

    /// Grafts new links, in random order, where either end has too few neighbours.
    fn graft_new_links(&mut self, up: &[(u32, u32)]) {
        let mut links: Vec<(u32, u32)> = up.iter().copied().filter(|(one, other)| one < other).collect();
        self.generator.shuffle(&mut links);
        for (one, other) in links {
            let needs = |node: u32| self.mesh[node as usize].len() < MESH.0;
            if needs(one) && self.accepts(other, one) || needs(other) && self.accepts(one, other) {
                self.add_to_meshes(one, other);
            }
        }
    }

    /// Linked peers outside the mesh, shuffled.
    fn non_mesh_peers(&mut self, node: u32) -> Vec<u32> {
        let mesh = &self.mesh[node as usize];
        let mut others: Vec<u32> = self.linked[node as usize].clone();
        others.retain(|other| mesh.binary_search(other).is_err());
        self.generator.shuffle(&mut others);
        others
    }

    /// Fills a mesh that is too small. A refused graft is retried at the next heartbeat.
    fn graft(&mut self, node: u32) {
        let (low, wanted, _) = MESH;
        let have = self.mesh[node as usize].len();
        if have >= low {
            return;
        }
        for other in self.non_mesh_peers(node).into_iter().take(wanted - have) {
            if self.accepts(other, node) {
                self.add_to_meshes(node, other);
            } else {
                self.mark_dirty(node);
            }
        }
    }

    /// Shrinks a mesh that is too large, keeping one outbound neighbour.
    fn prune(&mut self, node: u32) {
        let (low, wanted, high) = MESH;
        if self.mesh[node as usize].len() < high {
            return;
        }
        let mut others: Vec<u32> = self.mesh[node as usize].clone();
        self.generator.shuffle(&mut others);
        let mut own = others.iter().filter(|other| self.dialled(node, **other)).count();
        for other in others {
            if self.mesh[node as usize].len() <= wanted {
                break;
            }
            if self.dialled(node, other) {
                if own <= 1 {
                    continue;
                }
                own -= 1;
            }
            remove(&mut self.mesh[node as usize], other);
            remove(&mut self.mesh[other as usize], node);
            if self.mesh[other as usize].len() < low {
                self.mark_dirty(other);
            }
        }
    }

    /// Grafts an outbound peer if the mesh has none, so that inbound peers cannot control it.
    fn ensure_outbound(&mut self, node: u32) {
        let mesh = &self.mesh[node as usize];
        if mesh.len() < MESH.0 || mesh.iter().any(|other| self.dialled(node, *other)) {
            return;
        }
        let other = self.non_mesh_peers(node).into_iter().find(|other| self.dialled(node, *other));
        if let Some(other) = other.filter(|other| self.accepts(*other, node)) {
            self.add_to_meshes(node, other);
        }
    }
}
