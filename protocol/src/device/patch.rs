//! A census or an inventory, as its difference to whichever one a device has.
//!
//! Both are tables with a row for each machine. The device sends a hash of each range of keys, and the hub the rows of the
//! ranges that differ. So the hub need not have the device's version, which may be months old. The device builds the
//! signed document again, and verifies it like any other. Neighbours in a fleet without a full mesh do the same.

use std::collections::BTreeMap;
use std::sync::Arc;

use wincode::{SchemaRead, SchemaWrite};

use crate::digest::{Digest, prefix_u64};
use crate::facts::{Fact, Signatures, SignedFact, Statement};
use crate::identity::PublicKey;
use crate::trust::census::{Census, Enrolment};
use crate::trust::inventory::{Description, Inventory};
use crate::trust::policy::FleetId;
use crate::version::AgentVersion;

/// The most ranges. They are by the first bits of a key.
const RANGES_MAX: usize = 4_096;

/// The words of a row are labels, which have no control characters.
const SEPARATOR: &str = "\0";

/// A hash of each range. Empty asks for the whole document.
#[derive(Clone, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Sketch(Vec<u32>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
enum Head {
    Census { version: u32, policy: u32, previous: Digest, needs_agent: AgentVersion },
    Inventory { policy: u32, version: u32 },
}

#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Patch {
    head: Head,
    /// How many ranges the sketch had.
    ranges: u16,
    /// The ranges that are replaced, rising, and all their rows.
    changed: Vec<u16>,
    rows: Vec<Vec<u8>>,
    signatures: Signatures,
}

/// A document as rows, each a key and then words, sorted.
#[derive(Debug)]
pub struct Table {
    head: Head,
    rows: Vec<Vec<u8>>,
    /// Of [`RANGES_MAX`] ranges. They combine by XOR.
    hashes: Vec<u32>,
}

fn range_of(row: &[u8], ranges: usize) -> usize {
    (usize::from(u16::from_be_bytes(row.first_chunk().copied().unwrap_or_default())) * ranges) >> 16
}

fn words(text: &[u8]) -> Option<Vec<String>> {
    Some(std::str::from_utf8(text).ok()?.split(SEPARATOR).map(str::to_owned).collect())
}

fn census_row(one: &Enrolment) -> Vec<u8> {
    let labels = [&one.zone[..], &one.ring, &one.class].join(SEPARATOR);
    [&one.node.0[..], &[one.elector.into()], labels.as_bytes()].concat()
}

fn enrolment(row: &[u8]) -> Option<Enrolment> {
    let (node, rest) = row.split_first_chunk()?;
    let (elector, labels) = rest.split_first()?;
    let [zone, ring, class] = words(labels)?.try_into().ok()?;
    let node = PublicKey(*node);
    let elector = *elector == 1;
    let description = Description::default();
    Some(Enrolment { node, zone, ring, class, elector, description })
}

fn inventory_row((half, one): ([u8; 16], Description)) -> Vec<u8> {
    let labels = one.labels.into_iter().flat_map(|(key, value)| [key, value]);
    let all: Vec<String> = std::iter::once(one.name.unwrap_or_default()).chain(labels).collect();
    [&half[..], all.join(SEPARATOR).as_bytes()].concat()
}

fn description(row: &[u8]) -> Option<(PublicKey, Description)> {
    let (half, text) = row.split_first_chunk::<16>()?;
    let all = words(text)?;
    let (name, labels) = all.split_first()?;
    let (pairs, _) = labels.as_chunks();
    let labels = pairs.iter().map(|[name, value]| (name.clone(), value.clone())).collect();
    let node = PublicKey([*half, [0; 16]].concat().try_into().ok()?);
    Some((node, Description { name: Some(name.clone()).filter(|name| !name.is_empty()), labels }))
}

impl Sketch {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn is_valid(&self) -> bool {
        self.0.is_empty() || self.0.len().is_power_of_two() && self.0.len() <= RANGES_MAX
    }
}

impl Table {
    /// `None` unless it is a census or an inventory.
    pub fn of(statement: &Statement) -> Option<Self> {
        let (head, rows): (_, Vec<_>) = match statement {
            Statement::Census(census) => {
                let Census { version, policy, previous, needs_agent, .. } = **census;
                let rows = census.enrolments().iter().map(census_row).collect();
                (Head::Census { version, policy, previous, needs_agent }, rows)
            }
            Statement::Inventory(one) => (
                Head::Inventory { policy: one.policy, version: one.version },
                one.descriptions().map(inventory_row).collect(),
            ),
            _ => return None,
        };
        let mut hashes = vec![0; RANGES_MAX];
        for row in &rows {
            hashes[range_of(row, RANGES_MAX)] ^= u32::try_from(prefix_u64(&Digest::of(row).0) >> 32).ok()?;
        }
        Some(Self { head, rows, hashes })
    }

    /// So many ranges that the sketch is about as large as the rows of one.
    pub fn sketch(&self) -> Sketch {
        Sketch(self.hashes((8 * self.rows.len()).isqrt().next_power_of_two().min(RANGES_MAX)))
    }

    fn hashes(&self, ranges: usize) -> Vec<u32> {
        let combine = |some: &[u32]| some.iter().fold(0, |all, one| all ^ one);
        self.hashes.chunks(RANGES_MAX / ranges).map(combine).collect()
    }

    /// `fact` is what the table was made of. `None` if the whole document is smaller.
    pub fn patch(&self, fact: &Fact, theirs: &Sketch) -> Option<Patch> {
        if theirs.is_empty() || !theirs.is_valid() {
            return None;
        }
        let ranges = theirs.0.len();
        let differs = (0..).zip(self.hashes(ranges).into_iter().zip(&theirs.0));
        let changed: Vec<u16> = differs.filter(|(_, (own, other))| own != *other).map(|(at, _)| at).collect();
        let start = |range: usize| self.rows.partition_point(|row| range_of(row, ranges) < range);
        let rows = changed.iter().flat_map(|at| &self.rows[start((*at).into())..start(usize::from(*at) + 1)]);
        let bytes: usize = rows.clone().map(|row| 8 + row.len()).sum();
        (bytes < fact.signed.body.len()).then(|| Patch {
            head: self.head,
            ranges: u16::try_from(ranges).unwrap_or(0),
            rows: rows.cloned().collect(),
            changed: changed.clone(),
            signatures: fact.signed.signatures.clone(),
        })
    }
}

impl Patch {
    pub fn is_of_census(&self) -> bool {
        matches!(self.head, Head::Census { .. })
    }

    pub fn bytes(&self) -> usize {
        256 + 96 * self.signatures.len()
            + 2 * self.changed.len()
            + self.rows.iter().map(|row| 8 + row.len()).sum::<usize>()
    }

    /// The document, not yet verified. With another base than the sketch was of, its signatures will not fit.
    pub fn apply(&self, fleet: FleetId, base: &Table) -> Option<SignedFact> {
        let is_kept = |row: &&Vec<u8>| {
            u16::try_from(range_of(row, self.ranges.into()))
                .is_ok_and(|at| self.changed.binary_search(&at).is_err())
        };
        let rows = base.rows.iter().filter(is_kept).chain(&self.rows);
        let statement = match self.head {
            Head::Census { version, policy, previous, needs_agent } => {
                let all: Vec<Enrolment> = rows.map(|row| enrolment(row)).collect::<Option<_>>()?;
                Statement::Census(Arc::new(Census {
                    needs_agent,
                    ..Census::new(version, policy, previous, &all)
                }))
            }
            Head::Inventory { policy, version } => {
                let all: BTreeMap<_, _> = rows.map(|row| description(row)).collect::<Option<_>>()?;
                Statement::Inventory(Arc::new(Inventory::new(policy, version, &all)))
            }
        };
        Some(SignedFact { body: statement.body(fleet), signatures: self.signatures.clone() })
    }
}
