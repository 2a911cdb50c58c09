//! `machines.json` in the fleet directory: the name of each admitted machine, and the token that it used.

use std::collections::BTreeMap;

use groundswell_protocol::identity::{NodeId, PublicKey};
use serde::{Deserialize, Serialize};

use super::{BadToken, Request};
use crate::disk::{read_json, write_json};
use crate::fleet::FleetDirectory;
use crate::problem::Problem;

const FILE: &str = "machines.json";

/// Retired machines stay in it, since they have used their tokens.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Admitted(BTreeMap<NodeId, Entry>);

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Entry {
    name: String,
    token: PublicKey,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    replaces: Option<NodeId>,
}

impl Admitted {
    pub fn read(directory: &FleetDirectory) -> Result<Self, Problem> {
        Ok(read_json(&directory.path().join(FILE))?.unwrap_or_default())
    }

    pub fn write(&self, directory: &FleetDirectory) -> Result<(), Problem> {
        write_json(&directory.path().join(FILE), self, 0o644)
    }

    pub fn name(&self, node: &NodeId) -> Option<&str> {
        self.0.get(node).map(|entry| entry.name.as_str())
    }

    /// `web-1 (1a2b3c4d)`, or only the digits if it has no name here.
    pub fn describe(&self, node: &NodeId) -> String {
        self.name(node).map_or_else(|| node.short(), |name| format!("{name} ({})", node.short()))
    }

    /// Only one of the two, where there is little room.
    pub fn name_or_id(&self, node: &NodeId) -> String {
        self.name(node).map_or_else(|| node.short(), str::to_owned)
    }

    /// Adds names to the short ids in a sentence that was written without them, as those of the history are.
    pub fn add_names(&self, text: &str) -> String {
        let describe = |word: &str| {
            let mut bounds = [[0; 32], [0xff; 32]];
            let start: [u8; 4] =
                u32::from_str_radix(word, 16).ok().filter(|_| word.len() == 8)?.to_be_bytes();
            bounds.iter_mut().for_each(|bound| bound[..4].copy_from_slice(&start));
            let mut found = self.0.range(PublicKey(bounds[0])..=PublicKey(bounds[1]));
            let (node, _) = found.next()?;
            found.next().is_none().then(|| self.describe(node))
        };
        let is_gap = |letter: char| !letter.is_alphanumeric();
        let name = |part: &str| {
            let (word, gap) = part.split_at(part.trim_end_matches(is_gap).len());
            describe(word).map_or_else(|| part.to_owned(), |name| name + gap)
        };
        text.split_inclusive(is_gap).map(name).collect()
    }

    /// Whether the token is still good for this machine, which is not a member.
    pub fn check(&self, Request { machine, invitation, .. }: &Request) -> Result<(), BadToken> {
        let uses_it = |entry: &&Entry| entry.token == invitation.key;
        if self.0.get(&machine.node).filter(uses_it).is_some() {
            Err(BadToken::Retired)
        } else if self.0.values().filter(uses_it).count() >= invitation.machines as usize {
            Err(BadToken::UsedUp)
        } else {
            Ok(())
        }
    }

    pub fn add(&mut self, Request { machine, invitation, .. }: &Request) {
        self.0.insert(
            machine.node,
            Entry { name: machine.name.clone(), token: invitation.key, replaces: None },
        );
    }

    pub fn record_replacement(&mut self, old: NodeId, new: NodeId) {
        self.0.entry(new).and_modify(|entry| entry.replaces = Some(old));
    }

    /// The machine, then the one whose state it took, and so on.
    pub fn with_predecessors(&self, node: NodeId) -> impl Iterator<Item = NodeId> {
        std::iter::successors(Some(node), |node| self.0.get(node)?.replaces).take(self.0.len() + 1)
    }

    /// Adds the machines that only `other` knows.
    pub fn merge(&mut self, other: &Self) {
        for (node, entry) in &other.0 {
            self.0.entry(*node).or_insert_with(|| entry.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_and_unambiguous_short_ids_get_a_name() {
        let mut twin = [0xcd; 32];
        twin[31] = 0;
        let entry = |name: &str| Entry { name: name.to_owned(), token: PublicKey([0; 32]), replaces: None };
        let all = [([0xab; 32], "web-1"), ([0xcd; 32], "db-1"), (twin, "db-2")];
        let names = Admitted(all.map(|(key, name)| (PublicKey(key), entry(name))).into());
        assert_eq!(
            names.add_names("Failed on abababab: é abababab"),
            "Failed on web-1 (abababab): é web-1 (abababab)"
        );
        let unchanged = "ababababab, xabababab, cdcdcdcd, 01234567.";
        assert_eq!(names.add_names(unchanged), unchanged);
    }
}
