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

/// Retired machines stay in it, since they have used their tokens.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Admitted {
    entries: BTreeMap<NodeId, Entry>,
    /// The inventory's.
    #[serde(skip)]
    names: BTreeMap<NodeId, String>,
    /// Those that several members have.
    #[serde(skip)]
    shared: BTreeSet<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Entry {
    name: String,
    token: PublicKey,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    replaces: Option<NodeId>,
}

impl Admitted {
    pub fn read(directory: &FleetDirectory) -> Result<Self, Problem> {
        let own: Self = read_json(&directory.path().join(FILE))?.unwrap_or_default();
        let bundle =
            inventory_beside(&directory.bundle_path()).exists().then(|| directory.read_bundle().ok());
        let members = bundle.flatten().and_then(|bundle| Some(bundle.census()?.enrolments()));
        Ok(own.with_names_of(members.iter().flatten()))
    }

    #[must_use]
    pub fn with_names_of<'a>(mut self, members: impl IntoIterator<Item = &'a Enrolment>) -> Self {
        let members: Vec<&Enrolment> = members.into_iter().collect();
        self.names.extend(members.iter().filter_map(|one| Some((one.node, one.description.name.clone()?))));
        let mut seen = BTreeSet::new();
        let names = members.iter().filter_map(|one| self.name(&one.node));
        let shared: Vec<String> = names.filter(|name| !seen.insert(*name)).map(str::to_owned).collect();
        self.shared.extend(shared);
        self
    }

    /// With the names that the agent knows.
    #[must_use]
    pub fn with_names_in(self, status: &Status) -> Self {
        self.with_names_of(status.members.iter().map(|member| &member.enrolment))
    }

    /// For machines that were admitted before the fleet had an inventory.
    pub fn fill_in_name(&self, member: &mut Enrolment) {
        let name = &mut member.description.name;
        *name = name.take().or_else(|| self.name(&member.node).map(str::to_owned));
    }

    pub fn write(&self, directory: &FleetDirectory) -> Result<(), Problem> {
        write_json(&directory.path().join(FILE), self, 0o644)
    }

    pub fn name(&self, node: &NodeId) -> Option<&str> {
        self.names.get(node).or_else(|| Some(&self.entries.get(node)?.name)).map(String::as_str)
    }

    /// Its name. The start of its id stands for one that has none here, and follows a name that others have too.
    pub fn describe(&self, node: &NodeId) -> String {
        match self.name(node) {
            Some(name) if self.shared.contains(name) => format!("{name} ({})", node.short()),
            _ => self.name_or_id(node),
        }
    }

    /// What a command takes for it.
    pub fn argument(&self, node: &NodeId) -> String {
        let is_plain = |name: &&str| {
            !self.shared.contains(*name) && !name.contains(',') && !name.eq_ignore_ascii_case("all")
        };
        self.name(node).filter(is_plain).map_or_else(|| node.short(), str::to_owned)
    }

    /// Only one of the two, where there is little room.
    pub fn name_or_id(&self, node: &NodeId) -> String {
        self.name(node).map_or_else(|| node.short(), str::to_owned)
    }

    /// Puts names in the place of the short ids in a sentence that was written without them, as those of the history are.
    pub fn add_names(&self, text: &str) -> String {
        let describe = |word: &str| {
            let mut bounds = [[0; 32], [0xff; 32]];
            let start: [u8; 4] =
                u32::from_str_radix(word, 16).ok().filter(|_| word.len() == 8)?.to_be_bytes();
            bounds.iter_mut().for_each(|bound| bound[..4].copy_from_slice(&start));
            let range = PublicKey(bounds[0])..=PublicKey(bounds[1]);
            let admitted = self.entries.range(range.clone()).map(|(node, _)| node);
            let mut found = admitted.chain(self.names.range(range).map(|(node, _)| node));
            let node = found.next()?;
            found.all(|other| other == node).then(|| self.describe(node))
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
        if self.entries.get(&machine.node).filter(uses_it).is_some() {
            Err(BadToken::Retired)
        } else if self.entries.values().filter(uses_it).count() >= invitation.machines as usize {
            Err(BadToken::UsedUp)
        } else {
            Ok(())
        }
    }

    pub fn add(&mut self, Request { machine, invitation, .. }: &Request) {
        self.entries.insert(
            machine.node,
            Entry { name: machine.name.clone(), token: invitation.key, replaces: None },
        );
    }

    pub fn record_replacement(&mut self, old: NodeId, new: NodeId) {
        self.entries.entry(new).and_modify(|entry| entry.replaces = Some(old));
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
        let entry = |name: &str| Entry { name: name.to_owned(), token: PublicKey([0; 32]), replaces: None };
        let all = [([0xab; 32], "web-1"), ([0xcd; 32], "db-1"), (twin, "db-2")];
        let entries = all.map(|(key, name)| (PublicKey(key), entry(name))).into();
        let names = Admitted { entries, ..Admitted::default() };
        assert_eq!(names.add_names("Failed on abababab: é abababab"), "Failed on web-1: é web-1");
        let unchanged = "ababababab, xabababab, cdcdcdcd, 01234567.";
        assert_eq!(names.add_names(unchanged), unchanged);
    }
}
