//! `fleets` runs many overlays on the virtual `network`. `letters` plays the relay between two.

mod fleets;
mod letters;
mod network;

use super::{Cipher, Overlay};
use crate::digest::Digest;
use crate::identity::{NodeId, PublicKey};
use crate::node::entropy::{Entropy, Generator};

/// Authenticates the bytes and their direction, and hides nothing.
struct Checksum(NodeId);

fn checksum(from: &NodeId, to: &NodeId, plain: &[u8]) -> [u8; 32] {
    Digest::of_parts("letter", &[&from.0, &to.0, plain]).0
}

impl Cipher for Checksum {
    fn seal(&mut self, to: &NodeId, plain: &[u8]) -> Option<Vec<u8>> {
        Some([&checksum(&self.0, to, plain), plain].concat())
    }

    fn open(&mut self, from: &NodeId, sealed: &[u8]) -> Option<Vec<u8>> {
        let (sum, plain) = sealed.split_first_chunk()?;
        (*sum == checksum(from, &self.0, plain)).then(|| plain.to_vec())
    }
}

/// Seeded choices.
struct Dice(Generator);

impl Dice {
    fn new(seed: u8) -> Self {
        Self(Generator::new(&Entropy([seed; 32]), "overlay tests"))
    }

    fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.0.below(bound as u64)).unwrap()
    }

    fn byte(&mut self) -> u8 {
        self.0.draw().to_le_bytes()[0]
    }

    fn node(&mut self) -> NodeId {
        PublicKey(std::array::from_fn(|_| self.byte()))
    }

    fn overlay(&mut self, me: NodeId, links_max: usize) -> Overlay {
        Overlay::new(me, links_max, &Entropy(self.node().0), Box::new(Checksum(me)))
    }
}
