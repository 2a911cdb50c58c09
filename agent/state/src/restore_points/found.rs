//! Orders the copies that members and backups keep, and picks the newest.

use std::collections::BTreeMap;

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::names::ComponentName;

use crate::copies::{Head, StateCopy};
use crate::order::{Made, sort_oldest_first};

/// An encrypted copy of a component's state, and where it is kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundCopy {
    pub copy: StateCopy,
    /// The members that keep the copy. The list is empty for a copy that only a backup has.
    pub holders: Vec<NodeId>,
}

impl FoundCopy {
    fn made(&self) -> Made {
        Made::from(&self.copy.head)
    }
}

/// Lists each copy once, with all its holders. They are sorted by owner and component, and then the oldest first.
pub fn gather(copies: impl IntoIterator<Item = FoundCopy>) -> Vec<FoundCopy> {
    let mut lines: BTreeMap<(NodeId, ComponentName), Vec<FoundCopy>> = BTreeMap::new();
    for found in copies {
        let head = &found.copy.head;
        let line = lines.entry((head.owner, head.component.clone())).or_default();
        // One snapshot may have a copy in each format. Those have the same time, and no object in common.
        match line.iter_mut().find(|known| known.copy.head == *head) {
            Some(known) => known.holders.extend(found.holders),
            None => line.push(found),
        }
    }
    for line in lines.values_mut() {
        sort_oldest_first(line, FoundCopy::made);
    }
    lines.into_values().flatten().collect()
}

/// Returns the newest copy for each owner and component, sorted by those.
pub fn newest(copies: Vec<FoundCopy>) -> Vec<FoundCopy> {
    let mut newest = BTreeMap::new();
    for found in gather(copies) {
        newest.insert((found.copy.head.owner, found.copy.head.component.clone()), found);
    }
    newest.into_values().collect()
}

/// Whether `head` was made after `other`.
pub fn is_newer(head: &Head, other: &Head) -> bool {
    let mut both = vec![head, other];
    sort_oldest_first(&mut both, |head| Made::from(*head));
    both[1] != other
}

/// The state of one component that a lost machine leaves to its successor.
#[derive(Clone, Debug)]
pub struct Inheritance {
    pub newest: FoundCopy,
    /// The copy to take if `newest` is damaged. Its time is earlier too, so that a time can name it.
    pub earlier: Option<FoundCopy>,
}

/// Finds a machine's state among `copies`, which come from [`gather`]. `lineage` is that machine and then those that it has
/// replaced, since it may have been lost before it had copied what it took over.
pub fn inheritance(lineage: impl IntoIterator<Item = NodeId>, copies: &[FoundCopy]) -> Vec<Inheritance> {
    let mut lines: BTreeMap<&ComponentName, Vec<&FoundCopy>> = BTreeMap::new();
    for owner in lineage {
        let from = copies.partition_point(|found| found.copy.head.owner < owner);
        for found in copies[from..].iter().take_while(|found| found.copy.head.owner == owner) {
            let head = &found.copy.head;
            let line = lines.entry(&head.component).or_default();
            // Between two machines only positions count. A predecessor may have gone on writing, or have a wrong clock.
            let is_comparable = line.last().is_none_or(|last| {
                let last = &last.copy.head;
                last.owner == owner || (last.dataset.is_some() && last.dataset == head.dataset)
            });
            if is_comparable {
                line.push(found);
            }
        }
    }

    let mut state = Vec::new();
    for mut line in lines.into_values() {
        sort_oldest_first(&mut line, |found| found.made());
        let Some(newest) = line.pop() else { continue };
        let earlier = line.into_iter().rfind(|found| found.copy.head.unix_ms < newest.copy.head.unix_ms);
        state.push(Inheritance { newest: newest.clone(), earlier: earlier.cloned() });
    }
    state
}
