//! What a machine has on its disk and in its memory.

use groundswell_protocol::committee::Committee;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::state::history::{self, Point};
use groundswell_protocol::state::ownership::{Files, Holding, Obstacle};
use groundswell_protocol::state::{Claim, Ledger};

use super::checker::{FactId, Inquiry, Provenance};
use super::writes::Data;
use super::{MACHINES, node};

/// The member list and the placement, each with its version.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct View {
    pub(super) census: u64,
    pub(super) members: [bool; MACHINES],
    pub(super) placement: u64,
    pub(super) placed: Option<usize>,
}

impl View {
    pub(super) fn witnesses(&self) -> Vec<usize> {
        (0..MACHINES).filter(|index| self.members[*index]).take(Committee::Witnesses.size_max()).collect()
    }

    pub(super) fn witness_nodes(&self) -> Vec<NodeId> {
        self.witnesses().into_iter().map(node).collect()
    }
}

/// It is written both into the state directory and into the agent's record.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Mark {
    /// This is drawn anew whenever an operator puts data there.
    pub(super) origin: u64,
    pub(super) serial: u64,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Directory {
    pub(super) data: Data,
    pub(super) mark: Option<Mark>,
}

/// A snapshot, or a copy of one.
#[derive(Clone)]
pub(super) struct Snapshot {
    pub(super) claim: Claim,
    pub(super) data: Data,
    pub(super) unix_ms: u64,
    pub(super) fact: FactId,
}

#[derive(Clone)]
pub(super) struct Disk {
    pub(super) view: View,
    pub(super) holding: Holding,
    pub(super) mark: Option<Mark>,
    pub(super) directory: Directory,
    pub(super) snapshots: Vec<Snapshot>,
    pub(super) copies: Vec<Snapshot>,
    pub(super) ledger: Ledger<FactId>,
    /// An operator has stopped the service for a move.
    pub(super) is_stopped: bool,
    /// Only the checker reads this.
    pub(super) provenance: Provenance,
}

impl Disk {
    pub(super) fn new(view: View) -> Self {
        Self {
            view,
            holding: Holding::default(),
            mark: None,
            directory: Directory::default(),
            snapshots: Vec::new(),
            copies: Vec::new(),
            ledger: Ledger::default(),
            is_stopped: false,
            provenance: Provenance::default(),
        }
    }

    pub(super) fn files(&self) -> Files {
        match (self.directory.mark, self.mark) {
            (Some(found), Some(recorded)) if found == recorded => Files::Recorded,
            _ if self.directory.data == Data::EMPTY => Files::Empty,
            (Some(found), Some(recorded))
                if found.origin == recorded.origin && found.serial < recorded.serial =>
            {
                Files::Older
            }
            _ => Files::Unknown,
        }
    }

    /// Records that what is in the directory now is the data.
    pub(super) fn write_mark(&mut self, unused_origin: u64) {
        let mark = match self.mark.filter(|_| self.files() == Files::Recorded) {
            Some(mark) => Mark { serial: mark.serial + 1, ..mark },
            None => Mark { origin: unused_origin, serial: 0 },
        };
        self.mark = Some(mark);
        self.directory.mark = Some(mark);
        self.provenance.data = self.directory.data;
    }
}

/// Adds a snapshot or a copy to a store, and removes those of its dataset that have expired.
pub(super) fn keep(store: &mut Vec<Snapshot>, snapshot: Snapshot) {
    let dataset = snapshot.claim.dataset;
    let key = |snapshot: &Snapshot| (snapshot.claim.dataset, snapshot.claim.position);
    let place = store.partition_point(|kept| key(kept) <= key(&snapshot));
    store.insert(place, snapshot);

    let first = store.partition_point(|kept| kept.claim.dataset < dataset);
    let of_dataset = store[first..].iter().take_while(|kept| kept.claim.dataset == dataset);
    let point = |kept: &Snapshot| Point { unix_ms: kept.unix_ms, generation: kept.claim.position.generation };
    for index in history::expired(&Vec::from_iter(of_dataset.map(point))) {
        store.remove(first + index);
    }
}

/// The rounds of asking before one start.
pub(super) struct Asking {
    pub(super) inquiry: Inquiry,
    /// It tells the answers to these rounds from those to earlier ones.
    pub(super) id: u64,
    pub(super) answered: Vec<NodeId>,
    /// The rounds announce that this machine has taken over from that one.
    pub(super) former_owner: Option<NodeId>,
}

pub(super) struct Machine {
    pub(super) disk: Disk,
    pub(super) is_running: bool,
    pub(super) asking: Option<Asking>,
    pub(super) held: Option<Obstacle>,
    /// Its ledger or its view has changed since it last looked.
    pub(super) has_news: bool,
    /// This is the end of time for a machine that is dead, or has not joined yet.
    pub(super) off_until_s: u64,
    /// It reaches only the others that are cut off.
    pub(super) cut_until_s: u64,
    pub(super) full_until_s: u64,
    /// What was on its disk when that last filled up. Later claims are only in its memory.
    pub(super) saved_ledger: Ledger<FactId>,
    pub(super) clock_ahead_s: i64,
    /// The data disk, while it is not mounted.
    pub(super) unmounted: Option<Directory>,
    pub(super) image: Option<Disk>,
}

impl Machine {
    pub(super) fn new(view: View, has_joined: bool) -> Self {
        Self {
            disk: Disk::new(view),
            is_running: false,
            asking: None,
            held: None,
            has_news: true,
            off_until_s: if has_joined { 0 } else { u64::MAX },
            cut_until_s: 0,
            full_until_s: 0,
            saved_ledger: Ledger::default(),
            clock_ahead_s: 0,
            unmounted: None,
            image: None,
        }
    }

    pub(super) fn stop(&mut self) {
        self.is_running = false;
        self.asking = None;
        self.held = None;
        self.has_news = true;
    }

    pub(super) fn learn(&mut self, claims: impl IntoIterator<Item = (Claim, FactId)>) {
        for (claim, fact) in claims {
            self.has_news |= self.disk.ledger.is_news(&claim);
            self.disk.ledger.merge(claim, fact);
        }
    }

    pub(super) fn claims(&self) -> Vec<(Claim, FactId)> {
        self.disk.ledger.entries().cloned().collect()
    }
}
