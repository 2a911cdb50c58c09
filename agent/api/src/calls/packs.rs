//! The call by which a machine learns under which names it can fetch chunks compressed.

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use serde::{Deserialize, Serialize};

use super::{Call, Request};

/// Asks for the packs of some chunks of a tree.
#[derive(Clone, Debug)]
pub struct PackRequest {
    /// The release whose upload budget the packs count towards.
    pub rollout: RolloutId,
    pub tree: Digest,
    /// A byte for each distinct chunk in the order of the index, 1 if it is wanted and else 0, compressed.
    pub selection: Vec<u8>,
    /// How many packs the caller knows already. `None` only asks whether the member can help, and starts no work.
    pub known: Option<usize>,
}

impl Request for PackRequest {
    /// `None` if the member cannot help.
    type Answer = Option<PackList>;

    fn to_call(&self) -> Call {
        Call::Packs { rollout: self.rollout, tree: self.tree, known: self.known }
    }

    fn bytes(&self) -> &[u8] {
        &self.selection
    }
}

/// The next packs that are ready, one for each group of chunks. `None` stands for a group that travels as it is.
pub type PackList = Vec<Option<Pack>>;

/// A blob that holds a group of chunks, compressed together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pack {
    pub blob: Digest,
    pub bytes: u64,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_request_and_its_answer_keep_their_json() {
        let tree = Digest([0xab; 32]);
        let name = "ab".repeat(32);
        let request = PackRequest { rollout: RolloutId(tree), tree, selection: Vec::new(), known: Some(2) };
        assert_eq!(
            json!(request.to_call()),
            json!({ "call": "packs", "rollout": name, "tree": name, "known": 2 })
        );
        let list: PackList = vec![None, Some(Pack { blob: tree, bytes: 5 })];
        assert_eq!(json!(list), json!([null, { "blob": name, "bytes": 5 }]));
    }
}
