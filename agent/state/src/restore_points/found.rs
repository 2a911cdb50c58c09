//! Orders the copies that members and backups keep, and picks those to take.

use std::collections::BTreeMap;

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::state::Claim;
use groundswell_protocol::trust::names::ComponentName;

use super::current::{Current, current, is_of_no_data};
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

/// Chooses the current copy for each owner and component, sorted by those.
pub fn current_copies(copies: Vec<FoundCopy>, claims: &[Claim]) -> Vec<FoundCopy> {
    let is_same_line = |one: &FoundCopy, other: &FoundCopy| {
        one.copy.head.owner == other.copy.head.owner && one.copy.head.component == other.copy.head.component
    };
    let copies = gather(copies);
    let chosen = copies.chunk_by(is_same_line).filter_map(|line| current_copy(line, claims));
    chosen.map(|current| current.point.clone()).collect()
}

/// Chooses the current data among the copies of one line of data, which may be from several machines.
pub fn current_copy<'a>(
    copies: impl IntoIterator<Item = &'a FoundCopy>,
    claims: &[Claim],
) -> Option<Current<&'a FoundCopy>> {
    let mut copies = Vec::from_iter(copies);
    copies.retain(|found| !is_of_no_data(found.copy.head.bytes, found.made()));
    sort_oldest_first(&mut copies, |found| found.made());
    current(&copies, FoundCopy::made, claims)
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
    pub current: Current<FoundCopy>,
    /// The copy to take if that is damaged. Its time is earlier too, so that a time can name it.
    pub earlier: Option<FoundCopy>,
}

/// Finds a machine's state among `copies`, which come from [`gather`]. `lineage` is that machine and then those that it has
/// replaced, since it may have been lost before it had copied what it took over.
pub fn inheritance(lineage: &[NodeId], copies: &[FoundCopy], claims: &[Claim]) -> Vec<Inheritance> {
    // What has moved to another machine is that one's to restore, and here is only a leftover.
    let claims = Vec::from_iter(claims.iter().filter(|claim| lineage.contains(&claim.owner)).cloned());
    let mut lines: BTreeMap<&ComponentName, Vec<&FoundCopy>> = BTreeMap::new();
    for &owner in lineage {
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
    for line in lines.into_values() {
        let Some(Current { point, is_undone }) = current_copy(line.iter().copied(), &claims) else {
            continue;
        };
        let before = line.into_iter().filter(|found| found.copy.head.unix_ms < point.copy.head.unix_ms);
        let earlier = current_copy(before, &claims).filter(|earlier| !earlier.is_undone);
        state.push(Inheritance {
            current: Current { point: point.clone(), is_undone },
            earlier: earlier.map(|earlier| earlier.point.clone()),
        });
    }
    state
}
