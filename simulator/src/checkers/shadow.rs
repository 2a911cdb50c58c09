//! The shadow log: every statement each node has signed and sent, kept across crashes to check S9 and S10.

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{Fact, Key};
use groundswell_protocol::small_map::SmallSet;

use super::Property;

struct Register {
    key: Key,
    rank: u64,
    top: Digest,
    /// All facts sent for this register. Empty for beacons, whose history would grow without bound.
    history: SmallSet<Digest>,
}

#[derive(Default)]
struct NodeLog {
    /// A short list: the node's own registers for each rollout, plus its beacon.
    registers: Vec<Register>,
    durable: SmallSet<Digest>,
}

#[derive(Default)]
pub struct ShadowLog {
    nodes: Vec<NodeLog>,
}

impl ShadowLog {
    fn node(&mut self, machine: u32) -> &mut NodeLog {
        let machine = machine as usize;
        if self.nodes.len() <= machine {
            self.nodes.resize_with(machine + 1, NodeLog::default);
        }
        &mut self.nodes[machine]
    }

    /// Records that a node sent its own statement. Returns whether it is new, or the violated property.
    pub fn record_sent(&mut self, machine: u32, fact: &Fact) -> Result<bool, (Property, String)> {
        let node = self.node(machine);
        let beacon = fact.key.is_beacon();
        if !beacon && !node.durable.contains(&fact.id) {
            return Err((Property::S9, format!("sends {:?} before it is durable", fact.statement)));
        }
        let Some(register) = node.registers.iter_mut().find(|register| register.key == fact.key) else {
            let history = if beacon { SmallSet::default() } else { SmallSet::from_iter([fact.id]) };
            node.registers.reserve_exact(1);
            node.registers.push(Register { key: fact.key.clone(), rank: fact.rank, top: fact.id, history });
            return Ok(true);
        };
        if register.top == fact.id || register.history.contains(&fact.id) {
            register.rank = register.rank.max(fact.rank);
            return Ok(false);
        }
        if fact.rank <= register.rank {
            let what = format!(
                "signs {:?} (rank {}) after it signed rank {} there",
                fact.statement, fact.rank, register.rank
            );
            return Err((Property::S10, what));
        }
        register.rank = fact.rank;
        register.top = fact.id;
        if !beacon {
            register.history.insert(fact.id);
        }
        Ok(true)
    }

    /// The highest rank that a node has sent in one of its registers.
    pub fn rank(&self, machine: u32, key: &Key) -> Option<u64> {
        let registers = &self.nodes.get(machine as usize)?.registers;
        registers.iter().find(|register| register.key == *key).map(|register| register.rank)
    }

    /// Records that a node persisted its own statement. Returns whether it is new.
    pub fn record_durable(&mut self, machine: u32, fact: &Fact) -> bool {
        let durable = &mut self.node(machine).durable;
        let is_new = !durable.contains(&fact.id);
        if is_new {
            durable.insert(fact.id);
        }
        is_new
    }
}
