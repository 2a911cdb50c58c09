//! A dataset's identity, what its owner says of it, and the ledger that keeps the newest word on each.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use crate::identity::NodeId;
use crate::trust::names::{ComponentName, is_note};

/// A ledger has at most so many datasets. Each machine of a large fleet may have a few of its own.
const DATASETS_MAX: usize = 1 << 18;

/// Names one line of data, through all its moves and restores.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, SchemaRead, SchemaWrite, Serialize, Deserialize,
)]
pub struct DatasetId(pub u64);

impl DatasetId {
    /// Keeps 53 bits, so that every reader of JSON has it exact.
    pub fn from_random(random: u64) -> Self {
        Self(random >> 11)
    }
}

impl fmt::Display for DatasetId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:014x}", self.0)
    }
}

/// A place in a dataset's history. Positions are ordered as their fields are, and never by a clock.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    SchemaRead,
    SchemaWrite,
    Serialize,
    Deserialize,
)]
pub struct Position {
    /// The generation in which its owner got the dataset. It counts first, so that no number of restores on a machine
    /// that is cut off outranks that machine's successor.
    pub tenure: u32,
    /// It rises with each move, replacement and restore.
    pub generation: u32,
    /// It rises with each start and each snapshot.
    pub counter: u64,
}

/// What a machine says of the dataset that it has.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Claim {
    pub dataset: DatasetId,
    pub component: ComponentName,
    /// The ring of its owner.
    pub environment: String,
    pub owner: NodeId,
    pub position: Position,
    /// The snapshot from which the owner took the data over, if it did.
    pub began_from: Option<Position>,
    /// The snapshot that this generation began with, if it was one of this dataset's.
    pub restored_from: Option<Position>,
    /// Placement binds the component to its machines. Otherwise each machine has data of its own.
    pub is_bound: bool,
    /// An operator has had the data deleted.
    pub is_purged: bool,
}

impl Claim {
    /// Whether this is the later word on their dataset. The owner decides between two that took over at once.
    pub fn supersedes(&self, other: &Self) -> bool {
        self.dataset == other.dataset && self.rank() > other.rank()
    }

    fn rank(&self) -> (u32, NodeId, Position) {
        (self.position.tenure, self.owner, self.position)
    }

    /// Returns the claim for the next start or snapshot.
    #[must_use]
    pub fn advanced(&self) -> Self {
        let counter = self.position.counter.saturating_add(1);
        Self { position: Position { counter, ..self.position }, ..self.clone() }
    }

    /// Returns the claim for data that its owner has replaced with an earlier snapshot.
    #[must_use]
    pub fn restored(&self, from: Option<Position>) -> Self {
        let mut claim = self.advanced();
        claim.restored_from = from;
        claim.position.generation = claim.position.generation.saturating_add(1);
        claim
    }

    pub fn is_valid(&self) -> bool {
        self.component.is_valid() && is_note(&self.environment)
    }
}

/// The newest claim that a machine knows of each dataset, with its proof.
#[derive(Clone, Debug)]
pub struct Ledger<Proof> {
    claims: BTreeMap<DatasetId, (Claim, Proof)>,
}

impl<Proof> Default for Ledger<Proof> {
    fn default() -> Self {
        Self { claims: BTreeMap::new() }
    }
}

impl<Proof> Ledger<Proof> {
    /// Whether [`Self::merge`] would keep this claim.
    pub fn is_news(&self, claim: &Claim) -> bool {
        let has_place = match self.claims.get(&claim.dataset) {
            Some((known, _)) => claim.supersedes(known) && claim.component == known.component,
            None => self.claims.len() < DATASETS_MAX,
        };
        has_place && claim.is_valid()
    }

    pub fn merge(&mut self, claim: Claim, proof: Proof) {
        if self.is_news(&claim) {
            self.claims.insert(claim.dataset, (claim, proof));
        }
    }

    pub fn get(&self, dataset: DatasetId) -> Option<&Claim> {
        self.claims.get(&dataset).map(|(claim, _)| claim)
    }

    pub fn entries(&self) -> impl Iterator<Item = &(Claim, Proof)> {
        self.claims.values()
    }

    pub fn claims_of(&self, component: &ComponentName) -> Vec<Claim> {
        let claims = self.entries().map(|(claim, _)| claim);
        claims.filter(|claim| claim.component == *component).cloned().collect()
    }
}
