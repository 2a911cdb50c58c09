//! The shadow log: every statement each node has signed and sent, kept across crashes to check S9 and S10.

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{Fact, Key};
use groundswell_protocol::few::FewOf;

use super::Property;

struct Register {
    key: Key,
    rank: u64,
    top: Digest,
    /// All facts sent for this register. Empty for beacons, whose history would grow without bound.
    said: FewOf<Digest>,
}

#[derive(Default)]
struct Said {
    /// A short list: the node's own registers for each rollout, plus its beacon.
    registers: Vec<Register>,
    durable: FewOf<Digest>,
}

#[derive(Default)]
pub struct Shadow {
    nodes: Vec<Said>,
}

impl Shadow {
    fn node(&mut self, place: u32) -> &mut Said {
        let place = place as usize;
        if self.nodes.len() <= place {
            self.nodes.resize_with(place + 1, Said::default);
        }
        &mut self.nodes[place]
    }

    /// Records that a node sent its own statement. Returns whether it is new, or the violated property.
    pub fn sent(&mut self, place: u32, fact: &Fact) -> Result<bool, (Property, String)> {
        let node = self.node(place);
        let beacon = fact.key.is_beacon();
        if !beacon && !node.durable.contains(&fact.id) {
            return Err((Property::S9, format!("sends {:?} before it is durable", fact.statement)));
        }
        let Some(register) = node.registers.iter_mut().find(|register| register.key == fact.key) else {
            let said = if beacon { FewOf::default() } else { FewOf::from_iter([fact.id]) };
            node.registers.reserve_exact(1);
            node.registers.push(Register { key: fact.key.clone(), rank: fact.rank, top: fact.id, said });
            return Ok(true);
        };
        if register.top == fact.id || register.said.contains(&fact.id) {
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
            register.said.insert(fact.id);
        }
        Ok(true)
    }

    /// Records that a node persisted its own statement. Returns whether it is new.
    pub fn durable(&mut self, place: u32, fact: &Fact) -> bool {
        let durable = &mut self.node(place).durable;
        let new = !durable.contains(&fact.id);
        if new {
            durable.insert(fact.id);
        }
        new
    }
}
