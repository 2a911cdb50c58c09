//! `machines.json` in the fleet directory: the name of each admitted machine, and the token that it used.
//!
//! Names that others gave come from the inventory.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_protocol::identity::{NodeId, PublicKey};
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::census::Enrolment;
use serde::{Deserialize, Serialize};

use super::{BadToken, Request};
use crate::bundle::inventory_beside;
use crate::disk::{read_json, write_json};
use crate::fleet::FleetDirectory;
use crate::problem::Problem;

const FILE: &str = "machines.json";
/// A short id is this many of an id's first bytes, in hexadecimal digits.
const SHORT_ID_BYTES: usize = 4;

/// The machines that were admitted with a token, and the names of all members. Retired machines stay in it, since they
/// have used their tokens.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Admitted {
    entries: BTreeMap<NodeId, Entry>,
    /// The names from the inventory, which go before those in `entries`.
    #[serde(skip)]
    names: BTreeMap<NodeId, String>,
    /// The names that several members have.
    #[serde(skip)]
    shared: BTreeSet<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Entry {
    name: String,
    token: PublicKey,
    /// The machine whose state this one took over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    replaces: Option<NodeId>,
    /// The machine that `swell fleet replace` has put in its place, with or without state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    successor: Option<NodeId>,
}

impl Admitted {
    /// Reads the file, and adds the names from the directory's inventory if that can be read.
    pub fn read(directory: &FleetDirectory) -> Result<Self, Problem> {
        let admitted: Self = read_json(&directory.path().join(FILE))?.unwrap_or_default();
        if inventory_beside(&directory.bundle_path()).exists()
            && let Ok(bundle) = directory.read_bundle()
            && let Some(census) = bundle.census()
        {
            return Ok(admitted.with_names_of(&census.enrolments()));
        }
        Ok(admitted)
    }

    /// Adds the names of `members`, and notes those that several of them have.
    #[must_use]
    pub fn with_names_of<'a>(mut self, members: impl IntoIterator<Item = &'a Enrolment>) -> Self {
        let members: Vec<&Enrolment> = members.into_iter().collect();
        for member in &members {
            if let Some(name) = &member.description.name {
                self.names.insert(member.node, name.clone());
            }
        }

        let mut seen = BTreeSet::new();
        let mut shared = Vec::new();
        for name in members.iter().filter_map(|member| self.name(&member.node)) {
            if !seen.insert(name) {
                shared.push(name.to_owned());
            }
        }
        self.shared.extend(shared);
        self
    }

    /// Adds the names that the agent knows.
    #[must_use]
    pub fn with_names_in(self, status: &Status) -> Self {
        self.with_names_of(status.members.iter().map(|member| &member.enrolment))
    }

    /// Gives a member its name if it lacks one, as those do that were admitted before the fleet had an inventory.
    pub fn fill_in_name(&self, member: &mut Enrolment) {
        if member.description.name.is_none() {
            member.description.name = self.name(&member.node).map(str::to_owned);
        }
    }

    pub fn write(&self, directory: &FleetDirectory) -> Result<(), Problem> {
        write_json(&directory.path().join(FILE), self, 0o644)
    }

    pub fn name(&self, node: &NodeId) -> Option<&str> {
        self.names.get(node).or_else(|| Some(&self.entries.get(node)?.name)).map(String::as_str)
    }

    /// Names a machine for people. Its short id stands in for a missing name, and follows a name that others have too.
    pub fn describe(&self, node: &NodeId) -> String {
        match self.name(node) {
            Some(name) if self.shared.contains(name) => format!("{name} ({})", node.short()),
            _ => self.name_or_id(node),
        }
    }

    /// Names a machine for a command line: by its name if that is unambiguous there, or else by its short id.
    pub fn argument(&self, node: &NodeId) -> String {
        let is_plain = |name: &&str| {
            !self.shared.contains(*name) && !name.contains(',') && !name.eq_ignore_ascii_case("all")
        };
        self.name(node).filter(is_plain).map_or_else(|| node.short(), str::to_owned)
    }

    /// Returns the name or else the short id, never both, for narrow places.
    pub fn name_or_id(&self, node: &NodeId) -> String {
        self.name(node).map_or_else(|| node.short(), str::to_owned)
    }

    /// Puts names in the place of the short ids in a sentence that was written without them, as those of the history are.
    pub fn add_names(&self, text: &str) -> String {
        let is_separator = |letter: char| !letter.is_alphanumeric();
        let mut named = String::new();
        for part in text.split_inclusive(is_separator) {
            let (word, separator) = part.split_at(part.trim_end_matches(is_separator).len());
            match self.node_with_short_id(word) {
                Some(node) => named.push_str(&self.describe(node)),
                None => named.push_str(word),
            }
            named.push_str(separator);
        }
        named
    }

    /// Returns the machine whose short id is `word`, if there is exactly one.
    fn node_with_short_id(&self, word: &str) -> Option<&NodeId> {
        let mut prefix = [0; SHORT_ID_BYTES];
        hex::decode_to_slice(word, &mut prefix).ok()?;
        let padded_with = |byte: u8| {
            let mut id = [byte; 32];
            id[..SHORT_ID_BYTES].copy_from_slice(&prefix);
            PublicKey(id)
        };
        let range = padded_with(0)..=padded_with(0xff);

        let admitted = self.entries.range(range.clone()).map(|(node, _)| node);
        let in_inventory = self.names.range(range).map(|(node, _)| node);
        let mut found = admitted.chain(in_inventory);
        let node = found.next()?;
        found.all(|other| other == node).then_some(node)
    }

    /// Whether the token is still good for this machine, which is not a member.
    pub fn check(&self, Request { machine, invitation, .. }: &Request) -> Result<(), BadToken> {
        let used_this_token = |entry: &&Entry| entry.token == invitation.key;
        if self.entries.get(&machine.node).filter(used_this_token).is_some() {
            return Err(BadToken::Retired);
        }
        let uses_max = invitation.machines as usize;
        // The first condition spares each machine of a large first admission a pass over all others.
        if self.entries.len() >= uses_max && self.entries.values().filter(used_this_token).count() >= uses_max
        {
            return Err(BadToken::UsedUp);
        }
        Ok(())
    }

    /// Records that the request's machine was admitted with its token.
    pub fn add(&mut self, Request { machine, invitation, .. }: &Request) {
        self.entries.insert(
            machine.node,
            Entry { name: machine.name.clone(), token: invitation.key, replaces: None, successor: None },
        );
    }

    pub fn record_replacement(&mut self, old: NodeId, new: NodeId) {
        self.entries.entry(new).and_modify(|entry| entry.replaces = Some(old));
    }

    pub fn record_successor(&mut self, old: NodeId, new: NodeId) {
        // A machine that was enrolled by its id has used no token.
        let entry = Entry { name: self.name_or_id(&old), token: old, replaces: None, successor: None };
        self.entries.entry(old).or_insert(entry).successor = Some(new);
    }

    /// Returns each replaced machine with its successor.
    pub fn successors(&self) -> impl Iterator<Item = (NodeId, NodeId)> {
        self.entries.iter().filter_map(|(old, entry)| Some((*old, entry.successor?)))
    }

    /// The machine, then the one whose state it took, and so on.
    pub fn with_predecessors(&self, node: NodeId) -> impl Iterator<Item = NodeId> {
        std::iter::successors(Some(node), |node| self.entries.get(node)?.replaces)
            .take(self.entries.len() + 1)
    }

    /// Adds the machines that only `other` knows.
    pub fn merge(&mut self, other: &Self) {
        for (node, entry) in &other.entries {
            self.entries.entry(*node).or_insert_with(|| entry.clone());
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
        let entry = |name: &str| Entry {
            name: name.to_owned(),
            token: PublicKey([0; 32]),
            replaces: None,
            successor: None,
        };
        let all = [([0xab; 32], "web-1"), ([0xcd; 32], "db-1"), (twin, "db-2")];
        let entries = all.map(|(key, name)| (PublicKey(key), entry(name))).into();
        let names = Admitted { entries, ..Admitted::default() };
        assert_eq!(names.add_names("Failed on abababab: é abababab"), "Failed on web-1: é web-1");
        let unchanged = "ababababab, xabababab, cdcdcdcd, 01234567.";
        assert_eq!(names.add_names(unchanged), unchanged);
    }
}
